/**
 * The data that a state machine's process sends to its agent. protocol.ts takes its types from here, and
 * ../agent/processes/message-checks.ts checks each message. The process itself never loads this file.
 *
 * What an honest machine can cause, such as a long error text, is cut or left out. It does not fail the check.
 */

import { z } from 'zod'
import { BEYOND_LATIN1 } from '../../lib/children/plain-data.ts'
import { decodeOrNull } from '../../lib/pure/bytes.ts'
import type { Effect } from '../../sdk/machine/effects.ts'
import { LOG_CHARS_MAX, TIME_MS_MAX } from '../../types/machine-logs.ts'
import { changedRows } from '../../types/machine-repair.ts'
import { DATABASE_MIB, MACHINE_NAME } from '../../types/machines.ts'
import { CALL_SECONDS, HANDLERS_MAX } from './call-counts.ts'
import { decodeBatch, PART_BYTES } from './database-formats.ts'
import { REPORTED_LINES_MAX } from './handler-note.ts'

const MIB = 2 ** 20
/** A file also has free pages, so it can be larger than the limit for its used ones. */
const PARTS_MAX = (8 * DATABASE_MIB.max * MIB) / PART_BYTES
/** A batch may be twice as large as the largest command. */
const BATCH_BYTES_MAX = 8 * MIB
const DAY_MS = 86_400_000
/** A report keeps at most this many errors, and as many failing timers. */
const REPORTED_MAX = 100
const WARNINGS_MAX = 1_000

/** Stops at the first bad item, where `z.array` would collect an issue for each of a million. Items beyond `kept` are left out. */
export function listOf<Item>(item: { parse(given: unknown): Item }, kept?: number) {
  return z
    .custom<unknown[]>(Array.isArray, 'expected a list')
    .transform(items => items.slice(0, kept).map(each => item.parse(each)))
}

/** A slice alone would keep the whole text in memory. */
function textOf(kept: number) {
  return z
    .string()
    .transform(text => (text.length > kept ? structuredClone(text.slice(0, kept)) : text))
}

export function bytesOf(max: number) {
  const fits = (value: unknown): boolean => value instanceof Uint8Array && value.length <= max
  return z.custom<Uint8Array>(fits, `expected at most ${max} bytes`)
}

/** The maximum is far below 2^53, so that the sums in the records stay integers. */
export const count = z
  .int()
  .min(0)
  .max(2 ** 48)
const time = z.number().min(0).max(TIME_MS_MAX)
export const request = z.int()
const text = textOf(1_000)
export const longText = textOf(16_000)
export const line = text.transform(given => given.replace(/\p{Cc}+/gu, ' '))
const warnings = listOf(longText, WARNINGS_MAX)

export const hash = z.string().regex(/^[0-9a-f]{32,64}$/)
export const digest = z.string().regex(/^[0-9a-f]{1,8}-[0-9a-f]{1,8}$/)
export const parts = count.max(PARTS_MAX)
export const part = bytesOf(2 * PART_BYTES)

const body = z.custom<string | null>(isBody, 'expected bytes')

/** With a wider character, more bytes would be sent than `Content-Length` says. */
export function isBody(given: unknown): boolean {
  return given === null || (typeof given === 'string' && !BEYOND_LATIN1.test(given))
}

export const batch = z
  .object({
    /** The number of the previous batch. */
    after: count,
    bytes: bytesOf(BATCH_BYTES_MAX),
    ms: z
      .number()
      .min(0)
      .transform(ms => Math.min(ms, DAY_MS)),
    /** The request of each command. */
    requests: listOf(request),
    /** The size of the state. It is present in a mark, and if the size of a database may have changed. */
    stateBytes: count.exactOptional(),
    /** `base` is the digest of the file before this batch. Only the batch of `machine query --write` has `repaired`. */
    database: z
      .object({ base: digest, digest, timeMs: time, repaired: changedRows.exactOptional() })
      .exactOptional(),
  })
  .refine(({ database, bytes }) => !database || hasValidHead(bytes), 'expected a batch of pages')

