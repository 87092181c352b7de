/**
 * Linearizable reads without a log entry (ReadIndex, thesis §6.4). A node may answer such a read once
 * its state machine has applied the read index: the leader's commit index at a moment after the read
 * arrived, at which the leader was still the leader.
 *
 *     client → follower: read
 *              follower → leader: read-index          (onRead, askLeader)
 *                         leader → all: heartbeat     (onReadIndex, beginRound)
 *                         all → leader: reply         (confirmRound: a quorum follows this leader)
 *              leader → follower: read-index-reply    (finishRound)
 *              follower: effect read-ready            (onReadIndexReply)
 *
 * One round is under way at a time. Reads that arrive meanwhile share the next one. A follower that is a
 * quorum together with the leader, as in a cluster of three, needs no round: its request was sent after
 * the read had arrived, and shows that it still followed this leader then.
 *
 * What must not happen is a stale read: `a` leads, is cut off, `b` is elected and commits a write. If
 * `a` answered a read without asking a quorum, its client would miss that write.
 */
import { isQuorum } from './configuration.ts'
import { requireSameHistory } from './conflict.ts'
import type { HeartbeatReply, ReadIndexReply, ReadIndexRequest } from './messages.ts'
import { broadcastHeartbeat, sendHeartbeat } from './replication.ts'
import type { Core, PendingRead, ReadRound } from './state.ts'
import type { LogIndex, NodeId, RequestId } from './types.ts'

/** The leader counts as busy if a round has at least this many reads. */
const BUSY_READS = 2

/** The round id of a request whose sender must not count for the quorum: see wiped.ts. */
export const ROUND_WITHOUT_SENDER = 0

/** Reads of this node's clients. */
export function onRead(core: Core, ids: readonly RequestId[]): void {
  const { options, state, outbox } = core
  if (state.leader === null || state.needsSnapshot || state.quarantined) {
    const otherLeads = state.leader !== null && state.leader !== options.id
    outbox.add({ kind: 'reject', ids, reason: otherLeads ? 'not-leader' : 'no-leader' })
    return
  }
  const capacity = freeCapacity(core)
  const rejected = ids.slice(capacity)
  if (rejected.length > 0) outbox.add({ kind: 'reject', ids: rejected, reason: 'overloaded' })
  for (const id of ids.slice(0, capacity)) state.reads.waiting.push({ kind: 'own', id })
}

/** A follower asks for a read index. Without a reply, it asks again under a new round id. */
export function onReadIndex(core: Core, { from, roundId }: ReadIndexRequest): void {
  const { options, state, log } = core
  if (state.role.kind !== 'leader') return
  const knowsLatestCommit = log.termAt(state.commit) === state.term
  const follower = roundId === ROUND_WITHOUT_SENDER ? null : from
  const isQuorumOfTwo = isQuorum(state.configuration, id => id === follower || id === options.id)
  if (knowsLatestCommit && isQuorumOfTwo) {
    sendReadIndex(core, { from, roundId }, state.commit)
  } else if (freeCapacity(core) > 0) state.reads.waiting.push({ kind: 'peer', from, roundId })
}

/**
 * This node is quarantined: it rejects the reads of its own clients. Followers still get their read
 * index, which depends on the log alone.
 */
export function rejectOwnReads(core: Core): void {
  const { reads } = core.state
  const ids = ownIds([...(reads.round?.reads ?? []), ...reads.waiting])
  const ofPeers = (pending: readonly PendingRead[]) => pending.filter(({ kind }) => kind === 'peer')
  if (reads.round !== null) reads.round = { ...reads.round, reads: ofPeers(reads.round.reads) }
  reads.waiting = ofPeers(reads.waiting)
  if (ids.length > 0) onRead(core, ids)
}

function freeCapacity({ options, state }: Core): number {
  const { waiting, round } = state.reads
  return Math.max(0, options.readsMax - waiting.length - (round?.reads.length ?? 0))
}

export function onReadIndexReply(core: Core, message: ReadIndexReply): void {
  const { roundId, index, term } = message
  const { round } = core.state.reads
  if (round?.id === roundId && core.state.role.kind === 'follower') {
    // A read index is an entry of the leader's own term.
    requireSameHistory(core, message, { index, term })
    finishRound(core, round, index)
  }
}

/** The reply to a heartbeat of the round: its sender still follows this leader. */
export function confirmRound(core: Core, { from, roundId }: HeartbeatReply): void {
  const { round } = core.state.reads
  if (round === null || round.index === null || round.id !== roundId) return
  round.confirmed.add(from)
  completeRoundIfConfirmed(core)
}

/** Called after each confirmation, and when the configuration changes: it may need fewer confirmations. */
export function completeRoundIfConfirmed(core: Core): void {
  const { round } = core.state.reads
  if (round === null || round.index === null || !isConfirmed(core, round)) return
  core.state.reads.fastest = [...round.confirmed]
  finishRound(core, round, round.index)
}

