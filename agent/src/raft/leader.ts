/**
 * What a leader does with proposals, with the replies of its peers and with a transfer of its
 * leadership. replication.ts sends the entries.
 */
import { assert } from '../lib/pure/assert.ts'
import { ENTRY_OVERHEAD_BYTES } from './codec.ts'
import { type Configuration, isQuorum, votersOf } from './configuration.ts'
import type { Proposal } from './inputs-and-effects.ts'
import { entryBytes } from './log.ts'
import type { AppendEntriesRefusal, AppendEntriesReply, HeartbeatReply } from './messages.ts'
import { Progress } from './progress.ts'
import { confirmRound, rejectOwnReads } from './reads.ts'
import {
  advanceCommitByQuorum,
  replicate,
  replicateToAll,
  sendAppend,
  sendNeededSnapshot,
} from './replication.ts'
import { becomeFollower, type Core, type Leader } from './state.ts'
import { asLogIndex, type Entry, type NodeId, type RequestId } from './types.ts'

const EMPTY = new Uint8Array(0)
/** The payload of a `check` that also compares the state of an attached engine. Needs feature level 7. */
const WITH_STATE = Uint8Array.of(1)
/** The longest transfer, in election timeouts. By default that is 7.2 s, enough for three writes of 2 s on the target. */
export const TRANSFER_TIMEOUTS_MAX = 12

/**
 * This node has won the election of the current term (§5.2). It appends a no-op, because entries of
 * earlier terms can only be committed together with one of its own (§5.4.2, §8).
 */
export function becomeLeader(core: Core): void {
  const { options, state, log } = core
  assert(state.vote === options.id, 'a leader voted for itself')
  assert(
    !state.needsSnapshot && !state.quarantined,
    'a leader has a complete and correct state machine',
  )
  state.role = {
    kind: 'leader',
    progress: new Map(),
    uncommitted: [],
    uncommittedBytes: 0,
    pendingConfIndex: log.last.index,
    transfer: null,
  }
  trackMembers(core, state.role)
  state.leader = options.id
  state.electionElapsed = 0
  state.heartbeatElapsed = 0
  appendAsLeader(core, [{ kind: 'no-op', payload: EMPTY }])
  replicateToAll(core, state.role)
}

/** Appends as many proposals as the limits allow, and rejects the others. */
export function onPropose(core: Core, proposals: readonly Proposal[]): void {
  proposeWithinLimits(core, 'command', proposals)
}

/** Appends a `check` entry, within the same limits. */
export function onProposeCheck(core: Core, id: RequestId, withState = false): void {
  proposeWithinLimits(core, 'check', [{ id, payload: withState ? WITH_STATE : EMPTY }])
}

function proposeWithinLimits(
  core: Core,
  kind: Entry['kind'],
  proposals: readonly Proposal[],
): void {
  const { state, log, outbox } = core
  const ids = proposals.map(proposal => proposal.id)
  const leader = writableLeader(core)
  if (typeof leader === 'string') {
    outbox.add({ kind: 'reject', ids, reason: leader })
    return
  }
  const accepted = countWithinLimits(core, leader, proposals)
  const rejected: RequestId[] = ids.slice(accepted)
  if (rejected.length > 0) outbox.add({ kind: 'reject', ids: rejected, reason: 'overloaded' })
  if (accepted === 0) return
  const first = { index: asLogIndex(log.last.index + 1), term: state.term }
  outbox.add({ kind: 'accepted', first, ids: ids.slice(0, accepted) })
  appendAsLeader(
    core,
    proposals.slice(0, accepted).map(({ payload }) => ({ kind, payload })),
  )
  replicateToAll(core, leader)
}

/**
 * This node's leader state if it can append entries now, or the reason why not. During a transfer, or
 * without connections to a quorum, an entry could not commit: rejecting it at once is better than
 * leaving the client in doubt until its timeout.
 */
export function writableLeader(core: Core): Leader | 'not-leader' | 'no-leader' {
  const { role, leader, configuration } = core.state
  if (role.kind !== 'leader') return leader === null ? 'no-leader' : 'not-leader'
  const canCommit = isQuorumReachable(core.options.id, role, configuration)
  return role.transfer === null && canCommit ? role : 'no-leader'
}

export function onAppendEntriesReply(core: Core, message: AppendEntriesReply): void {
  const found = recordContact(core, message.from)
  if (found === null) return
  const { leader, peer } = found
  assert(
    message.match <= core.log.last.index,
    'a follower acknowledges only entries that its leader has',
  )
  peer.recordMatch(message.match, core.log.base.index)
  advanceCommitByQuorum(core)
  replicate(core, leader, message.from)
  sendTimeoutNowIfCaughtUp(core, message.from)
}