/** The head of a batch is checked, because its `attempt` becomes a part of keys. */
function hasValidHead(bytes: Uint8Array): boolean {
  const head = decodeOrNull(decodeBatch, bytes)
  return head !== null && head.parts <= PARTS_MAX && /^[0-9a-f]{0,32}$/.test(head.attempt)
}

export const outputLine = z.object({
  time,
  number: z
    .int()
    .min(1)
    .max(2 ** 40),
  handler: textOf(200).nullable(),
  kind: z.enum(['console', 'error']),
  text: textOf(LOG_CHARS_MAX),
})

export const callCounts = z.object({
  /** The handler's kind and name, such as `command book`. */
  handler: line.transform(given => given.slice(0, 100)),
  /** The calls in each bucket of `CALL_SECONDS`, and the slower ones. */
  buckets: listOf(count, CALL_SECONDS.length + 1),
  /** The total duration of all calls. */
  seconds: z.number().min(0),
  errors: count,
  isFailing: z.boolean(),
})

export const report = z.object({
  state: z.enum(['starting', 'running', 'differs']),
  /** The machine lists something as `public`. */
  isPublic: z.boolean().exactOptional(),
  /** Only a machine with a database names them. */
  publicCommands: listOf(z.string()).readonly().exactOptional(),
  findings: z.object({
    /** Where a forced replay has differed. The process then runs, but only for local reads (rule F7). */
    halt: line.nullable(),
    /** The effects of its handlers that count as problems. */
    effects: listOf(z.enum(['timer', 'network'])).transform(
      (effects): ReadonlySet<Effect> => new Set(effects),
    ),
    /** The machine has a database, and cannot load the extension that ends a statement at the time limit. */
    lacksInterrupt: z.boolean().exactOptional(),
    /** A route has called a command after its response had begun, when the request could no longer move to the leader. */
    hasLateCommand: z.boolean().exactOptional(),
    /** How much of the heap is in use, without garbage. It is measured only on the leader, and only if it may be much. */
    heapShare: z.number().min(0),
  }),
  errors: listOf(z.object({ time, part: line, message: text, at: line.nullable() }), REPORTED_MAX),
  lines: listOf(outputLine, REPORTED_LINES_MAX.console + REPORTED_LINES_MAX.error),
  /** Only the regular reports, which come twice a second, have entries here. */
  calls: listOf(callCounts, HANDLERS_MAX + 1).exactOptional(),
  /** Only the leader of a machine with a database sends this. */
  timers: z
    .object({
      waiting: count,
      overdue: count.exactOptional(),
      // These are rows of a table, which an imported file may have filled.
      failing: listOf(
        z.object({ name: line.catch(''), count, attempts: count.catch(0) }),
        REPORTED_MAX,
      ).readonly(),
    })
    .optional(),
})

export const taken = z.object({
  /** The last batch that the snapshot includes. */
  sequence: count,
  commands: count,
  parts,
  /** `bytes` and `hash` cover all parts, before compression. */
  bytes: count,
  hash,
  /** `stateBytes` and `stateHash` cover only the user's state. */
  stateBytes: count,
  stateHash: hash,
})

/** `loss` says why the snapshots of this code seem to lose a part of the state. */
export const checked = z.object({ taken, loss: longText.nullable(), warnings })
export const migrated = z.object({
  applied: count,
  takenAsDone: longText.exactOptional(),
  warnings,
})

export const loaded = z.object({
  name: z.string().regex(MACHINE_NAME),
  /** The machine has `PlainRoutes`. */
  isPlain: z.boolean(),
  hasDatabase: z.boolean(),
  samples: count,
  /** Why the machine must not be deployed. A version that is deployed already goes on. */
  refusal: longText.nullable().exactOptional(),
  warning: longText.nullable().exactOptional(),
})

export const newResult = z.object({
  requests: listOf(request),
  /** The result has one character for each byte. Null ends the streams of these requests. */
  body,
})

export const filePart = z.object({ hash, packed: part.nullable() })
