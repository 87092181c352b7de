import type { LogIndex, LogPosition, RequestId, Term } from '../../raft/types.ts'
import type { CommittedEntry, Result } from '../../sdk/engine/state-machine.ts'
import type { ReadOutcome, WriteOutcome } from '../api/node-api.ts'

/** Resolves the promise of one write. */
export type Settle = (outcome: WriteOutcome) => void

interface PendingWrite {
  readonly index: LogIndex
  readonly term: Term
  readonly deadline: number
  readonly settle: Settle
}

/**
 * Writes that are in the log but not yet applied. They are identified by index and term: another
 * term at the same index is another entry. When this node loses the leadership they stay pending,
 * since they may still be committed.
 */
export class PendingWrites {
  /** ascending by deadline; one index can occur with several terms */
  #writes: PendingWrite[] = []
  readonly #superseded: () => Extract<WriteOutcome, { kind: 'not-leader' }>

  /** @param superseded returns the outcome for a write whose index was taken by an entry of another term */
  constructor(superseded: () => Extract<WriteOutcome, { kind: 'not-leader' }>) {
    this.#superseded = superseded
  }

  get size(): number {
    return this.#writes.length
  }

  add(position: LogPosition, deadline: number, settle: Settle): void {
    this.#writes.push({ index: position.index, term: position.term, deadline, settle })
  }

  /** Settles the writes up to the last of these applied entries. */
  settle(entries: readonly CommittedEntry[], results: readonly (Result | null)[]): void {
    const first = entries[0]?.position.index
    const last = entries.at(-1)?.position.index
    if (first === undefined || last === undefined || this.#writes.length === 0) return
    const left: PendingWrite[] = []
    for (const write of this.#writes) {
      if (write.index > last) left.push(write)
      else
        write.settle(
          this.#outcome(write, entries[write.index - first], results[write.index - first]),
        )
    }
    this.#writes = left
  }

  /** A snapshot up to `index` was installed, so the results of earlier writes are unknown. */
  onSnapshotInstalled(index: LogIndex): void {
    const passed = this.#writes.filter(write => write.index <= index)
    this.#writes = this.#writes.filter(write => write.index > index)
    for (const { settle } of passed) settle({ kind: 'unknown' })
  }

  /** Settles writes whose deadline has passed with `unknown`. */
  expire(now: number): void {
    const first = this.#writes[0]
    if (first === undefined || first.deadline > now) return
    const left = this.#writes.filter(write => write.deadline > now)
    const expired = this.#writes.filter(write => write.deadline <= now)
    this.#writes = left
    for (const write of expired) write.settle({ kind: 'unknown' })
  }

  /** The node stops: the outcome of all pending writes is unknown. */
  abandon(): void {
    this.expire(Number.POSITIVE_INFINITY)
  }

  #outcome(
    write: PendingWrite,
    entry: CommittedEntry | undefined,
    result: Result | null | undefined,
  ): WriteOutcome {
    if (entry === undefined || result === undefined || result === null) return { kind: 'unknown' }
    if (entry.position.term !== write.term) return this.#superseded()
    return { kind: 'applied', position: entry.position, result }
  }
}

interface PendingRead {
  readonly deadline: number
  readonly settle: (outcome: ReadOutcome) => void
  /** index that this node must have applied; null until the leader has sent it */
  index: LogIndex | null
}

/** Linearizable reads. Each waits first for an index from the leader, then until this node has applied that index. */
export class PendingReads {
  readonly #reads = new Map<RequestId, PendingRead>()

  get size(): number {
    return this.#reads.size
  }

  has(id: RequestId): boolean {
    return this.#reads.has(id)
  }

  add(id: RequestId, deadline: number, settle: (outcome: ReadOutcome) => void): void {
    this.#reads.set(id, { deadline, settle, index: null })
  }

  /** The leader has confirmed these reads at `index`. @param applied last entry applied on this node */
  ready(ids: readonly RequestId[], index: LogIndex, applied: LogIndex): void {
    for (const id of ids) {
      const read = this.#reads.get(id)
      if (read === undefined) continue
      read.index = index
      if (index <= applied) this.#settle(id, read, { kind: 'ready', index })
    }
  }

  reject(ids: readonly RequestId[]): void {
    for (const id of ids) {
      const read = this.#reads.get(id)
      if (read !== undefined) this.#settle(id, read, { kind: 'no-leader' })
    }
  }

  settle(index: LogIndex): void {
    for (const [id, read] of this.#reads) {
      if (read.index === null || read.index > index) continue
      this.#settle(id, read, { kind: 'ready', index: read.index })
    }
  }

  /** A read that was not confirmed in time is rejected. It never gets older data instead. */
  expire(now: number): void {
    for (const [id, read] of this.#reads) {
      if (read.deadline <= now) this.#settle(id, read, { kind: 'no-leader' })
    }
  }

  #settle(id: RequestId, read: PendingRead, outcome: ReadOutcome): void {
    this.#reads.delete(id)
    read.settle(outcome)
  }
}

interface IndexWaiter {
  readonly index: LogIndex
  readonly deadline: number
  readonly resolve: (reached: boolean) => void
}

/** Requests that wait until this node has applied an index. There are few, so each tick checks them all. */
export class IndexWaiters {
  #waiters: IndexWaiter[] = []

  get size(): number {
    return this.#waiters.length
  }

  add(waiter: IndexWaiter): void {
    this.#waiters.push(waiter)
  }

  settle(index: LogIndex): void {
    this.#settle(waiter => waiter.index <= index, true)
  }

  expire(now: number): void {
    this.#settle(waiter => waiter.deadline <= now, false)
  }

  #settle(due: (waiter: IndexWaiter) => boolean, reached: boolean): void {
    if (!this.#waiters.some(due)) return
    const settled = this.#waiters.filter(due)
    this.#waiters = this.#waiters.filter(waiter => !due(waiter))
    for (const waiter of settled) waiter.resolve(reached)
  }
}
