/**
 * The consensus algorithm (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm",
 * 2014, cited as §; Ongaro's dissertation, cited as thesis), without I/O:
 *
 *     node/ ── Input: tick, message, proposals, finished writes … ──→ Raft.step
 *     node/ ←─ Effect[]: send, persist, apply … ───────────────────── Raft.step
 *
 * The node carries the effects out and reports the results as further inputs. The core has no clock,
 * and its random numbers come from a seed, so the same inputs always give the same effects: the
 * simulator (agent/test/raft/simulation) and the flight recorder rely on it.
 *
 * A write, in the order of the files:
 * 1. leader: `propose` → leader.ts appends the entry; replication.ts sends it while it is written.
 * 2. followers: follower.ts appends it; outbox.ts holds the acknowledgement back until it is durable.
 * 3. leader: the reply reaches leader.ts; replication.ts commits what a quorum has.
 * 4. every node: `apply` as soon as the entry is committed and durable there (`#applyCommitted`).
 *
 * election.ts chooses leaders, membership.ts changes the members, reads.ts serves linearizable reads,
 * snapshot.ts helps nodes whose entries were compacted, old-copy.ts finds one that has gone back in time.
 * wiped.ts restrains a node that has lost its disk, conflict.ts stops one whose leader has another history.
 * state.ts defines the state they share, log.ts the log, progress.ts what a leader knows of each peer.
 *
 * What must never happen is that two nodes apply different entries at one index. Example with three
 * nodes: leader `a` counts its own copy of entry 7 and that of `b`, commits it and answers the client.
 * If `b` had acknowledged the entry before it was durable, `b` could crash and lose it. With `a` cut off,
 * `b` would then elect `c`, which writes another entry 7. The rules cited as A1, B17 and so on exclude
 * such schedules: see agent/docs/internals/storage-rules.md.
 */
import { assert, unreachable } from '../lib/pure/assert.ts'
import type { Configuration } from './configuration.ts'
import {
  onElectionTimeout,
  onForgetLeader,
  onRequestVote,
  onRequestVoteReply,
  onTimeoutNow,
  onVoteDurable,
  tickElection,
} from './election.ts'
import { answerStaleLeader, onAppendEntries, onHeartbeat } from './follower.ts'
import type { Effect, Input, Receipt } from './inputs-and-effects.ts'
import {
  checkQuorum,
  onAppendEntriesRefusal,
  onAppendEntriesReply,
  onHeartbeatReply,
  onPropose,
  onProposeCheck,
  onQuarantine,
  onTransfer,
  onUnreachable,
  prolongTransfer,
  stepDownIfQuarantined,
  tickTransfer,
} from './leader.ts'
import { leaveJoint, onChange, onConfigurationApplied, promoteLearners } from './membership.ts'
import type { Message, RequestVote } from './messages.ts'
import { advanceReads, onRead, onReadIndex, onReadIndexReply, retryReads } from './reads.ts'
import { advanceCommitByQuorum, broadcastHeartbeat, onEntriesLoaded } from './replication.ts'
import {
  onCompacted,
  onInstallSnapshot,
  onSnapshotInstalled,
  onSnapshotSent,
  startInstall,
} from './snapshot.ts'
import {
  becomeFollower,
  type Core,
  type CoreImage,
  coreFromImage,
  createCore,
  imageOf,
  type RaftOptions,
  type RecoveredState,
  type State,
} from './state.ts'
import { isTakeoverPending, onTakeOver } from './takeover.ts'
import { asLogIndex, type LogIndex, type LogPosition } from './types.ts'
import { admitIfWiped, onWiped } from './wiped.ts'

/** Messages of a leader. If its term is over, it gets a reply and steps down. */
const FROM_LEADERS: ReadonlySet<Message['kind']> = new Set([
  'append-entries',
  'heartbeat',
  'install-snapshot',
])

/**
 * One node's consensus state. If `step` throws an AssertionError, the core must not be used again: the
 * node stops and keeps its files.
 */
export class Raft {
  readonly #core: Core

