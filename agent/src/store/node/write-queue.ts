/**
 * Where a node's writes wait: for room in the log, or for a leader. The queue is bounded by bytes and by waiting time, not by
 * a count, so a burst of small writes only takes longer. A write in it is not in the log, so refusing it changes nothing.
 */

import type { Proposal } from '../../raft/inputs-and-effects.ts'
import type { WaitLimit, WriteOutcome } from '../api/node-api.ts'
import type { Settle } from './pending-requests.ts'

export const WAITING_LIMITS = {
  bytes: 32 * 2 ** 20,
  /** A smaller write counts as this size, for its request and its promises. */
  writeBytesMin: 2 * 1024,
  /** With the 10 s that a commit may take, this stays below the 20 s that a gateway waits. */
  ms: 7_000,
} as const

export interface WaitingWrite extends Proposal {
  readonly settle: Settle
  readonly waitLimit: WaitLimit | undefined
  readonly arrivedAt: number
}

/** Whether a write has waited for `limitMs`, or for as long as its client does. */
export function isOverdue(
  { arrivedAt, waitLimit }: Pick<WaitingWrite, 'arrivedAt' | 'waitLimit'>,
  now: number,
  limitMs: number,
): boolean {
  const waitMs = Math.min(limitMs, waitLimit?.waitMs ?? limitMs)
  return now >= arrivedAt + waitMs || waitLimit?.connection.destroyed === true
}

/** First in, first out: a write must not overtake an earlier one, such as the revocation of its token. */
export class WriteQueue {
  #writes: WaitingWrite[] = []
  #bytes = 0

  get length(): number {
    return this.#writes.length
  }

  /** Refuses the write if the queue is full. An empty queue takes a write of any size. */
  add(write: WaitingWrite): void {
    const bytes = this.#bytes + bytesOf(write)
    if (bytes > WAITING_LIMITS.bytes && this.length > 0) {
      write.settle({ kind: 'overloaded' })
      return
    }
    this.#bytes = bytes
    this.#writes.push(write)
  }

  /** Removes and returns the oldest writes. */
  take(count: number): WaitingWrite[] {
    const taken = this.#writes.splice(0, count)
    for (const write of taken) this.#bytes -= bytesOf(write)
    return taken
  }

  /** Undoes `take`. */
  putBack(writes: readonly WaitingWrite[]): void {
    for (const write of writes) this.#bytes += bytesOf(write)
    this.#writes = [...writes, ...this.#writes]
  }

  /** Settles the writes for which `isRefused` holds. The others keep their order. */
  refuse(
    outcome: WriteOutcome,
    isRefused: (write: WaitingWrite, position: number) => boolean = () => true,
  ): void {
    this.#writes = this.#writes.filter((write, position) => {
      if (!isRefused(write, position)) return true
      this.#bytes -= bytesOf(write)
      write.settle(outcome)
      return false
    })
  }
}

function bytesOf({ payload }: WaitingWrite): number {
  return Math.max(payload.length, WAITING_LIMITS.writeBytesMin)
}
