/**
 * Keeps a stale query from deciding a write (rule G6). No I/O. A query is *stale* if a write that was acknowledged before the query
 * began has outdated its result. Example: a follower that lags finds a coupon unused, and the route redeems it again.
 *
 * A query is *confirmed* if it ran after a read barrier, or if one of these shows later that it has missed no such write:
 *
 * - A later read barrier has found no batch that the query has not seen.
 * - This process has stored the next batch itself. The head's compare-and-set proves that there was no other.
 *
 * Any other query must be *current* for the batch of a command: it has seen all earlier batches, except those that this process has
 * stored since. If it is not, the leader runs it again, and the command runs only if the result is the same. So a leader that keeps
 * its leadership never runs a query twice, however busy its rows are.
 */
import { hash } from 'node:crypto'
import { MOVED, type NoValue, STALE } from '../shared/request-errors.ts'
import type { RequestState } from '../shared/request-state.ts'
import type { NotRun } from './runner.ts'

/** Beyond these limits, only the batches that the queries have seen are remembered. Such queries cannot run again. */
const QUERIES = { MAX: 256, BYTES_MAX: 256 * 1024 }
/** A longer result is kept only as a digest. */
const RESULT_BYTES_MAX = 4096

/** The newest run of batches that this process has stored, with no batch of another process between them. */
export class OwnBatches {
  /** The batch before the first of the run. */
  #from = -1
  #to = -1