  /** @param from what the node found on its disk, or a copy of a core to continue from */
  constructor(options: RaftOptions, from: RecoveredState | CoreImage) {
    this.#core = 'log' in from ? coreFromImage(from) : start(options, from)
  }

  /** A copy of everything that the next steps depend on. */
  image(): CoreImage {
    return imageOf(this.#core)
  }

  /** The live state, not a copy: it changes with every step. */
  get state(): Readonly<State> {
    return this.#core.state
  }

  /** The last compacted entry. */
  get base(): LogPosition {
    return this.#core.log.base
  }

  /** The last entry of the log, durable or not. */
  get last(): LogPosition {
    return this.#core.log.last
  }

  /** The last durable entry of the log. */
  get durable(): LogIndex {
    return this.#core.log.durable
  }

  /** Whether an entry of the current term is applied, and with it all that earlier leaders have committed. */
  get hasAppliedCurrentTerm(): boolean {
    const { log, state } = this.#core
    return log.termAt(state.applied) === state.term
  }

  /** Handles one input. The effects have to be started in the order given. */
  step(input: Input): Effect[] {
    const core = this.#core
    const committed = core.state.commit
    this.#dispatch(input)
    stepDownIfQuarantined(core)
    leaveJoint(core)
    advanceReads(core)
    startInstall(core)
    this.#applyCommitted()
    const { state, log, outbox } = core
    assert(state.commit <= log.last.index, 'the commit index never passes the end of the log')
    assert(state.applied <= state.applying, 'only entries given to the state machine are applied')
    if (log.mayHaveConfiguration(asLogIndex(Math.max(committed, log.base.index)), state.commit))
      outbox.storeCommit()
    return outbox.drain({ term: state.term, vote: state.vote, commit: state.commit }, log)
  }

  #dispatch(input: Input): void {
    const core = this.#core
    switch (input.kind) {
      case 'tick':
        this.#tick()
        break
      case 'receive':
        this.#receive(input.message)
        break
      case 'propose':
        onPropose(core, input.proposals)
        break
      case 'read':
        onRead(core, input.ids)
        break
      case 'change':
        onChange(core, input.id, input.change)
        break
      case 'propose-check':
        onProposeCheck(core, input.id, input.withState)
        break
      case 'transfer':
        onTransfer(core, input.to)
        break
      case 'persisted':
        this.#persisted(input.receipt)
        break
      case 'loaded':
        onEntriesLoaded(core, input)
        break
      case 'applied':
        this.#applied(input.position, input.configuration)
        break
      case 'compacted':
        onCompacted(core, input.base)
        break
      case 'snapshot-sent':
        onSnapshotSent(core, input.to, input.ok)
        break
      case 'snapshot-installed':
        onSnapshotInstalled(core, input.position, input.configuration)
        break
      case 'quarantine':
        onQuarantine(core)
        break
      case 'wiped':
        onWiped(core)
        break
      case 'defer-campaign':
        core.state.defersCampaign = input.defers
        break
      case 'forget-leader':
        onForgetLeader(core)
        break
      case 'campaign':
        if (core.state.leader === null) onElectionTimeout(core)
        break
      case 'take-over':
        onTakeOver(core, input)
        break
      case 'unreachable':
        onUnreachable(core, input.peer)
        break
      default:
        unreachable(input)
    }
  }

