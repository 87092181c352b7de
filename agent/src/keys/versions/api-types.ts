/**
 * Defines the request and response bodies of `/v1/versions`. For the prefixes that an operator
 * chooses, the store keeps the earlier values of each key, so that they can be listed, read and
 * rolled back. A "moment" is a point in the past, given as a log index or a time. This file imports
 * nothing from Node.
 */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import { origin } from '../../types/changes.ts'

export const VERSIONS_PATH = '/v1/versions'

const MIB = 1024 * 1024
export const DAY_MS = 86_400_000
/** The default limits on the size and age of a prefix's versions. */
export const DEFAULT_BOUNDS = { maxBytes: 64 * MIB, maxDays: 30 } as const

const count = z.int().min(0)
const prefix = z.string().min(1)
const maxBytes = z
  .int()
  .min(64 * 1024, 'must be at least 64 KiB')
  .max(256 * MIB, 'must be at most 256 MiB')
const maxDays = z.int().min(1).max(3_650)

const versionedPrefix = z
  .strictObject({
    prefix,
    maxBytes,
    maxDays,
    bytes: count.describe('The space that the versions of this prefix use now.'),
    sinceIndex: count.describe('Reads and rollbacks go back to this log index.'),
    since: z.iso.datetime().describe('The time of the log entry `sinceIndex`.'),
  })
  .meta({ id: 'VersionedPrefix' })

export const prefixList = z.strictObject({ prefixes: z.array(versionedPrefix) })

/** The request to keep versions for a prefix, or to change its limits. */
export const keepRequest = z.strictObject({
  prefix,
  maxBytes: maxBytes.optional().describe('Default: the current limit, or else 64 MiB.'),
  maxDays: maxDays.optional().describe('Default: the current limit, or else 30.'),
})

/** The fields of a stored value. A session is a client's lease for locking keys, as in Consul. */
const content = {
  value: z.string().describe('The value in base64.'),
  flags: z.string().describe('A 64-bit number, as a decimal string.'),
  contentType: z.string(),
  ttlMs: count.describe('The TTL in ms; 0 if the key was written without one.'),
  session: z.string().describe('The session that had locked the key; empty if it was not locked.'),
}

/** Why a key got a new version. */
const cause = z.enum(['write', 'expiry', 'session-end', 'rollback'])
const next = count
  .nullable()
  .describe('The value of `before` for the next page; null on the last page.')

const version = z
  .strictObject({
    index: count.describe('Index of the log entry that wrote this version.'),
    time: z.iso
      .datetime()
      .nullable()
      .describe('Null if the value was written before the oldest kept version.'),
    cause: cause.nullable(),
    // The fields of `origin` say who has made the write, and with which message.
    ...origin.partial().shape,
    ...content,
    value: content.value.nullable().describe('The value in base64; null if the key was deleted.'),
  })
  .meta({ id: 'KeptVersion' })

export const versionPage = z.strictObject({
  versions: z.array(version).describe('The versions, newest first.'),
  next,
})

/** The keys as they were at an earlier moment. */
export const pastKeys = z.strictObject({
  index: count.describe('The keys are as they were after this log entry.'),
  keys: z
    .array(z.strictObject({ key: z.string(), ...content }))
    .describe('The keys, in byte order.'),
})

export const moment = z.union([count, z.iso.datetime({ offset: true })], {
  error: 'must be a log index, or a time such as 2026-12-24T14:05:00Z',
})

export const rollbackRequest = z.strictObject({
  prefix,
  to: moment.describe('A log index, or a time.'),
})

const action = z.enum(['add', 'replace', 'remove'])

/** One log entry that has changed keys below a prefix. */
const keyChange = z.strictObject({
  index: count,
  time: z.iso.datetime(),
  cause,
  ...origin.partial().shape,
  count: count.describe('How many keys with the prefix this log entry has changed.'),
  keys: z
    .array(z.strictObject({ key: z.string(), action }))
    .describe('The first ten changed keys.'),
})

export const changePage = z.strictObject({
  changes: z.array(keyChange).describe('One change for each log entry, newest first.'),
  next,
})

/** The result of a rollback, or of its preview. */
export const rolledBack = z.strictObject({
  to: count.describe('The keys are as they were after this log entry.'),
  index: count.optional().describe('The log entry of the rollback; missing in a preview.'),
  counts: z
    .strictObject({ add: count, replace: count, remove: count, skip: count })
    .describe('Keys per action. A key is skipped if a session locks it now, or did at `to`.'),
  keys: z
    .array(z.strictObject({ key: z.string(), action: z.enum([...action.options, 'skip']) }))
    .describe('Up to ten keys for each action.'),
})

export type VersionedPrefix = Json<typeof versionedPrefix>
export type PrefixList = Json<typeof prefixList>
export type KeepRequest = Json<typeof keepRequest>
export type KeptVersion = Json<typeof version>
export type VersionPage = Json<typeof versionPage>
export type ChangePage = Json<typeof changePage>
export type PastKeys = Json<typeof pastKeys>
export type RollbackRequest = Json<typeof rollbackRequest>
export type RolledBack = Json<typeof rolledBack>
