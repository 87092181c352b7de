/**
 * Defines the report that a member sends to other agents for the view of the fleet
 * (`GET /v1/fleet/self`). It has the member's state, the alerts that apply to it ("conditions"),
 * its elections and restarts ("marks"), and its request counts of the last hour in "steps" of 10
 * seconds. Times are Unix ms by the member's own clock.
 */
import { z } from 'zod'
import { type AlertName, condition, mark, memberState } from './fleet-types.ts'

export const STEP_MS = 10_000
export const HOUR_MS = 3_600_000

/**
 * A latency histogram: the requests in each bucket of `LATENCY_BOUNDS_SECONDS`, without trailing
 * zeros. An hour has up to 300,000 such numbers, and `z.array(z.number())` would be too slow for so
 * many. A plain loop checks them instead.
 */
const buckets = z
  .unknown()
  .refine(value => Array.isArray(value) && value.every(Number.isFinite))
  .meta({ type: 'array', items: { type: 'number' } }) as z.ZodType<number[]>
/** The requests of one gateway or host name. */
const namedCounts = z.object({
  name: z.string(),
  reads: buckets,
  writes: buckets,
  errors: z.number(),
})
/** One step: the requests between the time `at` and the next multiple of `STEP_MS`. */
const step = z.object({
  at: z.number(),
  gateways: z.array(namedCounts),
  hosts: z.array(namedCounts),
})
/** What a member has recorded in the last hour. */
export const recording = z.object({ steps: z.array(step), marks: z.array(mark) })

export const report = recording.extend({
  node: z.string(),
  now: z.number(),
  status: memberState,
  conditions: z.array(condition),
  /** On a leader, the number of log entries that each peer has not confirmed. */
  lags: z.array(z.object({ peer: z.string(), lag: z.number() })),
})

/**
 * The report as agents send it. The web page of release 1.2 fails on alerts that it does not know.
 * So newer alerts travel in `newerConditions`, which an agent of that release ignores.
 */
export const sentReport = report.extend({
  newerConditions: z
    .array(condition)
    .default([])
    .describe('Conditions of the alerts that are newer than release 1.2.0.'),
})

export type RequestCounts = Omit<z.infer<typeof namedCounts>, 'name'>
export type Step = z.infer<typeof step>
export type Recording = z.infer<typeof recording>
export type Condition = z.infer<typeof condition>
export type Report = z.infer<typeof report>

const ALERTS_OF_1_2: ReadonlySet<AlertName> = new Set([
  'RaftNginxNoLeader',
  'RaftNginxTakeover',
  'RaftNginxQuarantined',
  'RaftNginxDataUndecided',
  'RaftNginxDiskNearlyFull',
  'RaftNginxAgentDown',
  'RaftNginxNotReady',
  'RaftNginxLeaderChanges',
  'RaftNginxSlowDisk',
  'RaftNginxCertificateExpires',
  'RaftNginxConfigSync',
  'RaftNginxRulesNotInForce',
  'RaftNginxRulesNotCompiled',
  'RaftNginxOpening',
  'RaftNginxSecrets',
  'RaftNginxBackups',
  'RaftNginxNginxDown',
  'RaftNginxPoolDown',
  'RaftNginxSiteErrors',
  'RaftNginxSiteNotServed',
  'RaftNginxRolloutWithdrawn',
  'RaftNginxRolloutWaits',
  'RaftNginxEdgesOff',
  'RaftNginxEdgesInTrouble',
  'RaftNginxEdgeNotFollowing',
])

export function toSentReport({ conditions, ...rest }: Report): z.infer<typeof sentReport> {
  return {
    ...rest,
    conditions: conditions.filter(({ alert }) => ALERTS_OF_1_2.has(alert)),
    newerConditions: conditions.filter(({ alert }) => !ALERTS_OF_1_2.has(alert)),
  }
}

/**
 * Parses a received report, and merges its two lists of conditions.
 * @throws ZodError if the JSON is not a report
 */
export function parseSentReport(json: unknown): Report {
  const { conditions, newerConditions, ...rest } = sentReport.parse(json)
  return { ...rest, conditions: [...conditions, ...newerConditions] }
}

/**
 * Keeps the steps of the last hour. If the clock was set back, some steps may lie in the future,
 * and these steps are dropped too.
 */
export function stepsOfLastHour(steps: readonly Step[], now: number): Step[] {
  return steps.filter(({ at }) => at >= now - HOUR_MS - 2 * STEP_MS && at <= now)
}
