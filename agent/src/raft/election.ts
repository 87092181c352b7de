/**
 * Elections (§5.2, §5.4.1), with two rules that keep a healthy leader in office:
 * - Pre-vote (thesis §9.6): a node first asks whether it would win, and only then begins a new term.
 * - A node that hears a leader grants no votes (§6).
 *
 *     no leader for [E, 2E) ticks → pre-votes of a quorum → new term, votes of a quorum → becomeLeader
 *
 * Without them, a node that was cut off would come back with a higher term and depose the leader.
 *
 * An election needs two writes in a row, the candidate's and a voter's. On slow disks they take longer than any timeout, so
 * timeouts do not end an election that only waits for disks (B19). The extra time belongs to one election: the next one
 * is as quick as ever if the disks have recovered.
 */
import { isQuorum, isVoter, memberOf } from './configuration.ts'
import { becomeLeader } from './leader.ts'
import type { RequestVote, RequestVoteReply } from './messages.ts'
import { advanceCommit, commitPosition } from './replication.ts'
import {
  becomeFollower,
  type Candidate,
  type Core,
  enterTerm,
  hasLiveLeader,
  type RaftOptions,
  restartElectionTimer,
} from './state.ts'
import { asTerm, type LogPosition, type NodeId } from './types.ts'
import { followIfWiped, mayMeanFormerSelf } from './wiped.ts'

/** A node waits for the disks of other voters for at most so many further election timeouts. By default that is 2.4 s. */
const DISK_TIMEOUTS_MAX = 4

/**
 * A tick of a follower or candidate. Its timer stands still while it writes its vote, and then allows the other voters as
 * much time for theirs (B19). A slow node that began the next term too early would depose the winner only seconds later.
 */
export function tickElection(core: Core): void {
  const { options, state } = core
  if (isWritingVote(core)) {
    state.voteTicks++
    if (state.voteTicks % options.heartbeatTicks === 0) askForPatience(core)
    return
  }
  state.electionElapsed++
  const forDisks = Math.min(state.voteTicks, DISK_TIMEOUTS_MAX * options.electionTicks)
  if (state.electionElapsed >= state.electionTimeout + forDisks) onElectionTimeout(core)
}

/** Whether this node has voted in an election that it knows no winner of, and the vote is not durable yet. */
function isWritingVote({ state, outbox }: Core): boolean {
  if (state.leader !== null || state.vote === null) return false
  return outbox.durableVote.term !== state.term || outbox.durableVote.vote !== state.vote
}

/**
 * Whether the election of the current term may still succeed, and has waited for this node's disk. A pre-vote would then
 * start the next election just as this one ends. After a slow write that holds until this node's own timeout, so that this node
 * gets its turn if the candidate does not win.
 */
function delaysElection(core: Core): boolean {
  const { options, state } = core
  return isWritingVote(core) || state.voteTicks >= options.electionTicks / 2
}

/**
 * Tells the leader that has asked for this campaign to go on waiting for it. If that leader took writes again, its log would
 * be longer than the candidate's. The message is a pre-vote, because that promises nothing and need not wait for the disk.
 */
function askForPatience(core: Core): void {
  const { role, term } = core.state
  if (role.kind !== 'candidate' || role.predecessor === undefined) return
  core.outbox.sendNow(voteRequest(core, role.predecessor, { term, preVote: true, transfer: true }))
}

/** No leader was heard for an election timeout: begins with the pre-votes. */
export function onElectionTimeout(core: Core): void {
  const { options, state } = core
  restartElectionTimer(core)
  state.leader = null
  if (!mayLead(core)) return
  const earlier = state.role.kind === 'candidate' ? state.role : undefined
  const lateVotes = earlier && votesOf(earlier)
  const gaveWay = earlier?.gaveWay && 'before'
  const granted = new Set([options.id])
  state.role = { kind: 'candidate', preVote: true, granted, lateVotes, gaveWay }
  if (hasWon(core, granted)) campaign(core)
  else requestVotes(core, { preVote: true, transfer: false })
}

/**
 * Begins a new term. The candidate's own vote counts once it is durable: see `onVoteDurable`.
 * @param predecessor the leader that transfers its leadership
 */
function campaign(core: Core, predecessor?: NodeId): void {
  const { options, state } = core
  enterTerm(core, asTerm(state.term + 1))
  state.vote = options.id
  state.role = { kind: 'candidate', preVote: false, granted: new Set(), predecessor }
  restartElectionTimer(core)
  requestVotes(core, { preVote: false, transfer: predecessor !== undefined })
}

/** The leader transfers its leadership to this node, which skips the pre-votes (thesis §3.10). */
export function onTimeoutNow(core: Core, from: NodeId): void {
  if (core.state.role.kind === 'follower' && mayLead(core)) campaign(core, from)
}

/**
 * Whether this node may campaign. It must be a voter with a complete, correct state machine. It must
 * also have applied every committed configuration: with an older one it could win by a majority of
 * the old voters, while the new voters elect another leader (B11, etcd#12133, raft#469).
 */
