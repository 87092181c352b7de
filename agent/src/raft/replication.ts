/**
 * How a leader sends its log to its peers and commits entries (§5.3, §5.4.2). `Progress` has the state
 * of each peer; what follows a reply is in leader.ts.
 */
import { assert } from '../lib/pure/assert.ts'
import { quorumIndex } from './configuration.ts'
import type { Input } from './inputs-and-effects.ts'
import { entryBytes } from './log.ts'
import type { Progress } from './progress.ts'
import type { Core, Leader } from './state.ts'
import {
  asLogIndex,
  type Entry,
  type LogIndex,
  type LogPosition,
  type NodeId,
  ZERO_POSITION,
} from './types.ts'

type Loaded = Extract<Input, { kind: 'loaded' }>

/** Sends every peer as many entries as its state and window allow. */
export function replicateToAll(core: Core, leader: Leader): void {
  for (const id of leader.progress.keys()) replicate(core, leader, id)
}

/** Sends a peer as many entries as its state and window allow. */
export function replicate(core: Core, leader: Leader, to: NodeId): void {
  const { options, state, log } = core
  const peer = leader.progress.get(to)
  assert(peer !== undefined, 'a leader tracks every peer')
  while (!peer.paused(options.window)) {
    if (peer.next <= log.base.index) {
      sendSnapshot(core, to, peer)
      return
    }
    if (peer.next > log.last.index) {
      // No new entries. An empty append still finds the last shared entry of a probed peer, or tells
      // an idle one the commit index.
      if (peer.state === 'probe') sendAppend(core, to, peer, [])
      else if (peer.idle && peer.commitSent < state.commit) sendAppend(core, to, peer, [])
      return
    }
    const entries = log.slice(peer.next, log.last.index, options.messageBytesMax)
    if (entries === null) {
      peer.loadingFrom = peer.next
      core.outbox.add({
        kind: 'load',
        to,
        from: peer.next,
        // Newer entries are still being written: they are in memory and cannot be read from disk.
        upTo: log.durable,
        term: state.term,
        bytesMax: options.messageBytesMax,
      })
      return
    }
    sendAppend(core, to, peer, entries)
  }
}

/** The peer needs entries that were compacted (§7). A silent peer gets its snapshot once it replies. */
function sendSnapshot(core: Core, to: NodeId, peer: Progress): void {
  if (!peer.recentlyActive) return
  peer.becomeSnapshot()
  requestSnapshot(core, to, peer, core.log.base.index)
}

/**
 * Sends a snapshot to a peer that has lost its state machine. Its log may be complete, so it still gets
 * entries, and its acknowledgements count. A leader that has not applied that far itself waits.
 */
export function sendNeededSnapshot(core: Core, to: NodeId, peer: Progress): void {
  const { neededSnapshot, snapshotGrace } = peer
  if (neededSnapshot === 0 || snapshotGrace > 0 || neededSnapshot > core.state.applied) return
  requestSnapshot(core, to, peer, neededSnapshot)
}

/** Only one at a time. If the peer needs another one afterwards, its next heartbeat reply says so. */
function requestSnapshot({ outbox }: Core, to: NodeId, peer: Progress, atLeast: LogIndex): void {
  if (peer.sendingSnapshot) return
  peer.sendingSnapshot = true
  outbox.add({ kind: 'send-snapshot', to, atLeast })
}

/**
 * Sends one AppendEntries. Without entries it is one of two things:
 * - to a probed peer a question: does the log match at `prev`?
 * - to a peer in `replicate` the news of a higher commit index, which the follower does not acknowledge
 *   if it has acknowledged the same entries before.
 */
export function sendAppend(
  core: Core,
  to: NodeId,
  peer: Progress,
  entries: readonly Entry[],
): void {
  const { options, state, log, outbox } = core
  const prevIndex = asLogIndex(peer.next - 1)
  const prevTerm = log.termAt(prevIndex)
  assert(prevTerm !== null, 'a leader holds every entry before the next one it sends')
  // A question carries no commit index, so that the follower always replies to it.
  const isQuestion = entries.length === 0 && peer.state === 'probe'
  const commit = isQuestion ? ZERO_POSITION.index : state.commit
  const message = {
    kind: 'append-entries',
    from: options.id,
    to,
    term: state.term,
    prev: { index: prevIndex, term: prevTerm },
    entries,
    commit,
  } as const
  if (entries.length === 0 && peer.state === 'replicate' && peer.idle)
    outbox.sendLowPriority(message)
  else outbox.sendNow(message)
  peer.commitSent = asLogIndex(Math.min(commit, prevIndex + entries.length))
  const last = entries.at(-1)
  if (last !== undefined) {
    peer.recordSent(
      last.index,
      entries.reduce((sum, entry) => sum + entryBytes(entry), 0),
    )
  } else if (peer.state === 'probe') {
    peer.probeSent = true
  }
}

