/**
 * The feature that serves the routes for membership and leadership, and the status, health and
 * metrics of this node. It also records changes of the members in the history. It needs the roster
 * (`EdgeLookup`), the list of the gateways that are not Raft members ("edges"), so that no new
 * member gets the name of an edge.
 */
import type { Feature } from '../feature.ts'
import type { EdgeLookup } from './edge-names.ts'
import { startRecordingMemberChanges } from './member-history.ts'
import { MEMBER_ROUTES } from './member-routes.ts'
import { MEMBER_STATUS_ROUTE } from './member-status-route.ts'
import { STATUS_ROUTES } from './status-routes.ts'

export const CLUSTER: Feature<EdgeLookup, EdgeLookup> = {
  routes: [...STATUS_ROUTES, MEMBER_STATUS_ROUTE, ...MEMBER_ROUTES],
  start(agent, roster) {
    // Only the built-in key-value state machine (`keys`) has a history, and a plugin has none.
    if (agent.machine.kind === 'keys') startRecordingMemberChanges(agent)
    return roster
  },
}
