/**
 * What a node records about itself: its elections and restarts ("marks"), and its request counts of the last hour in "steps" of
 * 10 seconds. Times are Unix ms by the node's own clock.
 */
import { z } from 'zod'
import type { Json } from '../lib/pure/json-type.ts'

/**
 * Requests are counted under this name if their own name is invalid, or if the table of names is
 * full. No host or node can have this name.
 */
export const OTHER_NAME = '(other)'
export const HOSTS_MAX = 20

/** An event that the page marks in its charts. */
export const mark = z.union([
  z.object({ kind: z.literal('election'), at: z.number(), node: z.string(), term: z.number() }),
  z.object({ kind: z.literal('restart'), at: z.number(), node: z.string() }),
])

/** The route at which agents fetch each other's recordings. */
export const SELF_PATH = '/v1/fleet/self'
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

export type RequestCounts = Omit<z.infer<typeof namedCounts>, 'name'>
export type Step = z.infer<typeof step>
export type Recording = z.infer<typeof recording>
export type Mark = Json<typeof mark>

/**
 * Keeps the steps of the last hour. If the clock was set back, some steps may lie in the future,
 * and these steps are dropped too.
 */
export function stepsOfLastHour(steps: readonly Step[], now: number): Step[] {
  return steps.filter(({ at }) => at >= now - HOUR_MS - 2 * STEP_MS && at <= now)
}
