/** A feature of the fleet is like one of the store (store/features/feature.ts), but gets only the store's interface. */
import type { Store } from '../../store/boundary/interface.ts'
import type { Feature as AnyFeature } from '../../store/features/feature.ts'

export { untilStopping } from '../../store/features/feature.ts'

export type Agent = Store

export type Feature<Service, Needs = void> = AnyFeature<Service, Needs, Store>
