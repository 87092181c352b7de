/**
 * Defines the response of `GET /v1/history/<key>`: a key's current value and its latest changes,
 * which the web page shows. This file imports nothing from Node, so that the page can use the
 * types.
 */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'

const version = z
  .strictObject({
    index: z.int().min(0).describe('Index of the log entry that wrote this version.'),
    value: z.string().nullable().describe('The value in base64; null if the key was deleted.'),
    flags: z.string().describe('A 64-bit number, as a decimal string.'),
    contentType: z.string().describe('Empty if the write had no Content-Type.'),
    ttlMs: z.number().describe('The TTL in ms; 0 if the key does not expire.'),
  })
  .meta({ id: 'KeyVersion' })

const current = version.extend({
  value: z.string(),
  session: z.string().describe('The session that has locked the key; empty if none has.'),
})

export const keyHistory = z
  .strictObject({
    index: z.int().min(0).describe('The response shows the state at this log index.'),
    current: current.nullable().describe('Null if the key does not exist.'),
    versions: z.array(version),
  })
  .meta({ id: 'KeyHistory' })

export type KeyVersion = Json<typeof version>
export type CurrentVersion = Json<typeof current>
export type KeyHistory = Json<typeof keyHistory>