export function onAppendEntriesRefusal(core: Core, message: AppendEntriesRefusal): void {
  const found = recordContact(core, message.from)
  if (found === null) return
  const { leader, peer } = found
  // An old refusal: later replies have shown that the peer has this entry, or changed `next`.
  if (message.prevIndex <= peer.match || peer.state === 'snapshot') return
  if (peer.state === 'probe' && message.prevIndex !== peer.next - 1) return
  // Goes back to the last entry that both logs may share: at most one probe per term (§5.3).
  const candidate = core.log.lastAtMost(message.hint)
  const next = Math.min(message.prevIndex, candidate.index + 1)
  peer.becomeProbe(asLogIndex(Math.max(next, 1)))
  replicate(core, leader, message.from)
}

/** A peer that answers heartbeats but lacks entries may have missed a message, so the leader sends again. */
export function onHeartbeatReply(core: Core, message: HeartbeatReply): void {
  const found = recordContact(core, message.from)
  if (found === null) return
  const { leader, peer } = found
  confirmRound(core, message)
  if (isTargetStoring(core, leader, message.from)) prolongTransfer(core, message.from)
  sendTimeoutNowIfCaughtUp(core, message.from)
  peer.neededSnapshot = message.neededSnapshot
  sendNeededSnapshot(core, message.from, peer)
  peer.probeSent = false
  if (peer.state === 'replicate' && peer.match < core.log.last.index) {
    // A message may be lost while the window is full, so that no further one would be sent. An empty
    // append is sent regardless of the window, and its reply shows what the peer has.
    if (peer.next > core.log.base.index) sendAppend(core, message.from, peer, [])
    // The entry before `next` was compacted: the peer needs a snapshot, also regardless of the window.
    else peer.becomeProbe(asLogIndex(peer.match + 1))
  }
  replicate(core, leader, message.from)
}

/** Messages to this peer were lost: the leader has to find out again which entries it has. */
export function onUnreachable(core: Core, id: NodeId): void {
  const { role } = core.state
  if (role.kind !== 'leader') return
  const peer = role.progress.get(id)
  if (peer === undefined) return
  peer.reachable = false
  if (peer.state === 'replicate') peer.becomeProbe(asLogIndex(peer.match + 1))
}

/**
 * A leader that has heard no quorum for an election timeout steps down, so that clients look for
 * another leader (thesis §6.2).
 */
export function checkQuorum(core: Core): void {
  const { options, state } = core
  if (state.role.kind !== 'leader') return
  const { progress } = state.role
  const isActive = isQuorum(
    state.configuration,
    id => id === options.id || progress.get(id)?.recentlyActive === true,
  )
  for (const peer of progress.values()) peer.recentlyActive = false
  state.electionElapsed = 0
  if (!isActive) becomeFollower(core, state.term, null)
}

/** Appends entries of the current term. Call `replicateToAll` afterwards to send them. */
export function appendAsLeader(
  core: Core,
  parts: readonly Pick<Entry, 'kind' | 'payload'>[],
): void {
  const { state, log, outbox } = core
  assert(state.role.kind === 'leader', 'only a leader creates entries')
  let index = log.last.index as number
  const entries = parts.map(({ kind, payload }) => {
    return { index: asLogIndex(++index), term: state.term, kind, payload }
  })
  log.append(entries)
  outbox.recordWrite(null, entries)
  for (const entry of entries) {
    const bytes = entryBytes(entry)
    state.role.uncommitted.push({ index: entry.index, bytes })
    state.role.uncommittedBytes += bytes
  }
}

/**
 * How many of the proposals may be appended now. If nothing is uncommitted, the first one always may,
 * whatever its size.
 */
function countWithinLimits(
  { options }: Core,
  leader: Leader,
  proposals: readonly Proposal[],
): number {
  let bytes = leader.uncommittedBytes
  let entries = leader.uncommitted.length
  let count = 0
  for (const proposal of proposals) {
    bytes += proposal.payload.length + ENTRY_OVERHEAD_BYTES
    entries++
    if (entries > options.uncommittedEntriesMax) break
    if (bytes > options.uncommittedBytesMax && entries > 1) break
    count++
  }
  return count
}

/** Whether the leader is connected to a quorum of `configuration`. */
export function isQuorumReachable(
  self: NodeId,
  { progress }: Leader,
  configuration: Configuration,
): boolean {
  return isQuorum(configuration, id => id === self || progress.get(id)?.reachable === true)
}

