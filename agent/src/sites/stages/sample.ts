/**
 * Defines the "sample" that a gateway sends to the leader during a rollout
 * (`GET /v1/rollouts/self`): the state of its nginx and its rules, and the affected traffic in the
 * spans of seconds that the leader asks for.
 *
 * `ownSample` builds the sample on the gateway. The leader reads it with `isServing`, `siteFaults`
 * and `conditionOf`.
 *
 * A "reading" has the request counters (`Sums`) of one span, under the keys `site NAME`,
 * `pool NAME`, and `ALL_TRAFFIC` for the total. The sample's field `rules` is the gateway's report
 * on its rules, and `sites` has the ports and the address at which it serves sites.
 */

import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import type { Config } from '../../platform/settings/config.ts'
import { isReason } from '../../types/gateways/reasons.ts'
import { type GatewayReport, gatewayReport } from '../../types/gateways/rules-status.ts'
import { NGINX_STATES } from '../../types/gateways/serving-status.ts'
import { hasReached } from '../model/gateways/progress.ts'
import { hasReason, obstacleOf, siteConditionOf } from '../model/gateways/state.ts'
import { PROBES_MAX, type Rollout } from '../model/stages/api-types.ts'
import type { Condition } from '../model/stages/trials.ts'
import { countOf, type FleetTraffic, type Sums, totalOf } from '../traffic/feature.ts'
import { ALL_TRAFFIC, SUBJECTS_MAX, type TrafficReading } from './comparison.ts'
import { failingNames } from './name-probes.ts'
import { type OutcomeReading, outcomeReading, outcomeReadingOf, seenStatuses } from './outcomes.ts'
import type { RolloutRecord } from './store.ts'

export const SAMPLE_PATH = '/v1/rollouts/self'

/** A span is in Unix seconds, and excludes its end. */
export type Span = readonly [from: number, end: number]

export const sample = z.object({
  node: z.string(),
  nginx: z.enum(NGINX_STATES),
  rules: gatewayReport.nullable(),
  sites: z.object({ http: z.number(), https: z.number(), address: z.string().nullable() }),
  readings: z
    .array(z.record(z.string(), z.array(z.number()).max(400)).nullable())
    .describe(
      'For each span, the request counters by site and pool; null if they may be incomplete.',
    ),
  outcomes: outcomeReading
    .optional()
    .describe(
      'The responses of all spans by host name and path: good, errors, missing, refusals, redirects.',
    ),
  statuses: seenStatuses.optional().describe('The latest requests that have not succeeded.'),
  failingNames: failingNames
    .optional()
    .describe(
      'The URLs that the changed sites had before the change, and that fail on this gateway.',
    ),
  probes: z
    .array(z.union([z.int(), z.string().max(500)]))
    .max(PROBES_MAX)
    .optional()
    .describe('The HTTP status or the error of each probe. Only an edge sends this, for probe=1.'),
})

export type Sample = Omit<Json<typeof sample>, 'readings' | 'outcomes'> & {
  readonly outcomes?: OutcomeReading | undefined
  readonly readings: readonly (TrafficReading | null)[]
}

export interface OwnGateway {
  readonly config: Pick<Config, 'nodeId' | 'sites'>
  readonly traffic: FleetTraffic
  readonly gateway: { report(): GatewayReport } | null
}

/**
 * Returns this gateway's sample for the sites and pools that a rollout affects.
 * @param askedAt Unix ms by the leader's clock
 */
export async function ownSample(
  { config, traffic, gateway }: OwnGateway,
  { sites, pools, needs }: Pick<RolloutRecord, 'sites' | 'pools' | 'needs'>,
  spans: readonly Span[],
  askedAt: number,
): Promise<Sample> {
  const trafficBySpan = await traffic
    .ownSums({ sites, pools: pools ?? [], named: needs.flat() }, spans, askedAt)
    .catch(() => [])
  // The reading of a span is null if some of its requests may not have been counted: the span has
  // seconds without counts (`lostSeconds`), or this gateway counts no requests at all
  // (`intake.problem`). Each row has the counters of one site or pool, and its field `of` says
  // which of the two.
  const readings = spans.map((_, index) => {
    const { rows, lostSeconds = 1 } = trafficBySpan[index] ?? {}
    return rows && lostSeconds === 0 && traffic.intake.problem === null ? readingOf(rows) : null
  })

  // Also count the responses by host name and path, in the spans whose counts are complete.
  const counts = trafficBySpan.flatMap(({ rows, span }, index) =>
    busiestOf(readings[index] ? rows.filter(({ of }) => of === 'site') : []).map(
      ({ name }) => [name, traffic.byPath.counts(name, ...span)] as const,
    ),
  )
  const outcomes = outcomeReadingOf(counts)

  const { http, https, address } = config.sites
  const state = { nginx: traffic.monitor.nginx, rules: gateway?.report() ?? null }
  return { node: config.nodeId, ...state, sites: { http, https, address }, readings, outcomes }
}

