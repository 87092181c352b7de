/**
 * The feature that serves the routes for membership and leadership, and the status, health and
 * metrics of this node. It also records changes of the members in the history. It needs the roster
 * (`EdgeLookup`), the list of the gateways that are not Raft members ("edges"), so that no new
 * member gets the name of an edge.
 */

import { z } from 'zod'
import { cameThroughGateway } from '../../platform/http/access.ts'
import { restoredIndex } from '../../platform/restored.ts'
import type { Agent, Feature } from '../../server/feature.ts'
import type { EdgeLookup } from './edge-names.ts'
import { startRecordingMemberChanges } from './member-history.ts'
import { MEMBER_ROUTES } from './member-routes.ts'
import { MEMBER_STATUS_ROUTE } from './member-status-route.ts'
import { STATUS_ROUTES } from './status-routes.ts'

export const CLUSTER: Feature<EdgeLookup, EdgeLookup> = {
  routes: [...STATUS_ROUTES, MEMBER_STATUS_ROUTE, ...MEMBER_ROUTES],
  start(agent, roster) {
    // Only the built-in key-value state machine (`keys`) has a history, and a plugin has none.
    if (agent.engine.kind === 'keys') startRecordingMemberChanges(agent)
    return roster
  },
}

/** Adds the field `cluster` to `/status`, by which `raft-nginx status` recognizes a node of another cluster. */
export const CLUSTER_NAME = {
  routes: [],
  start: agent => agent,
  status: {
    field: 'cluster',
    schema: z
      .object({
        name: z.string(),
        restoredAt: z.int().describe('The first log index after a restore; 0 without one.'),
      })
      .nullable()
      .describe('Null if the request came through nginx.'),
    of: ({ identity, node }, { incoming }) =>
      cameThroughGateway(incoming)
        ? null
        : { name: identity.clusterId, restoredAt: restoredIndex(node.status()) },
  },
} satisfies Feature<Agent>

export { SQLITE_VERSIONS } from './sqlite-versions.ts'
