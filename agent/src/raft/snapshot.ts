/**
 * Snapshots (§7) for a peer whose next entry was compacted from the log, or whose state machine is
 * lost. The file itself is sent by the node; the core decides when, and whether to install it.
 *
 *     leader:    replicate → effect send-snapshot … onSnapshotSent → entries after the snapshot
 *     follower:  onInstallSnapshot → startInstall → effect install-snapshot … onSnapshotInstalled
 *
 * What must not happen is that a snapshot replaces committed entries by older state or by another
 * history. So a snapshot at or below the commit index is only acknowledged.
 */
import { assert } from '../lib/pure/assert.ts'
import type { Configuration } from './configuration.ts'
import { requireSameHistory } from './conflict.ts'
import { acceptUpTo } from './follower.ts'
import { onConfigurationApplied } from './membership.ts'
import type { InstallSnapshot, Message } from './messages.ts'
import { advanceCommit } from './replication.ts'
import { becomeFollower, type Core } from './state.ts'
import { asLogIndex, type LogPosition, type NodeId } from './types.ts'

/**
 * After a transfer, the leader ignores for this many heartbeats that the peer asks for a snapshot: the
 * peer may have asked before the snapshot arrived. It is also the pause after a failed transfer.
 */
const GRACE_HEARTBEATS = 2

/**
 * The snapshot's file has arrived and is verified. It is installed unless the log already holds the
 * snapshot's last entry: then only the commit index may move. A node that has lost its state machine
 * installs every snapshot that reaches its log, and keeps the entries after it.
 */
export function onInstallSnapshot(core: Core, message: InstallSnapshot): void {
  becomeFollower(core, message.term, message.from)
  const { state, log } = core
  const { position } = message.header
  assert(position.term <= message.term, 'no snapshot from a future term')
  requireSameHistory(core, message, position)
  const isNeeded = state.needsSnapshot && position.index >= log.base.index
  if (position.index <= state.commit && !isNeeded) {
    acceptUpTo(core, message, state.commit)
    return
  }
  if (log.termAt(position.index) === position.term && !isNeeded) {
    advanceCommit(core, position.index)
    acceptUpTo(core, message, position.index)
    return
  }
  // Only one install at a time. If this node needs another snapshot afterwards, it asks for it.
  if (state.install !== null) return
  state.install = {
    header: message.header,
    whenInstalled: [acknowledgement(core, message)],
    started: false,
  }
}

/**
 * Called at the end of every step: starts a pending install once all log writes and applies have
 * completed (A10). Until it ends, nothing is appended or applied, and only term and vote are written.
 */
export function startInstall({ state, log, outbox }: Core): void {
  const { install } = state
  if (install === null || install.started) return
  const isLogWritten = log.durable === log.last.index
  const { durableVote } = outbox
  const isVoteWritten = durableVote.term === state.term && durableVote.vote === state.vote
  if (!isLogWritten || !isVoteWritten || state.applied < state.applying) return
  state.install = { ...install, started: true }
  const { header, whenInstalled } = install
  outbox.add({ kind: 'install-snapshot', header, whenInstalled })
}

/** State machine and log now begin at the snapshot. Entries of another history are gone from the log. */
export function onSnapshotInstalled(
  core: Core,
  position: LogPosition,
  configuration: Configuration,
): void {
  const { state, log } = core
  const expected = state.install?.started === true ? state.install.header.position : null
  assert(
    expected?.index === position.index && expected.term === position.term,
    'the installed snapshot is the requested one',
  )
  assert(position.index > state.applied, 'a snapshot never moves the state machine back')
  const isInLog = state.needsSnapshot && log.termAt(position.index) === position.term
  assert(isInLog || position.index > state.commit, 'an install removes no committed entry')
  state.install = null
  state.needsSnapshot = false
  log.reset(position)
  state.commit = asLogIndex(Math.max(state.commit, position.index))
  state.applying = position.index
  state.applied = position.index
  onConfigurationApplied(core, configuration)
}

/** The log drops its entries up to `base`. Peers that need them get a snapshot. */
export function onCompacted({ state, log }: Core, base: LogPosition): void {
  assert(base.index <= state.applied, 'only applied entries are compacted')
  log.compact(base)
}

/**
 * The transfer to a peer has ended. The peer acknowledges the snapshot once it is installed. Should
 * that reply be lost, the peer's next heartbeat reply makes the leader probe again.
 */
export function onSnapshotSent({ state, log }: Core, to: NodeId, ok: boolean): void {
  const peer = state.role.kind === 'leader' ? state.role.progress.get(to) : undefined
  if (peer === undefined) return
  peer.sendingSnapshot = false
  peer.snapshotGrace = GRACE_HEARTBEATS
  if (peer.state !== 'snapshot') return
  peer.becomeProbe(asLogIndex(ok ? log.base.index + 1 : peer.match + 1))
  peer.probeSent = true
}

function acknowledgement({ options, state }: Core, { header, from }: InstallSnapshot): Message {
  return {
    kind: 'append-entries-reply',
    from: options.id,
    to: from,
    term: state.term,
    match: header.position.index,
  }
}
