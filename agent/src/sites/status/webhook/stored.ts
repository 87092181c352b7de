/**
 * The two records that the cluster stores for its webhook, the URL to which it posts problems.
 * `SETTING` has the encrypted URL and the delay. `POSTED` says which problems have been posted, so
 * that the next leader does not repeat them.
 */
import { z } from 'zod'
import { Records } from '../../../platform/records.ts'
import type { AlertName } from '../../../types/alerts.ts'

export const settingSchema = z.object({
  /** A random id that changes with the URL. */
  urlId: z.string(),
  /**
   * The id of the key with which the URL is encrypted. The key itself is not in the store, but in a
   * local file of each node.
   */
  keyId: z.string(),
  encryptedUrl: z.string(),
  /** How long an urgent problem must last before it is posted. */
  delayMs: z.number(),
})

/**
 * An "open" problem has been posted, and its end has not been posted yet. The record has the fields
 * that the message about the end needs.
 */
const openProblem = z.object({
  id: z.string(),
  /** A later version may have stored an alert that this version does not know. */
  alert: z.string() as z.ZodType<AlertName>,
  node: z.string().nullable(),
  reason: z.string().optional(),
  /** The site, pool or other subject of the problem. It may be empty. */
  name: z.string(),
  since: z.number(),
  /** How many times in a row the problem has come back soon after its end. */
  returns: z.number().optional(),
})

/** What has been posted to the URL with the id `urlId`. Times are Unix ms. */
export const postingRecordSchema = z.object({
  urlId: z.string(),
  open: z.array(openProblem),
  /**
   * The problems that have ended recently. `count` says how many times in a row a problem has
   * ended, which shows whether it is flapping.
   */
  ended: z.array(z.object({ id: z.string(), at: z.number(), count: z.number() })),
  /** The times of the last messages, in ascending order. */
  times: z.array(z.number()),
  /**
   * While there is no leader, a voter posts the message "no leader", and gives that outage an id.
   * These are the ids of the last outages that a leader has collected from the voters.
   */
  outages: z.array(z.string()),
})

export type Setting = z.infer<typeof settingSchema>
export type OpenProblem = z.infer<typeof openProblem>
export type PostingRecord = z.infer<typeof postingRecordSchema>

export const SETTING = new Records<Setting>('webhook/setting')
export const POSTED = new Records<PostingRecord>('webhook/posted')

export function nothingPosted(urlId: string): PostingRecord {
  return { urlId, open: [], ended: [], times: [], outages: [] }
}
