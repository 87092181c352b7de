/**
 * Finds out that this node runs on an old copy of its data directory, as after its virtual machine was put back to a
 * snapshot (B18). Such a node has forgotten entries that it has acknowledged, and perhaps votes, so it takes no further part.
 *
 * The proof is in a heartbeat of the current term. Its commit index is at most what this node has acknowledged to that
 * leader in that term, and an acknowledgement leaves only when the term and the entries are durable (A1). Only a leader of
 * a later term could remove them again. So no delay, repetition, crash or power loss makes the index too high.
 */
import type { Heartbeat } from './messages.ts'
import { becomeFollower, type Core } from './state.ts'

/** Whether the leader counts on an acknowledgement that did not come from this log. */
export function provesOldCopy({ state, log }: Core, { commit }: Heartbeat): boolean {
  if (commit <= state.commit) return false
  if (commit > log.last.index) return true
  // The log is long enough, but may end with entries that the leader has replaced since the copy was made.
  return state.term > state.termAtStart && commit > state.acceptedUpTo
}

/**
 * Whether the log is known to equal the leader's up to the heartbeat's commit index. After a restart it may not be, until the
 * next AppendEntries: the node no longer knows what it has acknowledged.
 */
export function isKnownToMatch({ state, log }: Core, { commit }: Heartbeat): boolean {
  return commit <= state.acceptedUpTo || log.last.term === state.term
}

/** From now on the core ignores all messages, and does not campaign. */
export function withdrawOldCopy(core: Core, { from, term, commit }: Heartbeat): void {
  core.state.isOldCopy = true
  becomeFollower(core, term, null)
  core.outbox.add({ kind: 'old-copy', leader: from, term, acknowledged: commit })
}
