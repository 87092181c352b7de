import type { Persist } from '../../raft/inputs-and-effects.ts'
import { asLogIndex, type Entry, type LogIndex } from '../../raft/types.ts'
import type { LogBatch, LogStore } from '../log/log-store.ts'
import type { DiskWatch } from './disk-watch.ts'
import type { FaultPointHook } from './fault-points.ts'
import type { Stopwatch } from './metrics.ts'

export interface WriterEvents {
  /** Reports the completed writes in the order in which they were submitted. */
  onDurable(persists: readonly Persist[]): void
  /** A write failed. The node must stop. */
  onError(error: unknown): void
  readonly reach: FaultPointHook
  readonly disk: Pick<DiskWatch, 'onWriteStart' | 'onWriteEnd'>
}

/**
 * Writes term, vote and entries to the log. One write runs at a time; what is submitted meanwhile
 * becomes one joint write after it (group commit). So a slow disk costs latency, but little
 * throughput.
 */
export class LogWriter {
  readonly #log: LogStore
  readonly #events: WriterEvents
  readonly #stopwatch: Stopwatch
  #queue: Persist[] = []
  /** commit index in the last write */
  #committed = asLogIndex(0)
  #writing: Promise<void> | null = null
  /** called when the queued writes are done */
  #waiting: (() => void)[] = []

  constructor(log: LogStore, events: WriterEvents, stopwatch: Stopwatch) {
    this.#log = log
    this.#events = events
    this.#stopwatch = stopwatch
  }

  /** Number of submitted writes that wait for the running one. */
  get queued(): number {
    return this.#queue.length
  }

  submit(persist: Persist): void {
    this.#queue.push(persist)
  }

  /** Starts a write unless one is running. Call it once per event-loop tick, so that a tick needs one fsync. */
  writeQueued(applied: LogIndex): void {
    if (this.#writing !== null || this.#queue.length === 0) return
    const persists = this.#queue
    this.#queue = []
    this.#writing = this.#write(persists, applied).then(
      () => {
        this.#writing = null
        this.#events.onDurable(persists)
      },
      // A failed write is final (rule C6): `#writing` stays set, and nothing more is acknowledged.
      error => this.#events.onError(error),
    )
    for (const resolve of this.#waiting.splice(0)) void this.#writing.then(resolve)
  }

  /** Resolves when all that is submitted now is written, or when the node has stopped. */
  async written(): Promise<void> {
    if (this.#queue.length === 0) await this.#writing
    else await new Promise<void>(resolve => this.#waiting.push(resolve))
  }

  /** Waits for the running write. Queued writes are dropped. */
  async drained(): Promise<void> {
    this.#queue = []
    await this.#writing
    for (const resolve of this.#waiting.splice(0)) resolve()
  }

  async #write(persists: readonly Persist[], applied: LogIndex): Promise<void> {
    // Earlier writes have made all of this durable.
    if (!persists.some(persist => persist.sync)) return
    // Not the new commit index: it may already include entries of this batch.
    const floor = asLogIndex(Math.max(this.#committed, applied))
    const batch = mergePersists(persists, floor)
    this.#committed = batch.hardState.commit
    const began = this.#stopwatch.start()
    this.#events.reach('persist:before')
    this.#events.disk.onWriteStart()
    await this.#log.persist(batch)
    this.#events.disk.onWriteEnd()
    this.#events.reach('persist:after')
    this.#stopwatch.stop(began)
  }
}

/** Joins several writes into one. Entries that a later write truncates are not written at all. */
export function mergePersists(persists: readonly Persist[], floor: LogIndex): LogBatch {
  let truncateFrom: LogIndex | null = null
  let entries: readonly Entry[] = []
  for (const persist of persists) {
    const from = persist.truncateFrom
    if (from !== null) {
      const first = entries[0]?.index
      if (first === undefined || from < first) {
        truncateFrom = truncateFrom === null || from < truncateFrom ? from : truncateFrom
      }
      entries = entries.filter(entry => entry.index < from)
    }
    entries = entries.length === 0 ? persist.entries : [...entries, ...persist.entries]
  }
  const { hardState } = persists.at(-1) as Persist
  return { hardState, truncateFrom, entries, floor }
}