function isConfirmed({ state }: Core, { confirmed }: ReadRound): boolean {
  return isQuorum(state.configuration, id => confirmed.has(id))
}

/** Called at the end of every step: begins the next round, or starts over if the leader has changed. */
export function advanceReads(core: Core): void {
  const { state } = core
  const { reads } = state
  if (reads.leader !== state.leader || reads.term !== state.term) restartReads(core)
  if (reads.round !== null || reads.waiting.length === 0) return
  if (state.role.kind === 'leader') beginRound(core)
  else if (state.leader !== null) askLeader(core)
}

/**
 * Called with every tick: a follower without a reply asks again. The new attempt ignores replies to
 * the old one, so it waits for an election timeout first: sooner, slow replies would all be ignored.
 */
export function retryReads({ options, state }: Core): void {
  const { reads } = state
  if (reads.round === null || state.role.kind === 'leader') return
  reads.round.ticks++
  if (reads.round.ticks < options.electionTicks) return
  reads.waiting.unshift(...reads.round.reads)
  reads.round = null
}

function beginRound(core: Core): void {
  const { options, state, log } = core
  // Before it has committed an entry of its own term, a leader may not know the latest commit (§8).
  if (log.termAt(state.commit) !== state.term) return
  const round = openRound(core, state.commit)
  round.confirmed.add(options.id)
  if (isConfirmed(core, round)) finishRound(core, round, state.commit)
  else if (!askFastest(core, round)) broadcastHeartbeat(core)
}

/**
 * Under a load of reads, a round asks only the quorum that has confirmed the round before. If one of these peers fails, the next
 * regular heartbeat completes the round. One tick before each regular heartbeat, a round asks all peers to find the fastest again.
 * @returns false if all peers have to be asked
 */
function askFastest(core: Core, round: ReadRound): boolean {
  const { options, state } = core
  if (state.role.kind !== 'leader' || round.reads.length < BUSY_READS) return false
  if (state.heartbeatElapsed >= options.heartbeatTicks - 1) return false
  const { progress } = state.role
  const isAsked = (id: NodeId) =>
    state.reads.fastest.includes(id) && progress.get(id)?.reachable === true
  if (!isQuorum(state.configuration, id => id === options.id || isAsked(id))) return false
  for (const [id, peer] of progress) if (isAsked(id)) sendHeartbeat(core, id, peer)
  return true
}

function askLeader(core: Core): void {
  const { options, state, outbox } = core
  const { id } = openRound(core, null)
  if (state.leader === null) return
  outbox.sendOnceVoteDurable({
    kind: 'read-index',
    from: options.id,
    to: state.leader,
    term: state.term,
    roundId: id,
  })
}

function openRound({ state }: Core, index: LogIndex | null): ReadRound {
  const { reads } = state
  reads.lastRoundId++
  const round: ReadRound = {
    id: reads.lastRoundId,
    index,
    reads: reads.waiting,
    confirmed: new Set(),
    ticks: 0,
  }
  reads.waiting = []
  reads.round = round
  return round
}

function finishRound(core: Core, round: ReadRound, index: LogIndex): void {
  const { state, outbox } = core
  state.reads.round = null
  const ids = ownIds(round.reads)
  if (ids.length > 0) outbox.add({ kind: 'read-ready', ids, index })
  for (const read of round.reads) {
    if (read.kind === 'own') continue
    sendReadIndex(core, read, index)
  }
}

function sendReadIndex(
  { options, state, outbox }: Core,
  { from: to, roundId }: Pick<ReadIndexRequest, 'from' | 'roundId'>,
  index: LogIndex,
): void {
  const { term } = state
  outbox.sendOnceVoteDurable({
    kind: 'read-index-reply',
    from: options.id,
    to,
    term,
    roundId,
    index,
  })
}

/**
 * The leader or the term has changed. Reads of this node's clients ask the new leader, or are rejected
 * if there is none. Those of followers are dropped: the followers ask again by themselves.
 */
function restartReads({ state, outbox }: Core): void {
  const { reads } = state
  const ids = ownIds([...(reads.round?.reads ?? []), ...reads.waiting])
  reads.round = null
  reads.fastest = []
  reads.term = state.term
  reads.leader = state.leader
  reads.waiting = state.leader === null ? [] : ids.map(id => ({ kind: 'own', id }))
  if (state.leader === null && ids.length > 0) {
    outbox.add({ kind: 'reject', ids, reason: 'no-leader' })
  }
}

function ownIds(reads: readonly PendingRead[]): RequestId[] {
  return reads.filter(read => read.kind === 'own').map(({ id }) => id)
}
