/** What a follower does with the messages of its leader. For snapshots see snapshot.ts. */
import { assert } from '../lib/pure/assert.ts'
import { requireSameHistory } from './conflict.ts'
import type { AppendEntries, Heartbeat, InstallSnapshot, Message } from './messages.ts'
import { isKnownToMatch, provesOldCopy, withdrawOldCopy } from './old-copy.ts'
import { advanceCommit } from './replication.ts'
import { becomeFollower, type Core } from './state.ts'
import { asLogIndex, type LogIndex, ZERO_POSITION } from './types.ts'

/** The receiver's side of AppendEntries (§5.3), for messages of the current term. */
export function onAppendEntries(core: Core, message: AppendEntries): void {
  becomeFollower(core, message.term, message.from)
  const { state, log } = core
  assertCommittedUnchanged(core, message)
  // Delayed or duplicated. Committed entries never change, so they are acknowledged again (A8).
  if (message.prev.index < state.commit) {
    acceptUpTo(core, message, state.commit)
    return
  }
  // A snapshot is about to replace the log. The leader sends the entries again afterwards.
  if (state.install !== null) return
  if (log.termAt(message.prev.index) !== message.prev.term) {
    refuse(core, message)
    return
  }
  appendNewEntries(core, message)
  const proved = asLogIndex(message.prev.index + message.entries.length)
  // This message shows that the logs are equal up to `proved`. Entries after it may come from an old
  // leader, so the leader's commit index does not cover them (A6; Figure 2, AppendEntries step 5).
  const commit = asLogIndex(Math.min(message.commit, proved))
  const announcesCommit = message.entries.length === 0 && commit > state.commit
  advanceCommit(core, commit)
  // No reply is needed: the leader only announces a new commit index, and these entries were
  // acknowledged before. Should that reply be lost, the leader asks again after the next heartbeat, by
  // a message that announces no new commit index.
  if (announcesCommit && state.acceptedUpTo === proved) return
  acceptUpTo(core, message, proved)
}

/** The leader is alive, and knows that this node has all entries up to `message.commit`. */
export function onHeartbeat(core: Core, message: Heartbeat): void {
  becomeFollower(core, message.term, message.from)
  if (provesOldCopy(core, message)) {
    withdrawOldCopy(core, message)
    return
  }
  if (isKnownToMatch(core, message)) advanceCommit(core, message.commit)
  core.outbox.sendOnceVoteDurable({
    kind: 'heartbeat-reply',
    from: core.options.id,
    to: message.from,
    term: core.state.term,
    roundId: message.roundId,
    neededSnapshot: neededSnapshot(core),
  })
}

/** The sender leads an older term. It steps down when it sees the term of this reply. */
export function answerStaleLeader(core: Core, message: Message): void {
  const { options, state } = core
  core.outbox.sendOnceVoteDurable({
    kind: 'heartbeat-reply',
    from: options.id,
    to: message.from,
    term: state.term,
    roundId: 0,
    neededSnapshot: neededSnapshot(core),
  })
}

/** The index that a snapshot has to include; 0 if none is needed, or one is being installed already. */
function neededSnapshot({ state, log }: Core): LogIndex {
  return state.needsSnapshot && state.install === null ? log.base.index : ZERO_POSITION.index
}

function assertCommittedUnchanged(core: Core, message: AppendEntries): void {
  requireSameHistory(core, message, message.prev)
  for (const entry of message.entries) requireSameHistory(core, message, entry)
}

/**
 * Skips entries that the log has already, removes conflicting ones with all that follow, and appends
 * the rest (Figure 2, AppendEntries steps 3 and 4).
 */
function appendNewEntries({ state, log, outbox }: Core, { entries, term }: AppendEntries): void {
  const at = entries.findIndex(entry => log.termAt(entry.index) !== entry.term)
  const first = entries[at]
  if (first === undefined) return
  const fresh = entries.slice(at)
  assert((fresh.at(-1)?.term ?? term) <= term, 'no entry from a future term')
  assert(first.index > state.commit, 'a committed entry is never replaced')
  const conflict = first.index <= log.last.index ? first.index : null
  if (conflict !== null) log.truncateFrom(conflict)
  log.append(fresh)
  outbox.recordWrite(conflict, fresh)
}

/** Acknowledges all entries up to `match`, once they are durable. */
export function acceptUpTo(
  { options, state, outbox }: Core,
  message: AppendEntries | InstallSnapshot,
  match: LogIndex,
): void {
  if (match > state.acceptedUpTo) state.acceptedUpTo = match
  outbox.sendOnceLogDurable(
    {
      kind: 'append-entries-reply',
      from: options.id,
      to: message.from,
      term: state.term,
      match,
    },
    match,
  )
}

/** The hint lets the leader skip all entries of a term at once. */
function refuse({ options, state, log, outbox }: Core, message: AppendEntries): void {
  outbox.sendOnceVoteDurable({
    kind: 'append-entries-refusal',
    from: options.id,
    to: message.from,
    term: state.term,
    prevIndex: message.prev.index,
    hint: log.lastAtMost(message.prev),
  })
}
