/**
 * Changes of the membership (§6, B11). A change is a log entry with the complete new configuration, in
 * force on each node from the moment it applies the entry. configuration.ts plans the change; this file
 * decides whether the leader may append it now.
 *
 *     onChange → append → committed → applied → onConfigurationApplied → leaveJoint, if joint
 *
 * What must not happen is two majorities without a common voter, which elect two leaders. So there is
 * one change at a time, and none before the leader has committed an entry of its own term: without
 * that rule, an earlier leader's uncommitted change could still come into force beside the new one.
 */
import { encodeConfiguration } from './codec.ts'
import {
  type Configuration,
  isJoint,
  isVoter,
  type MembershipChange,
  memberOf,
  planChange,
  votersOf,
} from './configuration.ts'
import {
  appendAsLeader,
  bestSuccessor,
  isQuorumReachable,
  onTransfer,
  trackMembers,
  writableLeader,
} from './leader.ts'
import type { Progress } from './progress.ts'
import { completeRoundIfConfirmed } from './reads.ts'
import { advanceCommitByQuorum, replicateToAll } from './replication.ts'
import { becomeFollower, type Core, type Leader } from './state.ts'
import { asLogIndex, type NodeId, type RequestId } from './types.ts'
import { recordsIncarnation } from './wiped.ts'

/**
 * A learner becomes a voter after this many checks in a row in which it lacked at most so many entries
 * (B10). A new voter that is far behind could delay commits.
 */
const CAUGHT_UP_ENTRIES = 1_000
const CAUGHT_UP_CHECKS = 2

/** Appends a requested change, or rejects it. */
export function onChange(core: Core, id: RequestId, change: MembershipChange): void {
  const { options, state, log, outbox } = core
  const leader = writableLeader(core)
  if (typeof leader === 'string') {
    outbox.add({ kind: 'reject', ids: [id], reason: leader })
    return
  }
  const plan = isChangePending(core, leader) ? null : planChange(state.configuration, change)
  if (
    plan === null ||
    (plan.kind === 'changed' && wouldBlockCommits(core, leader, plan.configuration))
  ) {
    outbox.add({ kind: 'reject', ids: [id], reason: 'change-pending' })
    return
  }
  if (plan.kind === 'refused') {
    outbox.add({ kind: 'reject', ids: [id], reason: 'bad-change' })
    return
  }
  if (plan.kind === 'same') {
    outbox.add({ kind: 'unchanged', id })
    return
  }
  const { configuration } = plan
  if (memberOf(configuration, options.id)?.role !== 'voter') {
    const successor = bestSuccessor(leader, votersOf(configuration))
    if (successor !== null) {
      // A leader does not remove itself (B15): it transfers its leadership, and the client asks the next one.
      onTransfer(core, successor)
      outbox.add({ kind: 'reject', ids: [id], reason: 'no-leader' })
      return
    }
  }
  const first = { index: asLogIndex(log.last.index + 1), term: state.term }
  outbox.add({ kind: 'accepted', first, ids: [id] })
  append(core, leader, configuration)
}

/** The state machine has applied a configuration, which is active from now on. */
export function onConfigurationApplied(core: Core, configuration: Configuration): void {
  const { options, state } = core
  state.configuration = configuration
  if (recordsIncarnation(configuration, options.id, options.incarnation)) state.wiped = null
  const { role } = state
  if (role.kind !== 'follower' && !isVoter(configuration, options.id)) {
    // A removed leader or candidate steps down at once (B15).
    becomeFollower(core, state.term, null)
    return
  }
  if (role.kind !== 'leader') return
  trackMembers(core, role)
  if (role.transfer !== null && !votersOf(configuration).includes(role.transfer.to)) {
    role.transfer = null
  }
  // The new configuration may need fewer votes, so waiting entries and reads may be complete now.
  advanceCommitByQuorum(core)
  completeRoundIfConfirmed(core)
  replicateToAll(core, role)
}

/** Called at the end of every step. Every leader ends joint consensus by itself, whoever began it (§6). */
export function leaveJoint(core: Core): void {
  const { role, configuration } = core.state
  if (role.kind !== 'leader' || !isJoint(configuration)) return
  changeAsLeader(core, role, { kind: 'leave-joint' })
}

/** Called once per heartbeat interval: makes a learner that has caught up a voter. */
export function promoteLearners(core: Core): void {
  const { role, configuration } = core.state
  if (role.kind !== 'leader') return
  let ready: NodeId | null = null
  for (const { id, role: memberRole } of configuration.members) {
    const peer = memberRole === 'learner' ? role.progress.get(id) : undefined
    if (peer === undefined) continue
    if (!isCaughtUp(core, peer)) peer.caughtUpChecks = 0
    else if (peer.recentlyActive) peer.caughtUpChecks++
    if (peer.caughtUpChecks >= CAUGHT_UP_CHECKS) ready ??= id
  }
  if (ready !== null && !isJoint(configuration)) {
    changeAsLeader(core, role, { kind: 'promote', id: ready })
  }
}

/** Appends a change that the leader itself decides on. If that is impossible now, it is called again later. */
function changeAsLeader(core: Core, leader: Leader, change: MembershipChange): void {
  const { configuration } = core.state
  if (isUnapplied(core, leader) || typeof writableLeader(core) === 'string') return
  const plan = planChange(configuration, change)
  if (plan.kind === 'changed') append(core, leader, plan.configuration)
}

function append(core: Core, leader: Leader, configuration: Configuration): void {
  appendAsLeader(core, [{ kind: 'configuration', payload: encodeConfiguration(configuration) }])
  leader.pendingConfIndex = core.log.last.index
  replicateToAll(core, leader)
}

/** A change is under way: its entry is not applied, or the configuration is still joint. */
function isChangePending(core: Core, leader: Leader): boolean {
  return isUnapplied(core, leader) || isJoint(core.state.configuration)
}

/**
 * The log may contain a change that is not applied yet. Before the leader has committed an entry of
 * its own term, that may also be a change of an earlier leader (Ongaro, raft-dev 2015).
 */
function isUnapplied({ state, log }: Core, leader: Leader): boolean {
  return state.applied < leader.pendingConfIndex || log.termAt(state.commit) !== state.term
}

/** Whether the cluster could not commit anything under this configuration at the moment. */
function wouldBlockCommits(core: Core, leader: Leader, configuration: Configuration): boolean {
  if (lagsBehind(core, leader, configuration)) return true
  // With one of three nodes down, the lost one may be removed, but not one of the other two.
  return !isQuorumReachable(core.options.id, leader, configuration)
}

/** Whether a new voter of this configuration is far behind. */
function lagsBehind(core: Core, leader: Leader, configuration: Configuration): boolean {
  return votersOf(configuration).some(id => {
    const peer = leader.progress.get(id)
    return peer !== undefined && !isVoter(core.state.configuration, id) && !isCaughtUp(core, peer)
  })
}

function isCaughtUp({ log }: Core, peer: Progress): boolean {
  const near = peer.match + CAUGHT_UP_ENTRIES >= log.last.index
  return near && peer.state === 'replicate' && peer.reachable
}
