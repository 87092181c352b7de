/** The routes and commands that say who is an edge. `edges/edge.ts` has the overview. */

import type { RuleBook } from '../../changes/rule-book.ts'
import { FOLLOWS } from '../../edges/roster/api-types.ts'
import { EdgesRefused } from '../../edges/roster/draft.ts'
import { recordFeedKeys } from '../../edges/roster/feed-keys.ts'
import { EdgeRegistry } from '../../edges/roster/registry.ts'
import { refuse } from '../../http/reply.ts'
import { type Feature, untilStopping } from '../feature.ts'
import { labelStoreOf } from './labels.ts'
import { EdgeLevels } from './levels.ts'
import { EDGE_ROUTES, type Edges } from './routes.ts'

export const EDGES = {
  routes: EDGE_ROUTES,
  start(agent, rules): Edges {
    const registry = new EdgeRegistry({
      ...agent,
      labels: rules && labelStoreOf(rules, agent.node),
    })
    untilStopping(agent, recordFeedKeys(agent))
    const levels = new EdgeLevels({ ...agent, registry })
    if (agent.edgeLevel !== undefined) {
      agent.edgeLevel.read = () => levels.readable()
      untilStopping(agent, levels.startSurveys())
    }
    return { registry, tree: agent.tree, node: agent.node }
  },
  // An edge without a parent serves what it has, so this line never fails.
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
} satisfies Feature<Edges, RuleBook | null>
