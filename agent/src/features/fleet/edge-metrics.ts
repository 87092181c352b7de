/** Edges in `/metrics`: counts by trouble and by group, and no series for a single edge. */
import type { EdgeStatus } from '../../node/node-api.ts'
import type { Metrics } from '../../platform/metrics.ts'
import { TROUBLE_NAMES } from './edge-words.ts'
import type { EdgesView } from './edges-view.ts'
import { edgesWith } from './outliers.ts'

const REUSE_MS = 10_000
/** Counts that are older than this are not shown. */
const VALID_MS = 300_000

/** A scrape does not wait for the edges. It starts a query, and the next scrape gets the result. */
export function registerEdges(into: Metrics, edges: EdgesView): void {
  into.gauge('fleet_edges', 'Edges of the cluster.', edges.total)
  const { last } = edges.fleet
  edges.fleet.get(REUSE_MS).catch(() => {})
  if (last === null || performance.now() - last.at > VALID_MS) return
  const fleet = last.value
  into.gauges(
    { name: 'fleet_outliers', help: 'Edges that have this trouble.', labels: ['trouble'] },
    TROUBLE_NAMES.map(trouble => [edgesWith(fleet, trouble).length, { trouble }]),
  )
  into.gauges(
    {
      name: 'fleet_group_edges',
      help: 'Edges of a group that are well, off or in trouble.',
      labels: ['group', 'state'],
    },
    fleet.groups.flatMap(({ name, edges: { length }, off, troubled }) =>
      Object.entries({ well: length - off - troubled, off, troubled }).map(
        ([state, count]) => [count, { group: name ?? '(none)', state }] as const,
      ),
    ),
  )
}

/**
 * Registers an edge's own metrics. It does not query the tree, or 1,000 scrapes would each query
 * 1,000 edges.
 */
export function registerEdgeStatus(into: Metrics, { problem, depth, children }: EdgeStatus): void {
  into.gauge('tree_following', '1 while this edge follows the log.', Number(problem === null))
  into.gauge('tree_depth', '1 if a voter feeds this edge, 2 below it; 0: nobody does.', depth)
  into.gauge('tree_children', 'Edges that this edge feeds.', children)
}
