/** The features of the fleet get only the store's interface. `framework/feature.ts` says what a feature is. */

import type { Feature as AnyFeature } from '../../framework/feature.ts'
import type { Store } from '../../store/boundary/interface.ts'

export type Agent = Store

export type Feature<Service, Needs = void> = AnyFeature<Service, Needs, Store>
