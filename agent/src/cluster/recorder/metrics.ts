/** The recorder's part of `/metrics`. */

import type { Metrics } from '../../platform/metrics.ts'
import type { EdgeStatus } from '../../store/api/node-api.ts'
import type { RequestTally } from './client-requests.ts'

/**
 * Adds the latency histograms and error counters of the store's clients. `label` is `gateway` or
 * `host`, and `tallies` has the counts for each gateway or host name.
 */
export function registerRequests(
  metrics: Metrics,
  label: string,
  tallies: ReadonlyMap<string, RequestTally>,
): void {
  const help = `Reads and writes of clients that this agent has answered, by ${label}.`
  metrics.histograms(
    { name: `${label}_request_duration_seconds`, help, labels: [label, 'kind'] },
    [...tallies].flatMap(([name, { reads, writes }]) => [
      [reads, { [label]: name, kind: 'read' }] as const,
      [writes, { [label]: name, kind: 'write' }] as const,
    ]),
  )
  metrics.counters(
    {
      name: `${label}_errors_total`,
      help: `Reads and writes with a 5xx status, by ${label}.`,
      labels: [label],
    },
    [...tallies].map(([name, { errors }]) => [errors, { [label]: name }]),
  )
}

/**
 * Adds an edge's own metrics. An edge exports no counts of the other edges. Otherwise, in a fleet
 * of 1,000 edges, each of 1,000 scrapes would query all edges.
 */
export function registerEdgeStatus(
  metrics: Metrics,
  { problem, depth, children }: EdgeStatus,
): void {
  metrics.gauge('tree_following', '1 while this edge follows the log.', Number(problem === null))
  metrics.gauge('tree_depth', '1 if a voter feeds this edge, 2 below it; 0: nobody does.', depth)
  metrics.gauge('tree_children', 'Edges that this edge feeds.', children)
}
