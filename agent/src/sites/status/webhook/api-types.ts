/**
 * The paths and schemas of the routes below `/v1/webhook`, which configure and test the posting of
 * problems to a chat or to ntfy. The agent and `raft-nginx webhook` share them. The webhook's URL
 * is a secret, so no response contains any part of the URL. A random id, `urlId`, identifies the
 * URL instead.
 */

import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { featureProblem } from '../../../types/problems.ts'

export const WEBHOOK_PATH = '/v1/webhook'
export const TEST_PATH = `${WEBHOOK_PATH}/test`
/**
 * These two paths are for requests between voters: to read a voter's state, and to make it post a
 * test.
 */
export const SELF_PATH = `${WEBHOOK_PATH}/self`
export const SELF_TEST_PATH = `${SELF_PATH}/test`

/**
 * The delay is the time that an urgent problem must last before it is posted. `usual` is the
 * default.
 */
export const DELAY_MS = { min: 1_000, usual: 15_000, max: 600_000 } as const

export const webhookRequest = z.strictObject({
  url: z.string().optional().describe('An http or https URL. Default: the stored URL.'),
  delayMs: z
    .int()
    .min(DELAY_MS.min)
    .max(DELAY_MS.max)
    .optional()
    .describe(
      'How long an urgent problem must last before it is posted. Default: the stored delay, or 15 s.',
    ),
})

/**
 * Why a member cannot post. `delivery`: its last attempt has failed. `key`: the member lacks the
 * key that decrypts the URL. `risk` describes the
 * problem, and `remedy` says what to do.
 */
const problem = featureProblem.extend({ name: z.enum(['delivery', 'key']) })

/** The field `webhook` of `/status`. */
export const ownWebhook = z.object({
  problems: z
    .array(problem)
    .describe('Why this member cannot post. Empty if the request came through a gateway.'),
})

export const webhookStatus = z
  .object({
    isSet: z.boolean(),
    delayMs: z.int().nullable(),
    lastPostMs: z.number().nullable().describe('Unix ms of the last message about problems.'),
    open: z.array(z.string()).describe('The ids of the posted problems that have not ended.'),
    problems: z.array(problem),
  })
  .meta({ id: 'WebhookStatus' })

export const webhookChanged = z.object({
  result: z.enum(['added', 'changed', 'unchanged', 'removed']),
  warnings: z.array(z.string()).describe('One warning for each voter that may be unable to post.'),
})

export const testRequest = z.strictObject({
  everyVoter: z
    .boolean()
    .optional()
    .describe('Lets each voter post a message. By default only the leader posts.'),
})

export const testResult = z.object({
  node: z.string(),
  error: z.string().nullable().describe('Null if the receiver has accepted the message.'),
})
export const testResults = z.object({ results: z.array(testResult) })

/**
 * A voter's record that it has posted the message "no leader". The next leader collects this
 * record, and posts the message that the outage has ended.
 */
export const leaderlessPeriodSchema = z.object({
  id: z.string().max(64),
  since: z.number(),
  urlId: z.string(),
})

/** What a voter tells the other voters at `SELF_PATH`. */
export const voterState = z.object({
  urlId: z
    .string()
    .nullable()
    .describe('The id of the URL that this voter has decrypted, or null.'),
  isFailing: z.boolean().describe("Whether this voter's last attempt to post has failed."),
  outage: leaderlessPeriodSchema
    .nullable()
    .describe('The outage that a voter has posted and no leader has collected yet, or null.'),
})

export type WebhookRequest = z.output<typeof webhookRequest>
export type WebhookStatus = Json<typeof webhookStatus>
export type WebhookChanged = Json<typeof webhookChanged>
export type TestResult = Json<typeof testResult>
export type TestResults = Json<typeof testResults>
export type Outage = Json<typeof leaderlessPeriodSchema>
export type VoterState = Json<typeof voterState>

const URL_CHARS_MAX = 2_000

/** Says why the URL cannot work, or returns null if no fault is found. The URL is a secret, so no message quotes it. */
export function urlFault(text: string): string | null {
  if (text.length > URL_CHARS_MAX) return `the URL is longer than ${URL_CHARS_MAX} characters`

  const url = /[\s\p{Cc}]/u.test(text) ? null : parsedOrNull(() => new URL(text))
  if (url === null || !/^https?:$/.test(url.protocol))
    return 'the URL must begin with https:// or http://, and have no spaces'
  if (parsedOrNull(() => decodeURIComponent(`${url.username}:${url.password}`)) === null)
    return 'percent-encode the special characters of the user and the password in the URL'

  const isDiscord = /(?:^|\.)discord(?:app)?\.com$/.test(url.hostname)
  if (isDiscord && !url.pathname.endsWith('/slack')) return 'add /slack to the URL of Discord'
  return null
}
