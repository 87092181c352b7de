/** What keeps visitors from a site. Each gateway tells its own; `status` and `/v1/fleet` join them. */

import { z } from 'zod'
import { namesText } from '../../../lib/pure/format.ts'
import type { Json } from '../../../lib/pure/json-type.ts'
import type { AlertName } from '../../../types/alerts.ts'
import { type ServingProblem, servingProblem } from '../../../types/gateways/serving-status.ts'
import { problemId } from '../problems.ts'

const NODES_NAMED_MAX = 5
const EDGE_PROBLEMS_MAX = 500
const words = z.string().max(2_000)

/** What keeps visitors from a site on some edges. Bounded, because an edge may send anything. */
export const edgeProblems = z
  .array(
    servingProblem.extend({
      alert: z.string().max(100) as z.ZodType<string> as z.ZodType<AlertName>,
      detail: words.describe('As the first of `nodes` says it.'),
      remedy: words,
      site: words.optional(),
      pool: words.optional(),
      nodes: z.array(words).min(1).max(NODES_NAMED_MAX),
      others: z.int().min(0).describe('Further edges that have it.'),
    }),
  )
  .max(EDGE_PROBLEMS_MAX)

export type EdgeProblem = Json<typeof edgeProblems>[number]

export function edgeProblemsOf(node: string, problems: readonly ServingProblem[]): EdgeProblem[] {
  return problems.slice(0, EDGE_PROBLEMS_MAX).map(problem => ({
    ...problem,
    detail: problem.detail.slice(0, 2_000),
    nodes: [node],
    others: 0,
  }))
}

/** One problem for each alert, site and pool. If there are too many, those of the most edges stay. */
export function mergeEdgeProblems(lists: readonly (readonly EdgeProblem[])[]): EdgeProblem[] {
  const merged = new Map<string, EdgeProblem>()
  for (const problem of lists.flat()) {
    const key = problemId({ ...problem, node: null })
    const known = merged.get(key)
    merged.set(key, known === undefined ? problem : joinTwo(known, problem))
  }
  return [...merged.values()].sort((a, b) => edgesOf(b) - edgesOf(a)).slice(0, EDGE_PROBLEMS_MAX)
}

export function edgesOf({ nodes, others }: EdgeProblem): number {
  return nodes.length + others
}

/** In the form that `joinProblems` takes. Its detail names the other edges. */
export function reportOfEdges({
  nodes: [node = '', ...rest],
  others,
  ...problem
}: EdgeProblem): ServingProblem & { readonly node: string } {
  const also = rest.length > 0 ? `; also on ${namesText(rest, others)}` : ''
  return { ...problem, node, detail: problem.detail + also }
}

/** The lowest name speaks, so the text does not change with the order in which answers arrive. */
function joinTwo(a: EdgeProblem, b: EdgeProblem): EdgeProblem {
  const nodes = [...a.nodes, ...b.nodes].sort().slice(0, NODES_NAMED_MAX)
  const others = edgesOf(a) + edgesOf(b) - nodes.length
  return { ...(a.nodes[0] === nodes[0] ? a : b), since: Math.min(a.since, b.since), nodes, others }
}
