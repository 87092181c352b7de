/** What a member tells the others about itself: `GET /v1/fleet/self`. Times are Unix ms by its own clock. */
import { z } from 'zod'
import { type AlertName, condition, mark, memberState } from './fleet-types.ts'

export const STEP_MS = 10_000
export const HOUR_MS = 3_600_000

/**
 * The requests in each bucket of `LATENCY_BOUNDS_SECONDS`, without trailing zeros. An hour has up
 * to 300,000 numbers, so validating each with its own schema would be too slow.
 */
const buckets = z
  .unknown()
  .refine(value => Array.isArray(value) && value.every(Number.isFinite))
  .meta({ type: 'array', items: { type: 'number' } }) as z.ZodType<number[]>
const namedCounts = z.object({
  name: z.string(),
  reads: buckets,
  writes: buckets,
  errors: z.number(),
})
/** The requests from `at` to the next multiple of `STEP_MS`. */
const step = z.object({
  at: z.number(),
  gateways: z.array(namedCounts),
  hosts: z.array(namedCounts),
})
export const recording = z.object({ steps: z.array(step), marks: z.array(mark) })

export const report = recording.extend({
  node: z.string(),
  now: z.number(),
  status: memberState,
  conditions: z.array(condition),
  lags: z.array(z.object({ peer: z.string(), lag: z.number() })),
})

/**
 * The report as agents send it. An older page fails on unknown alerts, so these go into
 * `newerConditions`, which an older agent ignores.
 */
export const sentReport = report.extend({
  newerConditions: z
    .array(condition)
    .default([])
    .describe('Conditions of the alerts that are newer than release 1.2.0.'),
})

export type Counts = Omit<z.infer<typeof namedCounts>, 'name'>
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

/** @throws ZodError if it is not a report */
export function parseSentReport(json: unknown): Report {
  const { conditions, newerConditions, ...rest } = sentReport.parse(json)
  return { ...rest, conditions: [...conditions, ...newerConditions] }
}

/**
 * Keeps the steps of the last hour. It also drops steps that lie in the future because a clock was
 * set back.
 */
export function ofLastHour(steps: readonly Step[], now: number): Step[] {
  return steps.filter(({ at }) => at >= now - HOUR_MS - 2 * STEP_MS && at <= now)
}