/**
 * Returns the counters of the busiest sites and pools, and the total. A request is counted both for
 * its site and for its pool. To count it only once, the total adds up the sites, and uses the pools
 * only if there are no sites.
 */
function readingOf(rows: readonly { of: string; name: string; sums: Sums }[]): TrafficReading {
  const siteRows = rows.filter(({ of }) => of === 'site')
  const busiest = busiestOf(rows)
  return {
    [ALL_TRAFFIC]: totalOf((siteRows.length > 0 ? siteRows : rows).map(({ sums }) => sums)),
    ...Object.fromEntries(busiest.map(({ of, name, sums }) => [`${of} ${name}`, sums])),
  }
}

function busiestOf<Row extends { readonly sums: Sums }>(rows: readonly Row[]): Row[] {
  return rows
    .toSorted((a, b) => countOf(b.sums, 'requests') - countOf(a.sums, 'requests'))
    .slice(0, SUBJECTS_MAX)
}

/** Whether the gateway's nginx runs and applies rules. */
export function isServing({ nginx, rules }: Sample): boolean {
  // `isExpected` is false if the node only stores the rules, or if its nginx is stopped.
  return nginx !== 'down' && nginx !== 'stuck' && rules?.isExpected === true
}

/**
 * Describes the faults that keep the gateway from serving these sites completely. `sites` is null
 * for all sites.
 */
export function siteFaults({ rules }: Sample, sites: Rollout['sites']): string[] {
  return (rules?.siteProblems ?? []).flatMap(siteProblem => {
    const { sites: faultySites, isServed, problem } = siteProblem
    // If a site has a problem but is still served, nginx normally serves only a part of it. The
    // exception is the problem `site-outdated`: nginx then serves an earlier version of the site,
    // which counts as not serving the current version at all.
    const isPartial = isServed && !isReason(siteConditionOf(siteProblem), 'site-outdated')
    return faultySites
      .filter(site => sites?.includes(site) ?? true)
      .map(site => `it ${isPartial ? 'serves only a part of' : 'cannot serve'} ${site}: ${problem}`)
  })
}

/**
 * Tells whether a gateway has loaded the staged rules, which have the log index `goal.index`. The
 * result is `running`, `loading`, `stuck`, or `failed` if the gateway cannot serve a site.
 * @param knownFaults faults of sites that the change has not caused
 */
export function conditionOf(
  gatewaySample: Sample,
  goal: Pick<Rollout, 'sites'> & { readonly index: number; readonly needsReload: boolean },
  knownFaults: ReadonlySet<string>,
): Condition {
  const { nginx, rules } = gatewaySample
  if (nginx === 'stuck') return { kind: 'stuck', why: 'nginx hangs' }
  if (nginx === 'down' || rules === null || hasReason(rules, 'nginx-stopped'))
    return { kind: 'stuck', why: 'nginx is not running' }

  // `written` is the log index of the files that the compiler has written. Before the compiler has
  // written the change, the faults of sites concern an earlier version.
  const isWritten = (rules.written ?? 0) >= goal.index
  const fault = siteFaults(gatewaySample, goal.sites).find(text => !knownFaults.has(text))
  if (goal.needsReload && isWritten && fault) return { kind: 'failed', why: fault }

  const indexes = { index: goal.index, reloadIndex: goal.needsReload ? goal.index : 0 }
  // `hasReached` says whether nginx runs the rules up to these indexes. `ageMs` is the age of that
  // information.
  if (hasReached(rules, indexes)) return { kind: 'running', ageMs: 0 }
  // `fitted` is set if only a part of the rules has fitted into nginx's shared memory.
  const kind = rules.problem !== '' || rules.fitted !== undefined ? 'stuck' : 'loading'
  const cause = rules.fitted === undefined ? obstacleOf(rules) : "nginx's memory is full"
  return { kind, why: `it has not loaded the change${cause && `: ${cause}`}` }
}
