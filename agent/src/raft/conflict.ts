/**
 * Every leader has all committed entries (§5.4.3). If one contradicts them, a disk was lost or copied unnoticed, and the
 * cluster has two histories. Only an operator can choose between them (B20).
 */
import { AssertionError } from '../lib/pure/assert.ts'
import type { Message } from './messages.ts'
import { commitPosition } from './replication.ts'
import type { Core } from './state.ts'
import type { LogIndex, LogPosition, NodeId, Term } from './types.ts'

/** The log of `leader` differs from this node's committed entries, at `index` or before it. */
export class ConflictingLeader extends AssertionError {
  readonly leader: NodeId
  readonly term: Term
  readonly index: LogIndex

  constructor({ from, term }: Message, index: LogIndex) {
    super('no leader contradicts committed entries')
    this.leader = from
    this.term = term
    this.index = index
  }
}

/** Whether one log can hold both entries: terms never decrease along a log. */
export function fitInOneLog(a: LogPosition, b: LogPosition): boolean {
  if (a.index === b.index) return a.term === b.term
  return a.index < b.index ? a.term <= b.term : a.term >= b.term
}

/**
 * Stops the node before it overwrites or serves anything.
 * @param position an entry of the leader that has sent `message`
 * @throws ConflictingLeader
 */
export function requireSameHistory(core: Core, message: Message, position: LogPosition): void {
  if (!fitsCommitted(core, position)) throw new ConflictingLeader(message, position.index)
}

function fitsCommitted(core: Core, position: LogPosition): boolean {
  const { state, log } = core
  if (position.index > state.commit)
    return position.term === state.term || fitInOneLog(position, commitPosition(core))
  if (position.index < log.base.index) return fitInOneLog(position, log.base)
  return log.termAt(position.index) === position.term
}
