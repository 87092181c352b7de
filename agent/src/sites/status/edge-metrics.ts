/**
 * Adds the edges to `/metrics`. A member exports how many edges have each kind of trouble (such as
 * `off` or `behind`), and how many edges of each group are healthy (`well`). An edge is `off` if it
 * does not respond, and an "outlier" if it has any trouble. A member exports no series for single
 * edges, because there may be a thousand.
 */
import type { Metrics } from '../../platform/metrics.ts'
import { TROUBLE_NAMES } from './edge-words.ts'
import type { EdgesView } from './edges-view.ts'
import { edgesWithTrouble } from './outliers.ts'

/** Scrapes reuse the result of the last query of the edges for this long. */
const REUSE_MS = 10_000
/** Counts that are older than this are not shown. */
const VALID_MS = 300_000

/**
 * Adds the counts of all edges, on a member. A scrape does not wait for the edges: it shows the
 * result of the previous query, and starts a new query for the next scrape.
 */
export function registerEdges(metrics: Metrics, edges: EdgesView): void {
  metrics.gauge('fleet_edges', 'Edges of the cluster.', edges.total)

  // `edges.fleet` caches the summary of all edges, and `last` is its newest result.
  const { last } = edges.fleet
  edges.fleet.get(REUSE_MS).catch(() => {})
  if (last === null || performance.now() - last.at > VALID_MS) return

  const fleet = last.value
  metrics.gauges(
    { name: 'fleet_outliers', help: 'Edges that have this trouble.', labels: ['trouble'] },
    TROUBLE_NAMES.map(trouble => [edgesWithTrouble(fleet, trouble).length, { trouble }]),
  )
  metrics.gauges(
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
