/** The report of a gateway to the leader during a rollout: `GET /v1/rollouts/self`. */

import { z } from 'zod'
import type { Config } from '../../config/config.ts'
import { siteConditionOf } from '../../legacy/model/older-agents.ts'
import type { Json } from '../../lib/json-type.ts'
import { hasReached } from '../../model/gateways/progress.ts'
import { isReason } from '../../model/gateways/reasons.ts'
import { type GatewayReport, gatewayReport } from '../../model/gateways/report.ts'
import { hasReason, obstacleOf } from '../../model/gateways/state.ts'
import { PROBES_MAX, type Rollout } from '../../model/rollouts/api-types.ts'
import type { Condition } from '../../model/rollouts/trials.ts'
import { NGINX_STATES } from '../../model/traffic/problems.ts'
import { countOf, type FleetTraffic, type Sums, totalOf } from '../traffic/feature.ts'
import { ALL, type Reading, SUBJECTS_MAX } from './comparison.ts'
import { failingNames } from './name-verdict.ts'
import { type OutcomeReading, outcomeReading, outcomeReadingOf } from './outcomes.ts'
import { seenStatuses } from './statuses.ts'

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
    .describe('For each span the sums by site and pool; null if requests may be missing.'),
  outcomes: outcomeReading
    .optional()
    .describe(
      'Of all spans together, by name and path, as features/rollouts/outcomes.ts lists them.',
    ),
  statuses: seenStatuses.optional().describe('The latest requests that have not succeeded.'),
  failingNames: failingNames
    .optional()
    .describe('Of the changed sites as they are stored: what fails the probes of its own nginx.'),
  probes: z
    .array(z.union([z.int(), z.string().max(500)]))
    .max(PROBES_MAX)
    .optional()
    .describe('From an edge, with probe=1: for each probe its status, or why it has failed.'),
})

export type Sample = Omit<Json<typeof sample>, 'readings' | 'outcomes'> & {
  readonly outcomes?: OutcomeReading | undefined
  readonly readings: readonly (Reading | null)[]
}

export interface OwnGateway {
  readonly config: Pick<Config, 'nodeId' | 'sites'>
  readonly traffic: FleetTraffic
  readonly gateway: { report(): GatewayReport } | null
}

/** @param askedAt Unix ms by the clock of the leader */
export async function ownSample(
  { config, traffic, gateway }: OwnGateway,
  { sites, pools }: Pick<Rollout, 'sites' | 'pools'>,
  spans: readonly Span[],
  askedAt: number,
): Promise<Sample> {
  const found = await traffic.ownSums({ sites, pools: pools ?? [] }, spans, askedAt).catch(() => [])
  const readings = spans.map((_, at) => {
    const { rows, lostSeconds = 1 } = found[at] ?? {}
    return rows && lostSeconds === 0 && traffic.intake.problem === null ? readingOf(rows) : null
  })
  const counts = found.flatMap(({ rows, span }, at) =>
    busiestOf(readings[at] ? rows.filter(({ of }) => of === 'site') : []).map(
      ({ name }) => [name, traffic.byPath.counts(name, ...span)] as const,
    ),
  )
  const outcomes = outcomeReadingOf(counts)
  const { http, https, address } = config.sites
  const state = { nginx: traffic.monitor.nginx, rules: gateway?.report() ?? null }
  return { node: config.nodeId, ...state, sites: { http, https, address }, readings, outcomes }
}

function readingOf(rows: readonly { of: string; name: string; sums: Sums }[]): Reading {
  const ofSites = rows.filter(({ of }) => of === 'site')
  const busiest = busiestOf(rows)
  return {
    [ALL]: totalOf((ofSites.length > 0 ? ofSites : rows).map(({ sums }) => sums)),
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
  return nginx !== 'down' && nginx !== 'stuck' && rules?.isExpected === true
}

/** Returns the faults that keep the gateway from serving these sites completely. */
export function siteFaults({ rules }: Sample, sites: Rollout['sites']): string[] {
  return (rules?.siteProblems ?? []).flatMap(each => {
    const { sites: own, isServed, problem } = each
    const isPartial = isServed && !isReason(siteConditionOf(each), 'site-outdated')
    return own
      .filter(site => sites?.includes(site) ?? true)
      .map(site => `it ${isPartial ? 'serves only a part of' : 'cannot serve'} ${site}: ${problem}`)
  })
}

/**
 * Whether a gateway runs the rules of this log index.
 * @param known faults that are not the change's
 */
export function conditionOf(
  own: Sample,
  goal: Pick<Rollout, 'sites'> & { readonly index: number; readonly needsReload: boolean },
  known: ReadonlySet<string>,
): Condition {
  const { nginx, rules } = own
  if (nginx === 'stuck') return { kind: 'stuck', why: 'nginx hangs' }
  if (nginx === 'down' || rules === null || hasReason(rules, 'nginx-stopped'))
    return { kind: 'stuck', why: 'nginx is not running' }
  const isWritten = (rules.written ?? 0) >= goal.index
  const fault = siteFaults(own, goal.sites).find(each => !known.has(each))
  if (goal.needsReload && isWritten && fault) return { kind: 'failed', why: fault }
  const target = { index: goal.index, reloadIndex: goal.needsReload ? goal.index : 0 }
  if (hasReached(rules, target)) return { kind: 'running', ageMs: 0 }
  const kind = rules.problem !== '' || rules.fitted !== undefined ? 'stuck' : 'loading'
  const cause = rules.fitted === undefined ? obstacleOf(rules) : "nginx's memory is full"
  return { kind, why: `it has not loaded the change${cause && `: ${cause}`}` }
}
