/**
 * Elections (§5.2, §5.4.1), with two rules that keep a healthy leader in office:
 * - Pre-vote (thesis §9.6): a node first asks whether it would win, and only then begins a new term.
 * - A node that hears a leader grants no votes (§6).
 *
 *     no leader for [E, 2E) ticks → pre-votes of a quorum → new term, votes of a quorum → becomeLeader
 *
 * Without them, a node that was cut off would come back with a higher term and depose the leader.
 */
import { isQuorum, isVoter, memberOf } from './configuration.ts'
import { becomeLeader } from './leader.ts'
import type { RequestVote, RequestVoteReply } from './messages.ts'
import { advanceCommit, commitPosition } from './replication.ts'
import {
  becomeFollower,
  type Core,
  enterTerm,
  hasLiveLeader,
  type RaftOptions,
  restartElectionTimer,
} from './state.ts'
import { asTerm, type LogPosition } from './types.ts'

/** No leader was heard for an election timeout: begins with the pre-votes. */
export function onElectionTimeout(core: Core): void {
  const { options, state } = core
  restartElectionTimer(core)
  state.leader = null
  if (!mayLead(core)) return
  state.role = { kind: 'candidate', preVote: true, granted: new Set([options.id]) }
  if (hasWon(core)) campaign(core, false)
  else requestVotes(core, { preVote: true, transfer: false })
}

/** Begins a new term. The candidate's own vote counts once it is durable: see `onVoteDurable`. */
function campaign(core: Core, transfer: boolean): void {
  const { options, state } = core
  enterTerm(core, asTerm(state.term + 1))
  state.vote = options.id
  state.role = { kind: 'candidate', preVote: false, granted: new Set() }
  restartElectionTimer(core)
  requestVotes(core, { preVote: false, transfer })
}

/** The leader transfers its leadership to this node, which skips the pre-votes (thesis §3.10). */
export function onTimeoutNow(core: Core): void {
  if (core.state.role.kind === 'follower' && mayLead(core)) campaign(core, true)
}

/**
 * Whether this node may campaign. It must be a voter with a complete, correct state machine. It must
 * also have applied every committed configuration: with an older one it could win by a majority of
 * the old voters, while the new voters elect another leader (B11, etcd#12133, raft#469).
 */
function mayLead({ options, state, log }: Core): boolean {
  if (state.install !== null || state.needsSnapshot || state.quarantined) return false
  if (state.defersCampaign || state.isOldCopy) return false
  if (!isVoter(state.configuration, options.id)) return false
  const own = memberOf(state.configuration, options.id)
  if (own === null || !isOwnIncarnation(options, own.incarnation)) return false
  return !log.mayHaveConfiguration(state.applied, state.commit)
}

/**
 * Whether `incarnation`, recorded for this node's name, means its present data directory (B17). A node
 * that was removed and has joined again applies old configurations from the log, in which its former
 * self still votes. Two such nodes could be a majority of an old configuration and elect a leader.
 */
function isOwnIncarnation(options: RaftOptions, incarnation: string): boolean {
  return incarnation === '' ? options.isInitialMember : incarnation === options.incarnation
}

/**
 * The connection to the leader broke (B16). This node grants votes at once, and campaigns soon itself.
 * The short random wait lets the other nodes notice too, and avoids a split vote, which would cost a
 * whole election timeout.
 */
export function onForgetLeader({ options, state, prng }: Core): void {
  if (state.role.kind !== 'follower' || state.leader === null) return
  state.leader = null
  const wait = prng.between(options.heartbeatTicks, Math.ceil(options.electionTicks / 2) + 1)
  state.electionTimeout = Math.min(state.electionTimeout, state.electionElapsed + wait)
}

/**
 * Another node knows that this entry is committed. If this node has it too, it commits up to there.
 * Otherwise a change of the membership could leave no node that can be elected (B13, etcd#12359).
 */
