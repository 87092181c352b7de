/**
 * The messages in which members exchange the usage of rate limits and the hits of rules
 * (counts.ts). This file encodes and decodes them, and `PeerReports` converts the sender's times to
 * this agent's clock.
 *
 * A report is split into as many notices (unacknowledged messages between agents) as it needs. Each
 * notice can be decoded alone. Times and amounts are multiplied by 1,000 and rounded down before
 * they are written as f64:
 *
 *     u8 kind | u32 run | f64 sentAt | f64 periodMs | (u32 length, UTF-8 key, f64 amount)…
 */

import { ByteReader, ByteWriter } from '../../lib/pure/bytes.ts'
import type { NodeId } from '../../raft/types.ts'
import { NOTICE, NOTICE_BYTES_MAX } from '../../store/api/notices.ts'
import type { Count } from '../../types/njs-types.ts'

const KINDS = ['limitCosts', 'limitDebts', 'ruleHits'] as const

export interface Report {
  /**
   * What the counts are. A bucket is one visitor's counter for one limit (fleet-buckets.ts).
   * - `limitCosts`: for each bucket, the ms that the sender's nginx has added during the period
   * - `limitDebts`: for each bucket, the ms until it is empty
   * - `ruleHits`: for each rule, its hits since the sender's start
   */
  readonly kind: (typeof KINDS)[number]
  /** A random id that the sender chooses when it starts counting. A new id shows a restart. */
  readonly run: number
  /** The time of sending, by the sender's monotonic clock. */
  readonly sentAt: number
  /**
   * For `limitCosts`, the length of the period in which the costs arose. The period ends at
   * `sentAt`.
   */
  readonly periodMs: number
  readonly counts: readonly Count[]
}

/** The bytes of a count besides its key: the key's length, and the amount. */
const COUNT_BYTES = 4 + 8
/** The longest key that fits into one notice. A count with a longer key is not sent. */
const KEY_BYTES_MAX = NOTICE_BYTES_MAX - 64
const UTF8 = new TextDecoder()

export function encodeReport({ kind, run, sentAt, periodMs, counts }: Report): Uint8Array[] {
  const startNotice = () =>
    new ByteWriter()
      .u8(NOTICE[kind])
      .u32(run)
      .f64(toThousandths(sentAt))
      .f64(toThousandths(periodMs))
  const notices: Uint8Array[] = []
  let writer = startNotice()
  for (const [key, amount] of counts) {
    const bytes = Buffer.from(key)
    if (bytes.length > KEY_BYTES_MAX) continue
    if (writer.length + bytes.length + COUNT_BYTES > NOTICE_BYTES_MAX) {
      notices.push(writer.view())
      writer = startNotice()
    }
    writer.bytes(bytes).f64(toThousandths(amount))
  }
  return [...notices, writer.view()]
}

/**
 * Decodes a notice, or returns null if it is of another kind.
 * @throws DecodeError
 */
export function decodeReport(notice: Uint8Array): Report | null {
  const kind = KINDS.find(name => NOTICE[name] === notice[0])
  if (kind === undefined) return null
  const reader = new ByteReader(notice, 1)
  const run = reader.u32()
  const sentAt = readAmount(reader)
  const periodMs = readAmount(reader)
  const counts: Count[] = []
  while (reader.remaining > 0) counts.push([UTF8.decode(reader.bytes()), readAmount(reader)])
  return { kind, run, sentAt, periodMs, counts }
}

export function readAmount(reader: ByteReader): number {
  return reader.f64() / 1000
}

export function toThousandths(amount: number): number {
  return Math.min(Math.floor(amount * 1000), Number.MAX_SAFE_INTEGER)
}

interface PeerClock {
  readonly run: number
  readonly setAt: number
  /**
   * This agent's clock minus the peer's clock. It is taken from the report with the shortest travel
   * time, at the time `setAt`.
   */
  readonly offset: number
}

export interface Arrival {
  /** The time of sending, by this agent's clock. */
  readonly sentAt: number
  /**
   * Whether the peer is new, has restarted or was silent. This agent and the peer may then have
   * missed each other's reports.
   */
  readonly isBack: boolean
}

/** A peer counts as silent if no report has arrived from it for this long. */
export const SILENCE_MS = 2_000
/** Two clocks drift apart by less than this share of the elapsed time. */
const CLOCK_DRIFT_MAX = 0.001

/**
 * Tracks when each other agent last sent a report, and estimates the offset of its clock. The
 * offset converts the sender's times to the local clock, so the clocks of the hosts need not agree.
 */
export class PeerReports {
  readonly #clocks = new Map<string, PeerClock>()
  readonly #lastReports = new Map<NodeId, { readonly run: number; readonly at: number }>()

  /** Notes the arrival of a report, and converts its time of sending to this agent's clock. */
  record(from: NodeId, report: Pick<Report, 'run' | 'sentAt'>, now: number): Arrival {
    const isBack = this.#lastReports.get(from)?.run !== report.run || this.isSilent(from, now)
    this.#lastReports.set(from, { run: report.run, at: now })
    return { sentAt: report.sentAt + this.updateClockOffset(from, report, now), isBack }
  }

  /**
   * Updates and returns the estimated offset: this agent's clock minus the peer's. The estimate is
   * too high by the travel time of the quickest notice.
   */
  updateClockOffset(
    from: string,
    { run, sentAt }: Pick<Report, 'run' | 'sentAt'>,
    now: number,
  ): number {
    const known = this.#clocks.get(from)
    const offset = Math.min(known?.run === run ? offsetOf(known, now) : Infinity, now - sentAt)
    this.#clocks.set(from, { run, setAt: now, offset })
    return offset
  }

  /** Returns a lower bound of the peer's current time, or null if no notice has come from it. */
  clockOf(peer: string, now: number): { readonly run: number; readonly at: number } | null {
    const known = this.#clocks.get(peer)
    return known ? { run: known.run, at: now - offsetOf(known, now) } : null
  }

  forget(peer: string): void {
    this.#clocks.delete(peer)
  }

  isSilent(peer: NodeId, now: number): boolean {
    return now - (this.#lastReports.get(peer)?.at ?? -Infinity) > SILENCE_MS
  }
}

/** Returns the offset, increased by the most that the clocks can have drifted since it was set. */
function offsetOf({ offset, setAt }: PeerClock, now: number): number {
  return offset + (now - setAt) * CLOCK_DRIFT_MAX
}
