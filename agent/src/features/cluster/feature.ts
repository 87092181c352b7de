/** Serves membership, leadership, and the status and metrics of this node. */
import type { Feature } from '../feature.ts'
import type { Names } from './edge-names.ts'
import { followMembers } from './member-history.ts'
import { MEMBER_ROUTES } from './member-routes.ts'
import { MEMBER_STATUS_ROUTE } from './member-status-route.ts'
import { STATUS_ROUTES } from './status-routes.ts'

export const CLUSTER: Feature<Names, Names> = {
  routes: [...STATUS_ROUTES, MEMBER_STATUS_ROUTE, ...MEMBER_ROUTES],
  start(agent, roster) {
    if (agent.machine.kind === 'keys') followMembers(agent)
    return roster
  },
}
