/** The build replaces a module `*.built.ts` by the values of its exports. So the store's process loads no code of the fleet. */

import type { FleetOutline } from '../store/boundary/fleet-child.ts'
import { fleetRouteOf } from '../store/boundary/pass-requests.ts'
import { mountFleet } from './fleet-features.ts'

const features = mountFleet({}, false)

export const FLEET_OUTLINE: FleetOutline = {
  routes: features.flatMap(({ routes }) => routes.map(fleetRouteOf)),
  fields: features.flatMap(({ status }) => status?.field ?? []),
}