function mayLead({ options, state, log }: Core): boolean {
  if (state.install !== null || state.needsSnapshot || state.quarantined) return false
  if (state.defersCampaign || state.isOldCopy) return false
  if (state.wiped !== null) return false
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
  if (hasWon(core, state.role.granted)) becomeLeader(core)
}

/** Grants or refuses a vote (§5.2, §5.4.1). Granting a pre-vote changes neither term, vote nor timer. */
export function onRequestVote(core: Core, message: RequestVote): void {
  const { options, state } = core
  // The candidate asks for the vote of another data directory under this name.
  if (!isOwnIncarnation(options, message.incarnation)) return
  if (mayMeanFormerSelf(core, message)) return
  learnCommit(core, message.commit)
  // While it hears a leader, a node helps no other candidate (§6), unless the leader asked for it.
  if (hasLiveLeader(core) && message.term > state.term && !message.transfer) {
    if (message.preVote) reply(core, message, false)
    return
  }
  if (!message.preVote && message.term > state.term) becomeFollower(core, message.term, null)
  const granted = deservesVote(core, message)
  if (granted && message.preVote) giveWay(core, message)
  else if (granted) voteFor(core, message.from)
  reply(core, message, granted)
}

function deservesVote(core: Core, message: RequestVote): boolean {
  const { state } = core
  const isVoteFree = state.vote === null ? state.leader === null : state.vote === message.from
  const isFutureTerm = message.preVote && message.term > state.term
  const mayGrant = message.term === state.term ? isVoteFree : isFutureTerm && !delaysElection(core)
  return mayGrant && atLeastAsUpToDate(message.last, core.log.last)
}

function voteFor(core: Core, candidate: NodeId): void {
  core.state.vote = candidate
  restartElectionTimer(core)
  followIfWiped(core, candidate)
}

/**
 * This node has granted a pre-vote while it asks for its own, for the same term. If both nodes went on to campaign, they
 * would split the votes. So the one whose name sorts later ignores the pre-votes that it gets, until its next timeout (B21).
 * It does so only once for that term, because the rival may be unable to win.
 */
function giveWay({ options, state }: Core, { from: rival, term }: RequestVote): void {
  const { role } = state
  if (role.kind !== 'candidate' || !role.preVote || term !== state.term + 1) return
  if (rival < options.id && role.gaveWay === undefined) state.role = { ...role, gaveWay: 'now' }
}

/** Votes are counted as a set of voters, so a duplicated reply counts once (A7). */
export function onRequestVoteReply(core: Core, message: RequestVoteReply): void {
  const { state } = core
  learnCommit(core, message.commit)
  if (state.role.kind !== 'candidate') return
  const granted = message.preVote ? preVotesOf(state.role) : votesOf(state.role)
  if (granted === undefined) return
  const term = message.preVote ? state.term + 1 : state.term
  if (!message.granted || message.term !== term) return
  if (!isVoter(state.configuration, message.from)) return
  granted.add(message.from)
  if (!hasWon(core, granted)) return
  if (message.preVote) campaign(core)
  else becomeLeader(core)
}

/** The votes of the current term. They count until the term ends, however late they are (B19). */
function votesOf({ preVote, granted, lateVotes }: Candidate): Set<NodeId> | undefined {
  return preVote ? lateVotes : granted
}

function preVotesOf({ preVote, granted, gaveWay }: Candidate): Set<NodeId> | undefined {
  return preVote && gaveWay !== 'now' ? granted : undefined
}

/** §5.4.1: the log with the later last term is more up to date; with equal terms, the longer one. */
function atLeastAsUpToDate(theirs: LogPosition, ours: LogPosition): boolean {
  if (theirs.term !== ours.term) return theirs.term > ours.term
  return theirs.index >= ours.index
}

function hasWon({ state }: Core, granted: ReadonlySet<NodeId>): boolean {
  return isQuorum(state.configuration, id => granted.has(id))
}

function requestVotes(
  core: Core,
  { preVote, transfer }: { readonly preVote: boolean; readonly transfer: boolean },
): void {
  const { options, state, outbox } = core
  const term = preVote ? asTerm(state.term + 1) : state.term
  for (const { id: to } of state.configuration.members) {
    if (to === options.id || !isVoter(state.configuration, to)) continue
    outbox.sendOnceVoteDurable(voteRequest(core, to, { term, preVote, transfer }))
  }
}

function voteRequest(
  core: Core,
  to: NodeId,
  { term, preVote, transfer }: Pick<RequestVote, 'term' | 'preVote' | 'transfer'>,
): RequestVote {
  const { options, state, log } = core
  return {
    kind: 'request-vote',
    from: options.id,
    to,
    term,
    preVote,
    transfer,
    incarnation: memberOf(state.configuration, to)?.incarnation ?? '',
    last: log.last,
    commit: commitPosition(core),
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
