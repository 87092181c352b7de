/** The build replaces a module `*.built.ts` by the values of its exports. So the store's process loads no code of the fleet. */

import { fleetRouteOf } from './channel/pass-requests.ts'
import type { FleetOutline } from './channel/site-manager-child.ts'
import { mountFleet } from './site-manager-features.ts'

const features = mountFleet({}, false)

export const FLEET_OUTLINE: FleetOutline = {
  routes: features.flatMap(({ routes }) => routes.map(fleetRouteOf)),
  fields: features.flatMap(({ status }) => status?.field ?? []),
}
