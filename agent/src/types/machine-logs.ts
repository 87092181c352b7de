/** The API of `machine logs`. */

import { z } from 'zod'
import type { Json } from '../lib/pure/json-type.ts'

export const LOGS_PATH = '/v1/cluster/machine-logs'

/** The number of lines in a response. */
export const LOG_LINES = { default: 100, max: 5_000 } as const
/** Of one line, with its stack. */
export const LOG_CHARS_MAX = 4_000
/** The last time that a `Date` can print. */
export const TIME_MS_MAX = 8.64e15
/** An agent keeps the newest lines of each state machine that fit both limits. `console` lines cannot push out errors. */
export const KEPT = {
  console: { lines: 1_000, chars: 500_000 },
  error: { lines: 200, chars: 250_000 },
} as const

const count = z.int().min(0)
const name = z.string().max(1_000)
const log = name.describe("Names one of a node's logs, until its agent restarts.")

const logLine = z.object({
  time: z.number().min(0).max(TIME_MS_MAX).describe('Unix ms.'),
  node: name,
  machine: name.describe('Empty if new code has failed before it told its name.'),
  isGuessed: z
    .literal(true)
    .exactOptional()
    .describe('Only the name of its file suggests machine.'),
  version: count.describe('For a deployment that has failed: the version that it would have made.'),
  handler: name.nullable().describe('Such as "command book". Null if it is unknown.'),
  kind: z.enum(['console', 'error']),
  text: z.string().max(LOG_CHARS_MAX),
  dropped: count.describe('The number of lines right before it that its node has not kept.'),
  log,
  number: count.describe('Its position in that log.'),
})
export type LogLine = Json<typeof logLine>

/** Of one node, or merged from several. */
export const logsPart = z.object({
  lines: z.array(logLine).max(LOG_LINES.max).describe('Oldest first.'),
  hasMore: z.boolean().describe('Older lines did not fit into the response.'),
  ends: z
    .array(z.object({ node: name, log, number: count }))
    .describe('The last line of each log, for the parameter after.'),
})
export type LogsPart = Json<typeof logsPart>

export const machineLogs = logsPart.extend({
  missing: z
    .array(z.object({ node: z.string(), reason: z.string() }))
    .describe('The nodes whose lines are missing.'),
})
export type MachineLogs = Json<typeof machineLogs>
