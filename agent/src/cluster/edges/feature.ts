/**
 * The feature that manages the roster: the list of the cluster's edges. It serves `/v1/edges`, records the keys with
 * which voters sign the log for edges, and tracks the edges' feature level, a number that says which kinds of log
 * entries they can read. server/edges/edge.ts has the overview.
 */

import { untilStopping } from '../../platform/feature.ts'
import { refuse } from '../../platform/http/reply.ts'
import { FOLLOWS } from '../../server/edges/roster/api-types.ts'
import { EdgesRefused } from '../../server/edges/roster/draft.ts'
import { recordFeedKeys } from '../../server/edges/roster/feed-keys.ts'
import { EdgeRegistry } from '../../server/edges/roster/registry.ts'
import type { Feature } from '../../server/feature.ts'
import { EdgeLevels } from './levels.ts'
import { EDGE_ROUTES, type EdgeServices } from './routes.ts'

export const EDGES = {
  routes: EDGE_ROUTES,
  start(agent): EdgeServices {
    // The registry reads and changes the roster.
    const registry = new EdgeRegistry(agent)
    untilStopping(agent, recordFeedKeys(agent))
    const levels = new EdgeLevels({ ...agent, registry })

    // Before the leader raises the cluster's feature level, it calls `agent.edgeLevel.read` for the
    // highest level that all edges support.
    if (agent.edgeLevel !== undefined) {
      agent.edgeLevel.read = () => levels.highestReadableLevel()
      untilStopping(agent, levels.startSurveys())
    }
    // The log reaches the edges along a tree of connections. `tree` holds this node's connections to its parent and its
    // children.
    return { registry, tree: agent.tree, node: agent.node }
  },
  // On an edge, `/readyz?verbose` shows the connection to its parent. This check never fails,
  // because an edge without a parent still serves the data that it has.
  readiness({ node }) {
    const { edge, ready, notReady } = node.status()
    if (edge === undefined) return null
    const { problem, parent } = edge
    const state = ready && parent !== null ? `${FOLLOWS}, fed by ${parent}` : notReady
    return { name: 'tree', ready: true, detail: problem?.message ?? (state || 'it has no parent') }
  },
  off: refuse(409, 'NO_EDGES', 'edges are not available on this agent'),
  replyFor: error =>
    error instanceof EdgesRefused ? refuse(409, 'BAD_CHANGE', error.message) : null,
} satisfies Feature<EdgeServices>
