import type { Effect, Persist } from './inputs-and-effects.ts'
import type { RaftLog } from './log.ts'
import type { Message } from './messages.ts'
import type { Entry, HardState, LogIndex, NodeId, Term } from './types.ts'

interface Vote {
  readonly term: Term
  readonly vote: NodeId | null
}

/** A copy of an outbox between two steps, when no effects are waiting in it. */
export interface OutboxImage {
  readonly issued: Vote
  readonly durable: Vote
}

const same = (a: Vote, b: Vote): boolean => a.term === b.term && a.vote === b.vote

/**
 * Collects the effects of one step, and holds messages back until what they promise is on disk (A1):
 *
 * | message | sent once this is durable |
 * |---|---|
 * | AppendEntries, Heartbeat, TimeoutNow | sent at once: the leader's term was durable when it won |
 * | RequestVote and all replies | term and vote |
 * | AppendEntriesReply with `match` n | term, vote and all entries up to n |
 *
 * If a vote left before it was durable, this could happen: `a` votes for `b` in term 5, crashes,
 * forgets the vote and votes for `c` in term 5. Then `b` and `c` both lead term 5 and write
 * different entries with equal index and term.
 */
export class Outbox {
  #effects: Effect[] = []
  /** wait for term and vote */
  #afterVote: Message[] = []
  /** also wait for the entries up to `index` */
  #afterEntries: { message: Message; index: LogIndex }[] = []
  #appended: Entry[] = []
  #truncateFrom: LogIndex | null = null
  #storesCommit = false
  /** term and vote of the last `persist` issued */
  #issued: Vote
  /** term and vote of the last `persist` completed */
  #durable: Vote

  constructor(recovered: Vote) {
    this.#issued = recovered
    this.#durable = recovered
  }

  static from({ issued, durable }: OutboxImage): Outbox {
    const outbox = new Outbox(issued)
    outbox.#durable = durable
    return outbox
  }

  image(): OutboxImage {
    return { issued: this.#issued, durable: this.#durable }
  }

  get durableVote(): Vote {
    return this.#durable
  }

  add(effect: Effect): void {
    this.#effects.push(effect)
  }

  /** For AppendEntries and heartbeats of a leader. */
  sendNow(message: Message): void {
    this.#effects.push({ kind: 'send', message })
  }

  /** For an AppendEntries that only carries the commit index: no client waits for it. */
  sendLowPriority(message: Message): void {
    this.#effects.push({ kind: 'send', message, lowPriority: true })
  }

  /** For all messages that depend on this node's term or vote. */
  sendOnceVoteDurable(message: Message): void {
    this.#afterVote.push(message)
  }

  /** For the acknowledgement of all entries up to `index`. */
  sendOnceLogDurable(message: Message, index: LogIndex): void {
    this.#afterEntries.push({ message, index })
  }

  /** Adds a change of the log to the step's `persist`. Only the first change of a step may truncate. */
  recordWrite(truncateFrom: LogIndex | null, entries: readonly Entry[]): void {
    this.#truncateFrom ??= truncateFrom
    this.#appended.push(...entries)
  }

  /**
   * Makes the step's `persist` write the commit index, which otherwise waits for the next entries. A node that forgot
   * that a member's removal is committed would count that member after a restart, until a leader tells it (A5).
   */
  storeCommit(): void {
    this.#storesCommit = true
  }

  /** A `persist` has completed: its term and vote are durable. */
  persisted(vote: Vote): void {
    this.#durable = vote
  }

  /** Ends a step. Returns its effects, with at most one `persist`. */
  drain(hardState: HardState, log: RaftLog): Effect[] {
    const persist = this.#persist(hardState, log)
    if (persist !== null) this.#effects.push(persist)
    const effects = this.#effects
    this.#effects = []
    return effects
  }

  #persist(hardState: HardState, log: RaftLog): Persist | null {
    const changesLog = this.#appended.length > 0 || this.#truncateFrom !== null
    const sync = changesLog || this.#storesCommit || !same(this.#issued, hardState)
    this.#storesCommit = false
    const whenDurable = this.#hold(same(this.#durable, hardState), log)
    if (!sync && whenDurable.length === 0) return null
    const persist: Persist = {
      kind: 'persist',
      sync,
      hardState,
      truncateFrom: this.#truncateFrom,
      entries: this.#appended,
      receipt: { term: hardState.term, vote: hardState.vote, last: log.last },
      whenDurable,
    }
    this.#issued = hardState
    this.#appended = []
    this.#truncateFrom = null
    return persist
  }

  /** Sends the messages whose conditions are met, and returns the others. */
  #hold(voteDurable: boolean, log: RaftLog): Message[] {
    const held: Message[] = []
    for (const message of this.#afterVote) {
      if (voteDurable) this.sendNow(message)
      else held.push(message)
    }
    for (const { message, index } of this.#afterEntries) {
      if (voteDurable && index <= log.durable) this.sendNow(message)
      else held.push(message)
    }
    this.#afterVote = []
    this.#afterEntries = []
    return held
  }
}
