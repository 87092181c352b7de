import { assert } from '../lib/pure/assert.ts'
import { asLogIndex, type LogIndex } from './types.ts'

/** Limits of the entries sent to one peer and not yet acknowledged. */
export interface SendWindow {
  readonly messagesMax: number
  readonly bytesMax: number
}

/** One AppendEntries that was sent and not acknowledged. */
interface InFlight {
  readonly last: LogIndex
  readonly bytes: number
}

/** A copy of a `Progress` as plain data. */
export type ProgressImage = Pick<
  Progress,
  | 'match'
  | 'next'
  | 'state'
  | 'probeSent'
  | 'recentlyActive'
  | 'reachable'
  | 'caughtUpChecks'
  | 'loadingFrom'
  | 'commitSent'
  | 'neededSnapshot'
  | 'sendingSnapshot'
  | 'snapshotGrace'
> & { readonly inFlight: readonly InFlight[] }

/** The state of replication from a leader to one peer (Figure 2: nextIndex and matchIndex). */
export class Progress {
  /** the peer holds the leader's log durably up to here; never decreases */
  match: LogIndex = asLogIndex(0)
  /** the next entry to send; always above `match` */
  next: LogIndex
  /**
   * - `probe`: the leader looks for the last entry that both logs share. It sends one message at a
   *   time, and the next one after a reply to it or to a heartbeat.
   * - `replicate`: the leader streams entries, within the limits of the window.
   * - `snapshot`: the next entry was compacted. No entries are sent until the snapshot is sent, or
   *   until a reply shows that the peer has reached the leader's log by other means.
   */
  state: 'probe' | 'replicate' | 'snapshot' = 'probe'
  /** in `probe`: a message was sent, and its reply is awaited */
  probeSent = false
  /** A message arrived since the last quorum check. True at first: the peer may still be connecting. */
  recentlyActive = true
  /** false from the loss of a connection until the next message from the peer */
  reachable = true
  /** number of checks in a row in which this learner was near the end of the log */
  caughtUpChecks = 0
  /** index of the first entry that is being read from disk for this peer; null: none */
  loadingFrom: LogIndex | null = null
  /** The peer's state machine needs a snapshot that includes this index, whatever its log holds. 0: none. */
  neededSnapshot: LogIndex = asLogIndex(0)
  /** A snapshot is being sent. There is one at a time. */
  sendingSnapshot = false
  /**
   * Heartbeats during which `neededSnapshot` is ignored. After a transfer, the peer's next replies
   * may still be from before its end.
   */
  snapshotGrace = 0
  /** highest commit index sent to the peer with a message that lets it commit up to there */
  commitSent: LogIndex = asLogIndex(0)
  #inFlight: InFlight[] = []
  #inFlightBytes = 0

  constructor(next: LogIndex) {
    this.next = next
  }

  static from({ inFlight, ...fields }: ProgressImage): Progress {
    const progress = Object.assign(new Progress(fields.next), fields)
    progress.#inFlight = [...inFlight]
    progress.#inFlightBytes = inFlight.reduce((sum, { bytes }) => sum + bytes, 0)
    return progress
  }

  image(): ProgressImage {
    return { ...this, inFlight: [...this.#inFlight] }
  }

  /** No AppendEntries with entries is waiting for its reply. */
  get idle(): boolean {
    return this.#inFlight.length === 0
  }

  /** Whether the leader has to wait for a reply before it sends more entries. */
  paused(window: SendWindow): boolean {
    if (this.loadingFrom !== null || this.state === 'snapshot') return true
    if (this.state === 'probe') return this.probeSent
    return this.#inFlight.length >= window.messagesMax || this.#inFlightBytes >= window.bytesMax
  }

  /** Entries up to `last` were sent. */
  recordSent(last: LogIndex, bytes: number): void {
    if (this.state === 'probe') {
      this.probeSent = true
      return
    }
    assert(last >= this.next, 'a leader streams every entry once')
    this.next = asLogIndex(last + 1)
    this.#inFlight.push({ last, bytes })
    this.#inFlightBytes += bytes
  }

  /**
   * The peer has acknowledged all entries up to `match`.
   * @param base index of the last entry that was compacted from the leader's log
   */
  recordMatch(match: LogIndex, base: LogIndex): void {
    if (match > this.match) this.match = match
    if (this.next <= this.match) this.next = asLogIndex(this.match + 1)
    if (this.state === 'probe') this.#becomeReplicate()
    if (this.state === 'snapshot' && this.match >= base) this.#becomeReplicate()
    let done = 0
    while (done < this.#inFlight.length && (this.#inFlight[done] as InFlight).last <= match) {
      this.#inFlightBytes -= (this.#inFlight[done] as InFlight).bytes
      done++
    }
    if (done > 0) this.#inFlight.splice(0, done)
  }

  /** Looks for the last shared entry again, beginning with `next`. */
  becomeProbe(next: LogIndex): void {
    this.state = 'probe'
    this.probeSent = false
    this.next = asLogIndex(Math.max(next, this.match + 1))
    this.#inFlight = []
    this.#inFlightBytes = 0
  }

  /** The next entry to send was compacted. */
  becomeSnapshot(): void {
    this.becomeProbe(this.next)
    this.state = 'snapshot'
  }

  #becomeReplicate(): void {
    this.state = 'replicate'
    this.probeSent = false
    this.next = asLogIndex(this.match + 1)
  }
}
