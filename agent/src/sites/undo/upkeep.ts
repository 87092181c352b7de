/**
 * The two background jobs of the change history. With `trimHistory`, the leader drops changes that
 * are too old or exceed the size limit. With `ChangeLogger`, each agent writes a line for each
 * change into its own log.
 *
 * The history has two lists of changes, called lanes, with separate limits: `people`, and
 * `programs` for automatic changes. Each change has one record in `ENTRIES`. The objects that it
 * has touched, such as sites, are stored in further records, its *parts*. The record `HEAD` has
 * each lane's size, and the range of its positions, from `first` to just before `next`.
 */

import type { Logger } from '../../lib/pure/logger.ts'
import {
  ENTRIES,
  type Entry,
  HEAD,
  LANES,
  type Lane,
  type LaneName,
  PARTS,
  readHead,
  UNCOMMITTED_PARTS,
} from '../../platform/history/storage.ts'
import { commit, type RecordNode, type RecordReader } from '../../platform/records.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { authorText, titleOf } from '../../types/change-words.ts'
import { reasonOf } from './fold.ts'
import { History } from './reader.ts'

type Limit = { readonly bytes: number; readonly days: number }
export type RetentionLimits = Readonly<Record<LaneName, Limit>>

export const RETENTION_LIMITS: RetentionLimits = {
  people: { bytes: 64 * 2 ** 20, days: 90 },
  programs: { bytes: 16 * 2 ** 20, days: 7 },
}

/**
 * The maximum number of deletions in one Raft log entry. A node applies an entry without a pause,
 * so a larger entry would delay other requests.
 */
const OPERATIONS_MAX = 250
/**
 * A large change stores its parts before it commits. If the change has not committed after this
 * time, its write has failed, and its parts are deleted.
 */
const ABANDONED_MS = 3_600_000

type Node = Pick<RecordNode, 'query' | 'propose'>

/**
 * Drops the oldest changes, and the parts of writes that have failed. Call this only on the leader.
 * @throws WriteFailed
 */
export async function trimHistory(
  node: Node,
  nowMs: number,
  bounds = RETENTION_LIMITS,
): Promise<void> {
  for (const name of LANES) {
    for (;;) {
      const { head, index } = await readHead(node)
      const { lane, operations } = await planDeletions(
        new History(node, head),
        name,
        nowMs,
        bounds[name],
      )
      if (operations.length === 0) break
      operations.push(HEAD.set('', { ...head, [name]: lane }, { ifIndex: index }))
      await commit(node, operations)
    }
  }

  // `UNCOMMITTED_PARTS` has a record for each write that has stored parts but has not committed yet.
  for (const record of await UNCOMMITTED_PARTS.all(node)) {
    const { timeMs, count } = record.json()
    if (timeMs + ABANDONED_MS > nowMs) continue
    const parts = partDeletions({ id: record.id, count })
    // `check` makes the transaction fail if the record has changed meanwhile.
    const unlisting = [UNCOMMITTED_PARTS.check(record), UNCOMMITTED_PARTS.delete(record.id)]
    await commit(node, [...unlisting, ...parts])
  }
}

/**
 * Plans the deletion of a lane's oldest changes. The size limit never drops the newest change,
 * because somebody may want to undo that change.
 */
async function planDeletions(history: History, name: LaneName, nowMs: number, limit: Limit) {
  const { bytes, days } = limit
  const operations: Operation[] = []
  let lane: Lane = history.head[name]
  while (operations.length < OPERATIONS_MAX) {
    const entry = await history.at(name, lane.first)
    if (entry === null) break
    const { number, time } = entry.change
    const isOld = Date.parse(time) + days * 86_400_000 < nowMs
    if (!isOld && (lane.bytes <= bytes || lane.first === lane.next - 1)) break
    operations.push(ENTRIES.delete(`${name}/${lane.first}`), ...partDeletions(entry.parts))
    // `forgotten` is the newest change that the lane has dropped.
    const forgotten = { number, time }
    lane = { ...lane, first: lane.first + 1, bytes: lane.bytes - entry.bytes, forgotten }
  }
  return { lane, operations }
}

function partDeletions({ id, count }: Entry['parts']): Operation[] {
  return Array.from({ length: count }, (_, number) => PARTS.delete(`${id}/${number}`))
}

export class ChangeLogger {
  readonly #node: RecordReader
  readonly #logger: Logger
  /**
   * The agent's start time. An agent that starts may apply old Raft log entries again. Changes from
   * before this time are skipped, so that they are not logged twice.
   */
  readonly #start: string
  /** The number of the last change that was logged. */
  #lastLogged = 0

  constructor(node: RecordReader, logger: Logger, startMs: number) {
    this.#node = node
    this.#logger = logger
    this.#start = new Date(startMs - 1).toISOString()
  }

  /** Logs the new changes. Calls must not overlap. */
  async writeNew(): Promise<void> {
    const history = await History.of(this.#node)
    if (history.head.last <= this.#lastLogged) return
    for await (const { change } of history.after(LANES, this.#lastLogged || this.#start)) {
      // `claimed` is the unverified name that the client has given, and `via` is its command.
      const { number, author, claimed, via, automatic } = change

      this.#logger.info(
        { change: number, author, claimed, via, automatic },
        `change ${number} by ${authorText(author)}: ${titleOf(change)}${reasonOf(change)}`,
      )
      this.#lastLogged = number
    }
  }
}
