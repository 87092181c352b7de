import { setImmediate } from 'node:timers/promises'
import type { CommittedEntry } from '../../../sdk/engine/state-machine.ts'
import type { SqliteStore } from './store.ts'

/** A transaction is committed after this time, ms, or earlier if it has reached its limits. */
const COMMIT_MS = 2_000
/** A deferred transaction may last this long while entries keep coming: more of its rows then share a page. */
const BUSY_COMMIT_MS = 30_000
const CHECK_MS = 500
const BUSY_ENTRIES_PER_CHECK = 100
/** When a COMMIT is due, each applied entry also flushes this many buffered rows, so that few are left soon. */
const FLUSHED_ROWS_PER_ENTRY = 8
/** Without new entries, this many rows are flushed in each event-loop tick. */
const FLUSHED_ROWS_PER_TICK = 256

/**
 * Decides when a store commits, and in which thread. Only one connection can write at a time:
 *
 *     the store's          while its transaction is open
 *     the commit thread's  until it has committed a deferred transaction
 *     the checkpointer's   while the WAL starts over: see `block`
 *
 * Batches that the store defers need none of them, and go on meanwhile.
 */
export class Committer<Query, Answer> {
  /** @throws if the state machine is closed or has failed */
  readonly #store: () => SqliteStore<Query, Answer>
  #block: Promise<void> | null = null
  #timer: NodeJS.Timeout | null = null
  /** number of callers that wait in `flush` */
  #flushing = 0

  constructor(store: () => SqliteStore<Query, Answer>) {
    this.#store = store
  }

  /** Null unless another connection writes, or may. */
  get otherWriter(): Promise<void> | null {
    return this.#block ?? this.#store().committing
  }

  /** What a batch has to wait for; null if it can be applied now. */
  obstacleTo(entries: readonly CommittedEntry[]): Promise<void> | null {
    const { otherWriter } = this
    if (otherWriter === null) return null
    const store = this.#store()
    return store.defers(entries) && !store.commitDue ? null : otherWriter
  }

  /** To be called after each batch. */
  onApplied(entries: number): void {
    const store = this.#store()
    const { commitDue } = store
    this.#timer ??= this.#commitLater(store)
    if (store.isDeferred) {
      if (commitDue && this.otherWriter === null) this.#handOver(store)
    } else if (commitDue || this.#flushing > 0) {
      const fewRowsLeft = store.flushSome(FLUSHED_ROWS_PER_ENTRY * entries)
      if (commitDue && fewRowsLeft) this.#commitHere(store)
    }
  }

  /** Commits at least what is applied now, without blocking the event loop for long. */
  async commit(): Promise<void> {
    const wanted = this.#store()
    const { index } = wanted.position
    // After a restore nothing of the former store is left to commit.
    while (
      this.#store() === wanted &&
      (wanted.committedPosition.index < index || wanted.isWriting)
    ) {
      const { otherWriter } = this
      if (otherWriter !== null) await otherWriter
      else if (wanted.isWorthHandingOver) this.#handOver(wanted)
      else if (wanted.flushSome(FLUSHED_ROWS_PER_TICK)) this.#commitHere(wanted)
      else await this.#nextTick()
    }
  }

  /** Runs `act` when everything but deferred batches is committed. Nothing is written until it has ended. */
  async block<Result>(act: () => Promise<Result>): Promise<Result> {
    for (;;) {
      const { otherWriter } = this
      const store = this.#store()
      if (otherWriter !== null) await otherWriter
      else if (!store.isWriting) break
      else if (store.flushSome(FLUSHED_ROWS_PER_TICK)) this.#commitHere(store)
      else await this.#nextTick()
    }
    const acted = act().finally(() => {
      this.#block = null
    })
    this.#block = settled(acted)
    return acted
  }

  stopTimer(): void {
    if (this.#timer !== null) clearInterval(this.#timer)
    this.#timer = null
  }

  /** `onApplied` helps to flush meanwhile. */
  async #nextTick(): Promise<void> {
    this.#flushing += 1
    await setImmediate()
    this.#flushing -= 1
  }

  #commitLater(store: SqliteStore<Query, Answer>): NodeJS.Timeout {
    let ageMs = 0
    let { index } = store.position
    return setInterval(() => {
      const isBusy = store.isDeferred && store.position.index - index >= BUSY_ENTRIES_PER_CHECK
      ageMs += CHECK_MS
      index = store.position.index
      if (ageMs < (isBusy ? BUSY_COMMIT_MS : COMMIT_MS)) return
      this.stopTimer()
      // The store remembers an error, and the next call throws it.
      void settled(this.commit())
    }, CHECK_MS).unref()
  }

  #commitHere(store: SqliteStore<Query, Answer>): void {
    this.stopTimer()
    store.commit()
  }

  #handOver(store: SqliteStore<Query, Answer>): void {
    this.stopTimer()
    store.handOver()
  }
}

/** Resolves when `promise` is settled, also after an error. */
export async function settled(promise: Promise<unknown>): Promise<void> {
  await Promise.allSettled([promise])
}