/** Entries that were read from disk after the effect `load`. */
export function onEntriesLoaded(core: Core, { to, term, entries }: Loaded): void {
  const { role } = core.state
  // Requested in an earlier term of this leader.
  if (role.kind !== 'leader' || term !== core.state.term) return
  const peer = role.progress.get(to)
  const first = entries[0]
  if (peer === undefined || peer.loadingFrom === null) return
  const isCompacted = first === undefined && peer.loadingFrom <= core.log.base.index
  assert(
    isCompacted || first?.index === peer.loadingFrom,
    'loaded entries begin at the requested index',
  )
  assert(areContiguous(entries), 'loaded entries have no gap')
  peer.loadingFrom = null
  // Meanwhile a reply may have changed `next`, or the entry before `next` may have been compacted.
  const isNext = first?.index === peer.next && peer.next > core.log.base.index
  if (isNext && !peer.paused(core.options.window)) sendAppend(core, to, peer, entries)
  replicate(core, role, to)
}

function areContiguous(entries: readonly Entry[]): boolean {
  return entries.every((entry, at) => at === 0 || entry.index - 1 === entries[at - 1]?.index)
}

/** Tells all peers that this leader is alive (§5.2), and how far each of them may commit. */
export function broadcastHeartbeat(core: Core): void {
  const { state } = core
  if (state.role.kind !== 'leader') return
  state.heartbeatElapsed = 0
  for (const [to, peer] of state.role.progress) {
    if (peer.snapshotGrace > 0) peer.snapshotGrace--
    sendHeartbeat(core, to, peer)
  }
}

export function sendHeartbeat({ options, state, outbox }: Core, to: NodeId, peer: Progress): void {
  const commit = asLogIndex(Math.min(peer.match, state.commit))
  outbox.sendNow({
    kind: 'heartbeat',
    from: options.id,
    to,
    term: state.term,
    commit,
    roundId: state.reads.round?.id ?? 0,
  })
}

/** Raises the commit index; a lower value changes nothing. */
export function advanceCommit({ state, log }: Core, commit: LogIndex): void {
  if (commit <= state.commit) return
  assert(commit <= log.last.index, 'the commit index never passes the end of the log')
  state.commit = commit
}

/** The last entry that this node knows to be committed. */
export function commitPosition({ state, log }: Core): LogPosition {
  const term = log.termAt(state.commit)
  assert(term !== null, 'the commit index never passes the end of the log')
  return { index: state.commit, term }
}

/**
 * Commits what a quorum holds, but only if the last of these entries is of the leader's own term (A6).
 * Otherwise Figure 8 could happen: an entry of an old term is on a majority, counts as committed, and
 * is then replaced by a leader of a term in between.
 */
export function advanceCommitByQuorum(core: Core): void {
  const { options, state, log } = core
  if (state.role.kind !== 'leader') return
  const { progress, uncommitted } = state.role
  // The leader's own copy counts once it is durable, as any other (A4).
  const index = quorumIndex(state.configuration, voter =>
    voter === options.id ? log.durable : matchOf(progress, voter),
  )
  if (index <= state.commit || log.termAt(index) !== state.term) return
  advanceCommit(core, index)
  let done = 0
  while (done < uncommitted.length && (uncommitted[done] as { index: LogIndex }).index <= index) {
    state.role.uncommittedBytes -= (uncommitted[done] as { bytes: number }).bytes
    done++
  }
  uncommitted.splice(0, done)
  // Busy followers learn the commit index with their next entries, idle ones by an empty append now.
  for (const [id, peer] of progress) {
    if (peer.state === 'replicate' && peer.idle && peer.match >= index)
      sendAppend(core, id, peer, [])
  }
}

function matchOf(progress: Map<NodeId, Progress>, voter: NodeId): LogIndex {
  const peer = progress.get(voter)
  assert(peer !== undefined, 'a leader tracks every peer')
  return peer.match
}