  /** @param after the batch before the one that is stored */
  noteStored(after: number): void {
    if (after !== this.#to) this.#from = after
    this.#to = after + 1
  }

  /** Whether this process has stored all batches after `first`, up to `last`. */
  spans(first: number, last: number): boolean {
    return first === last || (first >= this.#from && last <= this.#to)
  }
}

/** The last batch that the agent had after a read barrier. It is null until then, and if no leader has answered. */
export interface Barrier {
  readonly sequence: number | null
}

/** A query that has run. */
export interface Seen {
  readonly bytes: Uint8Array
  /** The query's result, or the digest of that result. */
  readonly result: Uint8Array | string
  /** The last batch that the query has seen, or with which it has had the same result again. */
  sequence: number
  /** The query began before the request's first command. */
  readonly isEarly: boolean
  /** A barrier that began after the query. */
  readonly barrier: Barrier | null
}

/** Runs a query on the newest data. */
export type RunAgain = (bytes: Uint8Array) => Promise<Pick<Seen, 'result' | 'sequence'> | NotRun>

/** Stands for the result of a query, or for its error. */
export function digestOf(result: Uint8Array | string): string {
  return hash('sha256', result, 'base64')
}

/** Returns what `Seen.result` keeps of a result. @param result a text describes an error */
export function keptResultOf(result: Uint8Array | string): Seen['result'] {
  return typeof result === 'string' || result.length > RESULT_BYTES_MAX ? digestOf(result) : result
}

export function digestOfSeen({ result }: Pick<Seen, 'result'>): string {
  return typeof result === 'string' ? result : digestOf(result)
}

/**
 * Ends a run of a request that has a stale query, and returns what its command gets. If other commands are still under way and then
 * have no effect, the request begins again after them.
 */
export function endStaleRun(state: RequestState<NoValue>, handBack: () => boolean): NoValue {
  if (handBack()) return MOVED
  const stale = { ...STALE, handBack }
  state.close(stale)
  return stale
}

/** The queries of one request that are not known to be confirmed. */
export class UnconfirmedQueries {
  readonly #own: OwnBatches
  readonly #hasRespondedFirst: () => boolean
  #kept: Seen[] = []
  #bytes = 0
  /** The queries beyond the limits: the batch that the first has seen, and the last query. */
  #excess: { readonly first: number; readonly last: Seen } | null = null
  /** Commands that are called together share one check, and so keep their order. */
  #check: Promise<boolean | NotRun> | null = null

  /**
   * @param hasRespondedFirst the response has begun before a command has written. The request cannot move then, so its
   * commands run without a check of the queries before the first
   */
  constructor(own: OwnBatches, hasRespondedFirst: () => boolean) {
    this.#own = own
    this.#hasRespondedFirst = hasRespondedFirst
  }

  get areEmpty(): boolean {
    return this.#kept.length === 0 && this.#excess === null && this.#check === null
  }

  add(query: Seen): void {
    if (!this.#hasRoomFor(query)) this.dropConfirmed()
    if (this.#hasRoomFor(query)) {
      this.#kept.push(query)
      this.#bytes += query.bytes.length
    } else this.#excess = { first: this.#excess?.first ?? query.sequence, last: query }
  }

  /** Whether a command of the request may run in the batch after this one. */
  areCurrent(head: number): boolean {
    return this.due(head)?.length === 0
  }

  /**
   * The queries that must run again before a command.
   * @param head the last batch, or null if the leader is another node
   * @returns null if some of them were not kept
   */
  due(head: number | null): readonly Seen[] | null {
    if (this.#kept.length === 0 && this.#excess === null) return []
    if (this.#hasRespondedFirst()) this.#drop(({ isEarly }) => isEarly)
    this.dropConfirmed()
    const isCurrent = (sequence: number): boolean =>
      head !== null && this.#own.spans(sequence, head)
    if (this.#excess !== null && !isCurrent(this.#excess.first)) return null
    return this.#kept.filter(({ sequence }) => !isCurrent(sequence))
  }

  /**
   * The leader calls this to run the queries again that are not current.
   * @returns whether all have the same results, or why one has not run. Null if none has to run
   */
  check(head: number, run: RunAgain): Promise<boolean | NotRun> | null {
    const due = this.due(head)
    if (due === null) return Promise.resolve(false)
    if (due.length === 0) return this.#check
    const isSame = async (query: Seen): Promise<boolean | NotRun> => {
      const again = await run(query.bytes)
      if (typeof again === 'string') return again
      // The agent may show a batch as its head before this process has learned that it is its own.
      if (this.#own.spans(query.sequence, again.sequence)) return true
      if (digestOfSeen(again) !== digestOfSeen(query))
        return query.isEarly && this.#hasRespondedFirst()
      query.sequence = again.sequence
      return true
    }
    this.#check ??= Promise.all(due.map(isSame)).then(outcomes => {
      this.#check = null
      return outcomes.find(outcome => outcome !== true) ?? true
    })
    return this.#check
  }

  /** Forgets these queries, because the leader has run them again and has then stored a batch. */
  confirm(queries: readonly Seen[]): void {
    const confirmed = new Set(queries)
    this.#drop(query => confirmed.has(query))
  }

  /** Whether one of these queries, which were due, has been confirmed since. */
  hasConfirmedAny(queries: readonly Seen[]): boolean {
    this.dropConfirmed()
    return queries.some(query => !this.#kept.includes(query))
  }

  /** Call it after each stored batch of the request, because `OwnBatches` forgets its run when another process stores one. */
  dropConfirmed(): void {
    if (this.#kept.length === 0 && this.#excess === null) return
    this.#drop(({ sequence, barrier }, first = sequence) => {
      if (this.#own.spans(first, sequence + 1)) return true
      const found = barrier?.sequence ?? null
      return found !== null && found <= sequence && this.#own.spans(first, sequence)
    })
  }

  /** @param isDone gets `first` for the queries beyond the limits */
  #drop(isDone: (query: Seen, first?: number) => boolean): void {
    this.#kept = this.#kept.filter(query => !isDone(query))
    this.#bytes = this.#kept.reduce((sum, { bytes }) => sum + bytes.length, 0)
    if (this.#excess !== null && isDone(this.#excess.last, this.#excess.first)) this.#excess = null
  }

  #hasRoomFor({ bytes }: Seen): boolean {
    return this.#kept.length < QUERIES.MAX && this.#bytes + bytes.length <= QUERIES.BYTES_MAX
  }
}
