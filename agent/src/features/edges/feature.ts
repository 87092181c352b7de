/** Who is an edge. `registry.ts` has the overview; `edges/` is how edges get their data. */

import type { RuleBook } from '../../changes/rule-book.ts'
import { FOLLOWS } from '../../edges/roster/api-types.ts'
import { refuse } from '../../http/reply.ts'
import { type Feature, untilStopping } from '../feature.ts'
import { EdgesRefused } from './draft.ts'
import { recordFeedKeys } from './feed-keys.ts'
import { EdgeRegistry } from './registry.ts'
import { EDGE_ROUTES, type Edges } from './routes.ts'

export { EdgesRefused, type RosterDraft } from './draft.ts'
export { EDGES_PER_ENTRY_MAX, type EdgeRegistry } from './registry.ts'

export const EDGES = {
  routes: EDGE_ROUTES,
  start(agent, rules): Edges {
    const registry = new EdgeRegistry({ ...agent, rules })
    if (!agent.tree.isEdge) untilStopping(agent, recordFeedKeys(agent, registry.roster))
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
  off: refuse(409, 'NO_EDGES', 'this agent knows no edges'),
  replyFor: error =>
    error instanceof EdgesRefused ? refuse(409, 'BAD_CHANGE', error.message) : null,
} satisfies Feature<Edges, RuleBook | null>
