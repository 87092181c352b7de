/** Sends the applied log entries to the backup location, a few seconds' worth in each file. */
import { ByteWriter } from '../../../lib/bytes.ts'
import type { LogStore } from '../../../log/log-store.ts'
import { decodeEnvelope } from '../../../node/envelope.ts'
import type { Clock } from '../../../os/clock.ts'
import { encodeEntry } from '../../../raft/codec.ts'
import { asLogIndex, type Entry } from '../../../raft/types.ts'

/**
 * The time between two log files. Together with one upload, and a second one after a change of
 * leader, it must stay below 10 s.
 */
export const SHIP_MS = 4_000
const FILE_BYTES = 4 * 2 ** 20
/** The maximum size of one read, because the agent does nothing else while it decodes entries. */
const READ_BYTES = 128 * 1024
/** Entries that a restore does not need are not shipped by themselves, until this many wait. */
const IDLE_ENTRIES_MAX = 5_000

export interface ShippedLog {
  readonly log: Pick<LogStore, 'read' | 'state'>
  readonly appliedIndex: () => number
  readonly clock: Pick<Clock, 'now' | 'wallMs'>
  /** The indexes of the commands that the nodes did not execute. */
  readonly skippedEntries: readonly number[]
  /** Whether a restore can do without this command, if no other follows it. */
  readonly isIdle: (command: Uint8Array) => boolean
}

export interface LogBatch {
  readonly first: number
  readonly index: number
  /** The batch has every change up to this time. */
  readonly timeMs: number
  readonly entries: Uint8Array
}

export class LogShipper {
  readonly #source: ShippedLog
  readonly #put: (batch: LogBatch) => Promise<void>
  #shipped: number
  /** The entries after `#shipped` and up to this one are idle. */
  #scanned: number
  #oldestMs: number | null = null
  #cutAt = Number.NEGATIVE_INFINITY

  /** @param shipped the last entry that the storage has */
  constructor(source: ShippedLog, shipped: number, put: (batch: LogBatch) => Promise<void>) {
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
  get isOutrun(): boolean {
    return this.#shipped < this.#source.log.state().base.index
  }

  /**
   * Ships what is due. Calls must not overlap. After a rejection, the next call ships the same
   * entries again.
   */
  async step(): Promise<void> {
    const { clock, appliedIndex } = this.#source
    await this.#scan(appliedIndex())
    if (this.#oldestMs === null || clock.now() - this.#cutAt < SHIP_MS) return
    this.#cutAt = clock.now()
    const end = appliedIndex()
    const endMs = Math.round(clock.wallMs())
    while (this.#shipped < end) {
      const batch = await this.#cut(end, endMs)
      await this.#put(batch)
      this.#shipped = batch.index
      this.#oldestMs = batch.timeMs
    }
    this.#scanned = end
    this.#oldestMs = null
  }

  async #scan(end: number): Promise<void> {
    const { clock, isIdle } = this.#source
    while (this.#oldestMs === null && this.#scanned < end) {
      const entries = await this.#read(this.#scanned, end)
      const change = entries.find(({ kind, payload }) =>
        kind === 'command' ? !isIdle(decodeEnvelope(payload).command) : kind === 'configuration',
      )
      this.#scanned += entries.length
      if (change === undefined && this.#scanned - this.#shipped < IDLE_ENTRIES_MAX) continue
      const nowMs = clock.wallMs()
      this.#oldestMs = Math.min(nowMs, timeOf(change) ?? nowMs)
    }
  }

  async #cut(end: number, endMs: number): Promise<LogBatch> {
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

function timeOf(entry: Entry | undefined): number | null {
  return entry?.kind === 'command' ? decodeEnvelope(entry.payload).timeMs : null
}
