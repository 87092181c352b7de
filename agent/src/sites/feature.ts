/** The features of the fleet get only the store's interface. `platform/feature.ts` says what a feature is. */

import type { Feature as AnyFeature } from '../platform/feature.ts'
import type { Store } from '../server/site-manager/interface.ts'

export type Agent = Store

export type Feature<Service, Needs = void> = AnyFeature<Service, Needs, Store>
