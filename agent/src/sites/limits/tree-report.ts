/**
 * Encodes and decodes the notices that carry the usage of rate limits through the tree of edges
 * (`tree-counts.ts`). A notice lists a cost or a debt for each of several buckets. A *bucket* is
 * one visitor's counter for one limit. A *cost* is the time in ms by which requests have filled a
 * bucket, and a *debt* is the time until the bucket is empty. A *notice* is a message between two
 * hosts that gets no response, and `TreeReport` is its decoded form. Each notice can be decoded
 * alone:
 *
 *     u8 NOTICE.treeCounts | u8 kind | u32 run | f64 sentAt | u32 receiver.run | f64 receiver.at
 *     | u32 share | (key, f64 ms, f64 ageMs)…
 *
 * The sender also states the time of sending by the receiver's clock. It estimates that clock from
 * the receiver's earlier notices, which took some time to arrive. So the stated time is always too
 * early, and a bucket drains early rather than late, however slow the link is.
 *
 * Times and amounts are multiplied by 1,000 and rounded down (`toThousandths`), and `readAmount`
 * divides them again.
 */

import { ByteReader, ByteWriter, DecodeError } from '../../lib/pure/bytes.ts'
import { NOTICE, NOTICE_BYTES_MAX } from '../../store/api/notices.ts'
import { readAmount, toThousandths } from './report.ts'

const KINDS = ['hello', 'costs', 'debts', 'sums'] as const

export interface TreeHeader {
  /**
   * - `hello`: an edge asks its new parent for the parent's clock and debts
   * - `costs`: the ms that edges have added to each bucket; sent upwards and between members
   * - `debts`: the ms until each bucket is empty; sent downwards
   * - `sums`: the debts with which a member starts, when it begins to add up the costs of edges
   */
  readonly kind: (typeof KINDS)[number]
  /** A random id that the sender chooses when it starts counting. A new id shows a restart. */
  readonly run: number
  /** The time of sending, by the sender's monotonic clock. */
  readonly sentAt: number
  /**
   * `at` is the earliest possible time of sending, by the receiver's clock. That clock starts anew
   * with each restart, so `run` is the receiver's id at the time of the estimate. `run` is 0 if the
   * sender does not know the receiver's clock.
   */
  readonly receiver: { readonly run: number; readonly at: number }
  /** In a parent's notice, the number of costs that the child may send each second. */
  readonly share: number
  /**
   * In a parent's notice, whether the parent is a member, or is connected to a member through its
   * own parents.
   */
  readonly isRooted: boolean
}

/**
 * A bucket's cost or debt. A cost arose at most `ageMs` before the notice; for a debt the age is 0.
 */
export type TreeCount = readonly [key: string, ms: number, ageMs: number]

export interface TreeReport extends TreeHeader {
  readonly counts: readonly TreeCount[]
}

/** A key is a limit's prefix followed by an address or a hash. */
const KEY_BYTES_MAX = 96
const BODY_BYTES_MAX = NOTICE_BYTES_MAX - 256
/** The bit of the `kind` byte that holds `isRooted`. */
const ROOTED = 0x80
const UTF8 = new TextDecoder()

/**
 * Encodes counts as the bodies of one or more notices. `encodeTreeReport` adds the header, so that
 * the same bodies can go to several receivers.
 */
export function encodeCounts(counts: readonly TreeCount[]): Uint8Array[] {
  const bodies: Uint8Array[] = []
  let writer = new ByteWriter()
  for (const [key, ms, ageMs] of counts) {
    const bytes = Buffer.from(key)
    if (bytes.length > KEY_BYTES_MAX) continue
    if (writer.length > BODY_BYTES_MAX) {
      bodies.push(writer.view())
      writer = new ByteWriter()
    }
    writer
      .bytes(bytes)
      .f64(toThousandths(ms))
      .f64(toThousandths(Math.ceil(ageMs)))
  }
  return [...bodies, writer.view()]
}

export function encodeTreeReport(header: TreeHeader, body: Uint8Array): Uint8Array {
  const { kind, run, sentAt, receiver, share, isRooted } = header
  return new ByteWriter(body.length + 32)
    .u8(NOTICE.treeCounts)
    .u8(KINDS.indexOf(kind) | (isRooted ? ROOTED : 0))
    .u32(run)
    .f64(toThousandths(sentAt))
    .u32(receiver.run)
    .f64(toThousandths(Math.max(0, receiver.at)))
    .u32(Math.floor(share))
    .raw(body)
    .view()
}

/**
 * Decodes a notice, or returns null if it is of another kind.
 * @throws DecodeError
 */
export function decodeTreeReport(notice: Uint8Array): TreeReport | null {
  if (notice[0] !== NOTICE.treeCounts || notice.length > NOTICE_BYTES_MAX) return null
  const reader = new ByteReader(notice, 1)
  const flags = reader.u8()
  const kind = KINDS[flags & ~ROOTED]
  if (kind === undefined) return null
  const run = reader.u32()
  const sentAt = readAmount(reader)
  const receiver = { run: reader.u32(), at: readAmount(reader) }
  const share = reader.u32()
  const counts: TreeCount[] = []
  while (reader.remaining > 0) {
    const key = reader.bytes()
    if (key.length > KEY_BYTES_MAX) throw new DecodeError('the key of a bucket is too long')
    counts.push([UTF8.decode(key), readAmount(reader), readAmount(reader)])
  }
  return { kind, run, sentAt, receiver, share, isRooted: flags >= ROOTED, counts }
}
