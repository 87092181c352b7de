/** What the cluster stores of its webhook. Older members keep these records without reading them. */
import { z } from 'zod'
import { Records } from '../../platform/records.ts'
import type { AlertName } from '../fleet/feature.ts'

export const setting = z.object({
  /** Random; another URL gets another one. */
  urlId: z.string(),
  /** of the key of the key file that encrypts the URL */
  keyId: z.string(),
  encryptedUrl: z.string(),
  delayMs: z.number(),
})

/** As much of a problem as the message about its end needs. */
const openProblem = z.object({
  id: z.string(),
  /** A later version may have stored one that this version does not know. */
  alert: z.string() as z.ZodType<AlertName>,
  node: z.string().nullable(),
  reason: z.string().optional(),
  /** the site, pool or other subject; may be empty */
  name: z.string(),
  since: z.number(),
  /** how often in a row it had ended lately when it began */
  returns: z.number().optional(),
})

/** What the receiver has been told, so that the next leader does not repeat it. Times are Unix ms. */
export const posted = z.object({
  urlId: z.string(),
  open: z.array(openProblem),
  /** problems that have ended lately, and how often in a row */
  ended: z.array(z.object({ id: z.string(), at: z.number(), count: z.number() })),
  /** of the last messages, ascending */
  times: z.array(z.number()),
  /** ids of the last outages that a leader has taken over from the voters */
  outages: z.array(z.string()),
})

export type Setting = z.infer<typeof setting>
export type OpenProblem = z.infer<typeof openProblem>
export type Posted = z.infer<typeof posted>

export const SETTING = new Records<Setting>('webhook/setting')
export const POSTED = new Records<Posted>('webhook/posted')

export function nothingPosted(urlId: string): Posted {
  return { urlId, open: [], ended: [], times: [], outages: [] }
}
