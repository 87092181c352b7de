/**
 * Ships the Raft log for scheduled backups: every few seconds it collects the newly applied entries
 * into a batch, which `backup-job.ts` uploads as one file. An idle entry is one that a restore does
 * not need, such as a session's renewal. Idle entries alone cause no upload. A change, in this
 * file, is a command that is not idle, or a change of the membership.
 */

import type { Clock } from '../../lib/os/clock.ts'
import { ByteWriter } from '../../lib/pure/bytes.ts'
import { encodeEntry } from '../../raft/codec.ts'
import { asLogIndex, type Entry } from '../../raft/types.ts'
import type { LogStore } from '../../store/log/log-store.ts'
import { decodeEnvelope } from '../../store/node/envelope.ts'

/**
 * The time between two log files. A change must reach the storage within 10 s. That time has to
 * cover this interval, the upload, and a repeated upload if the leader changes.
 */
export const SHIP_MS = 4_000
const FILE_BYTES = 4 * 2 ** 20
/** The maximum size of one read, because the agent does nothing else while it decodes entries. */
const READ_BYTES = 128 * 1024
/**
 * Once this many idle entries are waiting, they are shipped although no change follows them.
 */
const IDLE_ENTRIES_MAX = 5_000

/** What the shipper needs from the node. */
export interface LogShipperSource {
  readonly log: Pick<LogStore, 'read' | 'state'>
  readonly appliedIndex: () => number
  readonly clock: Pick<Clock, 'now' | 'clusterMs'>
  /** The indexes of the commands that the operator has told the nodes to skip (`skip_entries`). */
  readonly skippedEntries: readonly number[]
  /**
   * Whether a command is idle, such as a session's renewal. A restore does not need an idle command,
   * unless other commands follow it. So it is shipped only with the next change, or once
   * `IDLE_ENTRIES_MAX` entries are waiting.
   */
  readonly isIdle: (command: Uint8Array) => boolean
}

export interface LogBatch {
  /** The index of the batch's first entry. `index` is the index of its last entry. */
  readonly first: number
  readonly index: number
  /** The batch has every change up to this time. */
  readonly timeMs: number
  readonly entries: Uint8Array
}

export class LogShipper {
  readonly #source: LogShipperSource
  readonly #put: (batch: LogBatch) => Promise<void>
  #shipped: number
  /** The entries up to this index were searched for a change that needs shipping. */
  #scanned: number
  #oldestMs: number | null = null
  #lastShippedAt = Number.NEGATIVE_INFINITY

  /** @param shipped the last entry that the storage has */
  constructor(source: LogShipperSource, shipped: number, put: (batch: LogBatch) => Promise<void>) {
    this.#source = source
    this.#put = put
    this.#shipped = shipped
    this.#scanned = shipped
  }

  get shipped(): number {
    return this.#shipped
  }

  /** The time of the oldest change that is not shipped yet in Unix ms, or null if there is none. */
  get oldestMs(): number | null {
    return this.#oldestMs
  }

  /** Whether the next entry to ship was already compacted out of the log. */
  get isNextEntryCompacted(): boolean {
    // The log's `base` is the last entry that compaction has removed.
    return this.#shipped < this.#source.log.state().base.index
  }

  /**
   * Ships what is due. Calls must not overlap. After a rejection, the next call ships the same
   * entries again.
   */
  async step(): Promise<void> {
    const { clock, appliedIndex } = this.#source
    await this.#findOldestChange(appliedIndex())
    if (this.#oldestMs === null || clock.now() - this.#lastShippedAt < SHIP_MS) return

    this.#lastShippedAt = clock.now()
    const end = appliedIndex()
    const endMs = clock.clusterMs()
    while (this.#shipped < end) {
      const batch = await this.#nextBatch(end, endMs)
      await this.#put(batch)
      this.#shipped = batch.index
      this.#oldestMs = batch.timeMs
    }

    this.#scanned = end
    this.#oldestMs = null
  }

  /**
   * Searches the entries up to `end` for a change, and sets `#oldestMs` to its time. If too many
   * idle entries are waiting, `#oldestMs` becomes the current time, so that they are shipped too.
   */
  async #findOldestChange(end: number): Promise<void> {
    const { clock, isIdle } = this.#source
    while (this.#oldestMs === null && this.#scanned < end) {
      const entries = await this.#read(this.#scanned, end)
      const change = entries.find(({ kind, payload }) =>
        kind === 'command' ? !isIdle(decodeEnvelope(payload).command) : kind === 'configuration',
      )
      this.#scanned += entries.length
      if (change === undefined && this.#scanned - this.#shipped < IDLE_ENTRIES_MAX) continue
      const nowMs = clock.clusterMs()
      this.#oldestMs = Math.min(nowMs, timeOf(change) ?? nowMs)
    }
  }

  /** Encodes the next unshipped entries, up to the index `end` or the size of one file. */
  async #nextBatch(end: number, endMs: number): Promise<LogBatch> {
    const writer = new ByteWriter()
    let index = this.#shipped
    let lastMs = this.#oldestMs ?? endMs
    while (index < end && writer.length < FILE_BYTES) {
      const entries = await this.#read(index, end)
      for (const entry of entries) encodeEntry(writer, entry)
      index += entries.length
      lastMs = timeOf(entries.findLast(({ kind }) => kind === 'command')) ?? lastMs
    }
    const timeMs = Math.round(index === end ? endMs : lastMs)
    return { first: this.#shipped + 1, index, timeMs, entries: writer.view() }
  }

  /**
   * Reads log entries. A command that the nodes have skipped becomes a no-op, as a restore must
   * skip it too.
   */
  async #read(after: number, end: number): Promise<readonly Entry[]> {
    const { log, skippedEntries } = this.#source
    const entries = await log.read(asLogIndex(after + 1), asLogIndex(end), READ_BYTES)
    return entries.map(entry =>
      entry.kind === 'command' && skippedEntries.includes(entry.index)
        ? { ...entry, kind: 'no-op', payload: new Uint8Array(0) }
        : entry,
    )
  }
}

/** Returns the time of a command, which is in the envelope around it; null for other entries. */
function timeOf(entry: Entry | undefined): number | null {
  return entry?.kind === 'command' ? decodeEnvelope(entry.payload).timeMs : null
}