  #tick(): void {
    const core = this.#core
    const { options, state } = core
    if (state.role.kind !== 'leader') {
      tickElection(core)
      retryReads(core)
      return
    }
    state.electionElapsed++
    state.heartbeatElapsed++
    tickTransfer(core, state.role)
    if (state.electionElapsed % options.heartbeatTicks === 0) promoteLearners(core)
    if (state.electionElapsed >= options.electionTicks) checkQuorum(core)
    if (state.heartbeatElapsed >= options.heartbeatTicks) broadcastHeartbeat(core)
  }

  #receive(message: Message): void {
    const core = this.#core
    const { state } = core
    assert(message.to === core.options.id, 'a message reaches only its receiver')
    if (state.isOldCopy) return
    if (message.kind === 'request-vote') {
      if (message.preVote && message.transfer) prolongTransfer(core, message.from)
      else onRequestVote(core, message)
      return
    }
    if (message.term < state.term) {
      if (FROM_LEADERS.has(message.kind)) answerStaleLeader(core, message)
      return
    }
    // A granted pre-vote names the planned term, which no node has entered yet.
    const grantedPreVote =
      message.kind === 'request-vote-reply' && message.preVote && message.granted
    if (message.term > state.term && !grantedPreVote) becomeFollower(core, message.term, null)
    if (admitIfWiped(core, message)) this.#receiveCurrent(message)
  }

  /** Handles a message of the current term. */
  #receiveCurrent(message: Exclude<Message, RequestVote>): void {
    const core = this.#core
    switch (message.kind) {
      case 'request-vote-reply':
        onRequestVoteReply(core, message)
        break
      case 'append-entries':
        onAppendEntries(core, message)
        break
      case 'append-entries-reply':
        onAppendEntriesReply(core, message)
        break
      case 'append-entries-refusal':
        onAppendEntriesRefusal(core, message)
        break
      case 'heartbeat':
        onHeartbeat(core, message)
        break
      case 'heartbeat-reply':
        onHeartbeatReply(core, message)
        break
      case 'read-index':
        onReadIndex(core, message)
        break
      case 'read-index-reply':
        onReadIndexReply(core, message)
        break
      case 'install-snapshot':
        onInstallSnapshot(core, message)
        break
      case 'timeout-now':
        onTimeoutNow(core, message.from)
        break
      default:
        unreachable(message)
    }
  }

  #persisted(receipt: Receipt): void {
    const core = this.#core
    core.outbox.persisted(receipt)
    // Entries of an earlier term may have been replaced since. The next receipt covers them again (A3).
    if (receipt.term === core.state.term) core.log.markDurable(receipt.last)
    // `#applied` usually frees memory, but without a state machine nothing is applied.
    if (core.state.needsSnapshot) core.log.evict(core.log.durable, core.options.cacheBytesMax)
    onVoteDurable(core)
    advanceCommitByQuorum(core)
  }

  #applied(position: LogPosition, configuration: Configuration | null): void {
    const { options, state, log } = this.#core
    assert(position.index >= state.applied, 'the applied index never decreases')
    assert(
      log.termAt(position.index) === position.term,
      'the state machine applied the entry that the log holds',
    )
    const hasChanged = log.hasConfiguration(state.applied, position.index)
    assert(
      configuration !== null || !hasChanged,
      'an applied configuration is reported to the core',
    )
    state.applied = position.index
    log.trim(state.applied, heldByAllPeers(state), options.cacheBytesMax)
    if (configuration !== null) onConfigurationApplied(this.#core, configuration)
  }

  /**
   * Entries are applied once they are committed and durable on this node (A2). Otherwise a crash could
   * leave the state machine ahead of its log.
   */
  #applyCommitted(): void {
    const { state, log, outbox } = this.#core
    if (state.install !== null || state.needsSnapshot) return
    const upTo = asLogIndex(Math.min(state.commit, log.durable))
    if (upTo <= state.applying) return
    if (isTakeoverPending(this.#core)) return
    const from = asLogIndex(state.applying + 1)
    const entries = log.slice(from, upTo, Number.POSITIVE_INFINITY)
    outbox.add({ kind: 'apply', from, upTo, entries })
    state.applying = upTo
  }
}

/** The last entry that this node has applied and, if it is the leader, all its peers have. */
function heldByAllPeers({ applied, role }: State): LogIndex {
  let held = applied
  if (role.kind === 'leader') {
    for (const { match } of role.progress.values()) if (match < held) held = match
  }
  return held
}

function start(options: RaftOptions, recovered: RecoveredState): Core {
  const { hardState, last, applied } = recovered
  assert(hardState.term >= last.term, 'the stored term is not older than the log')
  assert(hardState.term >= applied.term, 'the stored term is not older than the state machine')
  assert(hardState.commit <= last.index, 'the commit index never passes the end of the log')
  assert(applied.index <= last.index, 'the state machine is not ahead of the log')
  return createCore(options, recovered)
}