function learnCommit(core: Core, { index, term }: LogPosition): void {
  const { state, log } = core
  if (state.role.kind === 'leader' || index <= state.commit || log.termAt(index) !== term) return
  advanceCommit(core, index)
  if (state.role.kind === 'candidate' && !mayLead(core)) becomeFollower(core, state.term, null)
}

/** Called after each completed write: a candidate counts its own vote once it is durable (A4). */
export function onVoteDurable(core: Core): void {
  const { options, state, outbox } = core
  if (state.role.kind !== 'candidate' || state.role.preVote) return
  if (outbox.durableVote.term !== state.term || outbox.durableVote.vote !== options.id) return
  state.role.granted.add(options.id)
  if (hasWon(core)) becomeLeader(core)
}

/** Grants or refuses a vote (§5.2, §5.4.1). Granting a pre-vote changes nothing on this node. */
export function onRequestVote(core: Core, message: RequestVote): void {
  const { options, state } = core
  // The candidate asks for the vote of another data directory under this name.
  if (!isOwnIncarnation(options, message.incarnation)) return
  learnCommit(core, message.commit)
  // While it hears a leader, a node helps no other candidate (§6), unless the leader asked for it.
  if (hasLiveLeader(core) && message.term > state.term && !message.transfer) {
    if (message.preVote) reply(core, message, false)
    return
  }
  if (!message.preVote && message.term > state.term) becomeFollower(core, message.term, null)
  const isVoteFree = state.vote === null ? state.leader === null : state.vote === message.from
  const isFutureTerm = message.preVote && message.term > state.term
  const mayGrant = message.term === state.term ? isVoteFree : isFutureTerm
  const granted = mayGrant && atLeastAsUpToDate(message.last, core.log.last)
  if (granted && !message.preVote) {
    state.vote = message.from
    restartElectionTimer(core)
  }
  reply(core, message, granted)
}

/** Votes are counted as a set of voters, so a duplicated reply counts once (A7). */
export function onRequestVoteReply(core: Core, message: RequestVoteReply): void {
  const { state } = core
  learnCommit(core, message.commit)
  if (state.role.kind !== 'candidate' || state.role.preVote !== message.preVote) return
  const term = message.preVote ? state.term + 1 : state.term
  if (!message.granted || message.term !== term) return
  if (!isVoter(state.configuration, message.from)) return
  state.role.granted.add(message.from)
  if (!hasWon(core)) return
  if (message.preVote) campaign(core, false)
  else becomeLeader(core)
}

/** §5.4.1: the log with the later last term is more up to date; with equal terms, the longer one. */
function atLeastAsUpToDate(theirs: LogPosition, ours: LogPosition): boolean {
  if (theirs.term !== ours.term) return theirs.term > ours.term
  return theirs.index >= ours.index
}

function hasWon({ state }: Core): boolean {
  const { role, configuration } = state
  return role.kind === 'candidate' && isQuorum(configuration, id => role.granted.has(id))
}

function requestVotes(
  core: Core,
  { preVote, transfer }: { readonly preVote: boolean; readonly transfer: boolean },
): void {
  const { options, state, log, outbox } = core
  const term = preVote ? asTerm(state.term + 1) : state.term
  for (const { id: to, incarnation } of state.configuration.members) {
    if (to === options.id || !isVoter(state.configuration, to)) continue
    outbox.sendOnceVoteDurable({
      kind: 'request-vote',
      from: options.id,
      to,
      term,
      preVote,
      transfer,
      incarnation,
      last: log.last,
      commit: commitPosition(core),
    })
  }
}

function reply(core: Core, message: RequestVote, granted: boolean): void {
  const { options, state, outbox } = core
  outbox.sendOnceVoteDurable({
    kind: 'request-vote-reply',
    from: options.id,
    to: message.from,
    // A granted pre-vote names the candidate's planned term, a refusal this node's own term.
    term: granted ? message.term : state.term,
    preVote: message.preVote,
    granted,
    commit: commitPosition(core),
  })
}
