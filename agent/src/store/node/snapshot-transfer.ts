import type { Clock } from '../../lib/os/clock.ts'
import type { NodeId } from '../../raft/types.ts'
import type { SnapshotStore, StoredSnapshot } from '../log/snapshot-store.ts'
import { CHUNK_BYTES_MAX, type ChunkAnswer, type SnapshotChunk } from '../peers/transport.ts'
import type { FaultPointHook } from './fault-points.ts'
import type { SnapshotCounters } from './metrics.ts'

/** Limits the rate of all snapshot transfers together. After a pause, the bytes of 250 ms may be sent at once. */
export class Throttle {
  readonly #clock: Clock
  readonly #bytesPerMs: number
  readonly #burstMs = 250
  /** when the bytes sent so far fit the rate */
  #paidAt = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, bytesPerSecond: number) {
    this.#clock = clock
    this.#bytesPerMs = bytesPerSecond / 1000
  }

  /** Counts these bytes as sent. @returns how long to wait before sending them, ms */
  take(bytes: number): number {
    const now = this.#clock.now()
    this.#paidAt = Math.max(this.#paidAt, now - this.#burstMs)
    const waitMs = Math.max(0, this.#paidAt - now)
    this.#paidAt += bytes / this.#bytesPerMs
    return waitMs
  }
}

/** Pause after a failed connection. Then the follower is asked how much it has received. */
const RETRY_MS = 200
/** A follower that cannot be reached for this time is given up. A later transfer continues at the same place. */
const GIVE_UP_MS = 10_000
/** Limit for one response. After the last chunk the follower verifies the whole file, which can have many GiB. */
const ANSWER_MS = 600_000
/**
 * How often the follower may report less than before, because it has restarted, and how often in a
 * row the same amount.
 */
const SETBACKS_MAX = 8

/** Smallest chunk for slow connections. Heartbeats wait behind a chunk. */
const SIZE_MIN = 64 * 1024
/** A chunk that takes longer than `SLOW_MS` halves the chunk size, one below `FAST_MS` doubles it. */
const SLOW_MS = 250
const FAST_MS = 50

const NOTHING = new Uint8Array(0)

export interface TransferOptions {
  readonly to: NodeId
  readonly snapshot: StoredSnapshot
  readonly store: SnapshotStore
  readonly transport: { sendChunk(to: NodeId, chunk: SnapshotChunk): Promise<ChunkAnswer> }
  readonly clock: Clock
  readonly throttle: Throttle
  readonly counters: SnapshotCounters
  readonly reach: FaultPointHook
  /** Whether the follower still needs the snapshot from this node. */
  readonly isWanted: () => boolean
  /** Aborts the transfer. */
  readonly signal: AbortSignal
}

/** Sends one snapshot to one follower, beginning with what the follower does not have yet. */
export class SnapshotTransfer {
  readonly #options: TransferOptions
  /** bytes that the follower has received, by its last response */
  #held = 0
  #setbacks = 0
  #standstills = 0
  #size = CHUNK_BYTES_MAX

  constructor(options: TransferOptions) {
    this.#options = options
  }

  /** Resolves when the follower has received and verified the whole file. */
  async run(): Promise<void> {
    const { store, snapshot } = this.#options
    const file = await store.read(snapshot)
    try {
      let held = await this.#exchange(0, NOTHING)
      while (held !== null) {
        const bytes = (await file.read(held)).subarray(0, this.#size)
        if (bytes.length === 0) {
          throw new Error(
            'the follower has the whole file but does not accept it; see the log of that node for the reason',
          )
        }
        held = await this.#exchange(held, bytes)
      }
    } finally {
      await file.close()
    }
  }

  /** Sends a chunk. @returns the number of bytes that the follower has received; null: it has accepted the file */
  async #exchange(offset: number, bytes: Uint8Array): Promise<number | null> {
    const { throttle, counters, snapshot, clock } = this.#options
    await this.#pause(throttle.take(bytes.length))
    counters.bytesSent += bytes.length
    const began = clock.now()
    const answer = await this.#ask({ header: snapshot.header, offset, bytes })
    this.#adapt(clock.now() - began)
    switch (answer.kind) {
      case 'complete':
        return null
      case 'refused':
        throw new Error(`the follower refused the snapshot: ${answer.why}`)
      default:
        this.#checkProgress(answer.bytes)
        return answer.bytes
    }
  }

  /**
   * Repeats a chunk until it is answered. After a failure it is sent without data, to ask how much
   * the follower has.
   */
  async #ask(chunk: SnapshotChunk): Promise<ChunkAnswer> {
    const { clock, to, transport, reach } = this.#options
    let failingSince: number | null = null
    for (let next = chunk; ; next = { ...chunk, bytes: NOTHING }) {
      this.#checkWanted()
      const sent = transport.sendChunk(to, next)
      // The rejection is handled below, or too late after a timeout.
      sent.catch(() => {})
      reach('chunk:sent')
      try {
        return await this.#within(ANSWER_MS, sent)
      } catch (error) {
        failingSince ??= clock.now()
        if (clock.now() - failingSince >= GIVE_UP_MS) throw error
      }
      await this.#pause(RETRY_MS)
    }
  }

  #adapt(tookMs: number): void {
    if (tookMs > SLOW_MS) this.#size = Math.max(SIZE_MIN, this.#size / 2)
    else if (tookMs < FAST_MS) this.#size = Math.min(CHUNK_BYTES_MAX, this.#size * 2)
  }

  #checkProgress(held: number): void {
    const { bytes } = this.#options.snapshot.header
    if (held > bytes)
      throw new Error(
        `the receiving node reports ${held} bytes of a snapshot that has only ${bytes} bytes, so this transfer is abandoned`,
      )
    if (held < this.#held) this.#setbacks++
    this.#standstills = held > this.#held ? 0 : this.#standstills + 1
    this.#held = held
    if (Math.max(this.#setbacks, this.#standstills) > SETBACKS_MAX) {
      throw new Error(
        `the transfer does not progress beyond ${held} of ${bytes} bytes; check the network to the receiving node, and its disk`,
      )
    }
  }

  #checkWanted(): void {
    this.#options.signal.throwIfAborted()
    if (!this.#options.isWanted()) {
      throw new Error('the follower no longer needs a snapshot from this node')
    }
  }

  async #pause(ms: number): Promise<void> {
    this.#checkWanted()
    if (ms <= 0) return
    await new Promise<void>(resolve => {
      const { clock, signal } = this.#options
      const cancel = clock.after(ms, () => {
        signal.removeEventListener('abort', end)
        resolve()
      })
      const end = () => {
        cancel()
        resolve()
      }
      signal.addEventListener('abort', end, { once: true })
    })
    this.#checkWanted()
  }

  /** Rejects after `ms`, or when the transfer is aborted. */
  #within<T>(ms: number, answer: Promise<T>): Promise<T> {
    const { clock, signal } = this.#options
    return new Promise((resolve, reject) => {
      const end = () => {
        cancel()
        signal.removeEventListener('abort', end)
        reject(signal.reason ?? new Error(`no response within ${ms / 1000} s`))
      }
      const cancel = clock.after(ms, end)
      signal.addEventListener('abort', end)
      const settled = () => {
        cancel()
        signal.removeEventListener('abort', end)
      }
      answer.finally(settled).then(resolve, reject)
    })
  }
}