/** Creates the progress of new members and drops that of removed ones. */
export function trackMembers({ options, state, log }: Core, leader: Leader): void {
  const before = new Map(leader.progress)
  leader.progress.clear()
  for (const { id } of state.configuration.members) {
    if (id === options.id) continue
    leader.progress.set(id, before.get(id) ?? new Progress(asLogIndex(log.last.index + 1)))
  }
}

/** Null if this node does not lead, or if the sender is no member. */
function recordContact(core: Core, from: NodeId): { leader: Leader; peer: Progress } | null {
  const { role } = core.state
  if (role.kind !== 'leader') return null
  const peer = role.progress.get(from)
  if (peer === undefined) return null
  peer.recentlyActive = true
  peer.reachable = true
  return { leader: role, peer }
}

/**
 * Begins to transfer the leadership (thesis §3.10). Proposals are rejected until the target has the
 * whole log; then it is told to campaign at once. After one election timeout the leader gives up and
 * takes proposals again, unless the target only waits for its disk. Further requests meanwhile are
 * ignored, since each of them would block writes for another timeout.
 * @param wanted null: the reachable voter with the most complete log
 */
export function onTransfer(core: Core, wanted: NodeId | null): void {
  const { role, configuration } = core.state
  if (role.kind !== 'leader' || role.transfer !== null) return
  const voters = votersOf(configuration)
  const to = wanted ?? bestSuccessor(role, voters)
  const peer = to === null ? undefined : role.progress.get(to)
  if (to === null || peer === undefined || !voters.includes(to)) return
  role.transfer = { to, match: peer.match, ticks: 0, age: 0 }
  sendTimeoutNowIfCaughtUp(core, to)
}

/** `from` responds, and waits for its disk. If it is the target of a transfer, the timeout begins again (B19). */
export function prolongTransfer({ state: { role } }: Core, from: NodeId): void {
  if (role.kind === 'leader' && role.transfer?.to === from) role.transfer.ticks = 0
}

/**
 * Whether `id` is the target of a transfer, and has yet to store entries that it was sent. A target that stores entries quickly,
 * but is far behind, is not waited for.
 */
function isTargetStoring({ log }: Core, { transfer, progress }: Leader, id: NodeId): boolean {
  const peer = progress.get(id)
  if (transfer?.to !== id || peer === undefined || peer.idle) return false
  return peer.next > log.last.index || peer.match === transfer.match
}

/**
 * This node's state machine differs from the majority's, so it must not lead until it is restarted
 * and repaired. A leader first tries to transfer its leadership, which is faster than an election.
 */
export function onQuarantine(core: Core): void {
  const { state } = core
  state.quarantined = true
  rejectOwnReads(core)
  onTransfer(core, null)
}

/** Called at the end of every step. A quarantined leader only stays while its transfer is under way. */
export function stepDownIfQuarantined(core: Core): void {
  const { role, quarantined, term } = core.state
  if (!quarantined || role.kind === 'follower') return
  if (role.kind === 'candidate' || role.transfer === null) becomeFollower(core, term, null)
}

/** Called after each reply of a peer: completes a transfer to it if it now has the whole log. */
export function sendTimeoutNowIfCaughtUp(
  { options, state, log, outbox }: Core,
  from: NodeId,
): void {
  if (state.role.kind !== 'leader' || state.role.transfer?.to !== from) return
  if (state.role.progress.get(from)?.match !== log.last.index) return
  outbox.sendNow({ kind: 'timeout-now', from: options.id, to: from, term: state.term })
}

/** Called with every tick: gives up a transfer that takes too long. */
export function tickTransfer({ options }: Core, leader: Leader): void {
  if (leader.transfer === null) return
  leader.transfer.ticks++
  leader.transfer.age++
  const isTooOld = leader.transfer.age >= TRANSFER_TIMEOUTS_MAX * options.electionTicks
  if (isTooOld || leader.transfer.ticks >= options.electionTicks) leader.transfer = null
}

/**
 * The reachable peer among `voters` with the most complete log; null if there is none. A peer that
 * needs a snapshot for its state machine cannot lead.
 */
export function bestSuccessor({ progress }: Leader, voters: readonly NodeId[]): NodeId | null {
  let best: NodeId | null = null
  for (const [id, peer] of progress) {
    if (!peer.reachable || peer.neededSnapshot > 0 || !voters.includes(id)) continue
    if (best === null || peer.match > (progress.get(best)?.match ?? -1)) best = id
  }
  return best
}
