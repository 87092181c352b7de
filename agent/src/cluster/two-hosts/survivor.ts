/**
 * Checks and carries out a takeover on this node, for the routes behind `raft-nginx takeover`. In a
 * takeover, this voter removes the lost voters and continues as the only one. `planRemovals`
 * decides which members are removed, and store/node/takeover.ts changes the Raft log.
 */

import { pollUntil, waitFor } from '../../lib/os/wait.ts'
import { assert } from '../../lib/pure/assert.ts'
import { FLOOR_LEVEL } from '../../lib/pure/releases.ts'
import { type Configuration, isVoter, type Member, voterSetsOf } from '../../raft/configuration.ts'
import { NO_LINES } from '../../raft/ledger.ts'
import { asLogIndex, asTerm, type NodeId } from '../../raft/types.ts'
import type { Agent } from '../../server/feature.ts'
import type { Remains, Takeover } from '../../store/node/takeover.ts'
import type { TakeoverPlan } from './api-types.ts'
import {
  type AskStanding,
  appendTakeoverEdit,
  incarnationDigest,
  recordedTakeovers,
  type StandingReply,
  signDeclaration,
} from './declarations.ts'
import type { TakeoverDetector } from './takeover-detector.ts'

/**
 * After the cluster has lost its majority, a node's status may still show a leader for up to this
 * many election timeouts.
 */
const LEADER_TIMEOUTS = 4
/** The timeout of one read barrier, which tests whether the leader still has a majority. */
const BARRIER_MS = 1_500
/** How long to wait until this node leads, after the takeover has begun. */
const READY_MS = 8_000
const POLL_MS = 50

export interface SurvivorOptions {
  readonly agent: Pick<Agent, 'config' | 'node' | 'ledger' | 'clock' | 'logger'>
  readonly takeover: Takeover
  /** Knows whether another voter has already taken over. */
  readonly detector: TakeoverDetector
  /** Asks another host whether it has a leader, and which takeovers it knows. */
  readonly ask: AskStanding
}

export async function previewTakeover(
  options: SurvivorOptions,
  force: boolean,
): Promise<TakeoverPlan> {
  return (await planTakeover(options, force)).plan
}

/**
 * Performs the takeover. Returns null if the node does not lead in time; it may still do so
 * later.
 */
export async function takeOver(
  options: SurvivorOptions,
  force: boolean,
): Promise<TakeoverPlan | null> {
  const { agent, takeover, detector } = options
  const { plan, work: removals } = await planTakeover(options, force)
  if (removals === null) return plan

  // Build the declaration, a signed statement of the takeover. Also build the takeover's record for the ledger, the
  // cluster's replicated records about hosts. `dropped` are the non-voting members that are removed too. A member's
  // incarnation is the id of its data directory.
  const { remains: logState, voters, dropped } = removals
  const removed = [...voters, ...dropped]
  const declaration = signDeclaration(agent.config, {
    by: plan.node,
    at: agent.clock.clusterMs(),
    index: logState.last.index,
    term: logState.last.term,
    lost: removed.map(({ incarnation }) => incarnationDigest(incarnation)),
  })
  const lost = voters.map(({ id, address, raftBind, incarnation }) => {
    return { id, address, raftBind, data: incarnationDigest(incarnation) }
  })
  const ledgerRecords = logState.configurations.at(-1)?.ledger ?? NO_LINES
  const { isComplete, supersededBy } = plan
  const outcome = { isComplete, supersededBy, dropped: plan.dropped }

  // If `--force` overrides another voter's earlier takeover, this node has stopped taking part in Raft (it is
  // "fenced"). The node must take part again in order to become the leader.
  await detector.unfence()
  agent.logger.warn(plan, "this node takes over as the only voter, at an operator's command")
  const edit = appendTakeoverEdit(ledgerRecords, { declaration, voters: lost, outcome })
  const ids = removed.map(({ id }) => id)
  takeover.begin(logState, ids, [edit])

  // Wait until the node is ready. If the ledger then lacks the declaration, the takeover has not been committed,
  // because the cluster has elected another leader in the meantime.
  const isReady = await waitFor({
    first: false,
    read: async () => agent.node.status().ready,
    waitMs: ready => (ready ? 0 : READY_MS),
    pollMs: POLL_MS,
  })
  if (!isReady) return null
  if (recordedTakeovers(agent.ledger).at(-1)?.declaration.index === declaration.index) return plan
  throw new TakeoverRefused('the cluster has found a leader meanwhile; nothing was changed')
}

/** Checks that this node may take over, and decides which members it removes. */
async function planTakeover(options: SurvivorOptions, force: boolean): Promise<PlannedTakeover> {
  const { agent, takeover, detector, ask } = options
  const self = agent.config.nodeId
  if (await hasTakenOver(options)) return { plan: describeLast(options), work: null }

  // Read what this node's log holds, and ask all other members. Their responses may show that
  // another voter has already taken over.
  const logState = await takeover.remains()
  const pendingAnswers = otherMembersInLog(logState, self).map(async member => {
    const answer = await ask(member)
    if (answer !== null) await detector.fenceIfRemoved(answer)
    return answer === null ? [] : [[member.id, answer] as const]
  })
  const answers = new Map((await Promise.all(pendingAnswers)).flat())

  // `earlierTakeover` is null unless another voter's takeover has removed this node.
  const earlierTakeover = detector.ownRemovalProblem()
  if (earlierTakeover !== null && !force) {
    throw new TakeoverRefused(
      `${earlierTakeover.risk}. ${earlierTakeover.remedy}. If that cluster is lost too, add --force`,
    )
  }

  const removals = {
    remains: logState,
    ...planRemovals({ self, remains: logState, answers, isForced: earlierTakeover !== null }),
  }
  return { plan: describe(options, removals), work: removals }
}

/**
 * Whether this node has already taken over, as when the command is repeated.
 * @throws TakeoverRefused if this node's data is unusable, or if the cluster has a working leader
 * and so needs no takeover
 */
async function hasTakenOver(options: SurvivorOptions): Promise<boolean> {
  const { config, node, ledger } = options.agent
  const { id, quarantine, needsSnapshot, isOldCopy, isWiped, members } = node.status()
  // The data is unusable if it differs from the majority's (quarantine), is incomplete or lost, or is an old copy.
  if (quarantine !== null || needsSnapshot || isOldCopy || isWiped) {
    throw new TakeoverRefused(
      `${id} cannot take over: ${node.status().notReady}. Use another voter, or restore a backup`,
    )
  }

  const isAlone = members.every(member => (member.role === 'voter') === (member.id === id))
  const isRepeated = isAlone && recordedTakeovers(ledger).at(-1)?.declaration.by === id
  if (!isRepeated && node.status().leader === null) return false

  // A leader is known. A read barrier shows whether it still has a majority.
  const leadership = async () => {
    if ((await node.readBarrier(BARRIER_MS)).kind === 'ready') return 'confirmed'
    return node.status().leader === null ? 'lost' : null
  }
  const timeoutMs = LEADER_TIMEOUTS * config.electionTimeoutMs
  if ((await pollUntil(leadership, { timeoutMs, pollMs: POLL_MS })) === 'lost') return false
  if (isRepeated) return true
  throw new TakeoverRefused(
    `the cluster has a majority, and ${node.status().leader} leads it, so no takeover is needed. To remove a member, run: raft-nginx members remove NAME`,
  )
}

/** Describes the last recorded takeover, for a repeated command. */
function describeLast(options: SurvivorOptions): TakeoverPlan {
  const last = recordedTakeovers(options.agent.ledger).at(-1)
  assert(last !== undefined, 'a takeover is recorded with its own entry')
  const voters = last.voters.map(({ id }) => id)
  return { ...describe(options, null), ...last.outcome, voters, lastIndex: last.declaration.index }
}

function describe(
  { agent, detector }: SurvivorOptions,
  removals: PlannedTakeover['work'],
): TakeoverPlan {
  const { id, address, lastIndex } = agent.node.status()
  const idsOf = (members: Removals['kept'] = []) => members.map(member => member.id)
  return {
    node: id,
    address,
    lastIndex,
    // A cluster that manages its own CA admits hosts by join token.
    takesTokens: agent.config.caKey !== undefined,
    changed: removals !== null,
    // This counts the writes in the log that are not known to be committed.
    undecided: removals?.remains.undecided ?? 0,
    isComplete: removals?.isComplete ?? true,
    supersededBy: detector.supersededBy,
    voters: idsOf(removals?.voters),
    dropped: idsOf(removals?.dropped),
    kept: idsOf(removals?.kept),
  }
}

interface PlannedTakeover {
  readonly plan: TakeoverPlan
  /** The removals to make, or null if nothing is to be done. */
  readonly work: (Removals & { readonly remains: Remains }) | null
}

// Decides whether this voter may take over (`raft-nginx takeover`), that is, continue as the only
// voter after the others are lost. It also decides which other members may stay.

/** A takeover was refused, and nothing was changed. The message is for the operator. */
export class TakeoverRefused extends Error {
  override readonly name = 'TakeoverRefused'
}

export interface TakeoverInput {
  readonly self: NodeId
  /** What this node's log holds: its configurations, oldest first, and its entries. */
  readonly remains: Remains
  /**
   * The reply of each other member. Its `standing` says whether the member has a leader, and which
   * log entry it has applied last. Members that did not respond are missing.
   */
  readonly answers: ReadonlyMap<NodeId, StandingReply>
  /** True if another voter has taken over before, and the operator has given `--force`. */
  readonly isForced: boolean
}

export interface Removals {
  /** Whether this node is certain to have every acknowledged write. */
  readonly isComplete: boolean
  /** The other voters. They are all removed. */
  readonly voters: readonly Member[]
  /** The non-voting members that are removed, because they may have entries that this log lacks. */
  readonly dropped: readonly Member[]
  /** The non-voting members that stay. */
  readonly kept: readonly Member[]
}

/** Returns the other members, according to the newest configuration in the log. */
function otherMembersInLog({ configurations }: Remains, self: NodeId): Member[] {
  return configurations.at(-1)?.members.filter(({ id }) => id !== self) ?? []
}

/**
 * Checks that a takeover is needed and safe, and returns the members to remove and to keep.
 * @throws TakeoverRefused
 */
export function planRemovals(input: TakeoverInput): Removals {
  const { self, remains: ownLog, answers, isForced } = input
  const { configurations } = ownLog
  const newest = configurations.at(-1)
  if (newest === undefined || !isVoter(newest, self)) {
    throw new TakeoverRefused(`${self} is not a voter, so it cannot take over. Run this on a voter`)
  }

  const others = otherMembersInLog(ownLog, self)
  const voters = others.filter(({ id }) => isVoter(newest, id))
  if (voters.length === 0) {
    throw new TakeoverRefused(
      `${self} is the only voter, so it needs no takeover: see raft-nginx status`,
    )
  }

  const running = voters.find(({ id }) => answers.has(id))
  if (running !== undefined) {
    throw new TakeoverRefused(
      `the voter ${running.id} is still running, so a takeover would make two clusters. "raft-nginx status" says why there is no leader. To take over anyway, first run on ${running.id}: sudo systemctl stop raft-nginx`,
    )
  }

  const follower = others.find(({ id }) => answers.get(id)?.standing?.hasLeader)
  if (follower !== undefined) {
    throw new TakeoverRefused(
      `${follower.id} follows a leader, so a majority exists and ${self} is only cut off from it. Check the network`,
    )
  }

  // A member is ahead if it has applied an entry that this node's log lacks.
  const isAhead = ({ id }: Member): boolean => {
    const applied = answers.get(id)?.standing?.applied
    if (applied === undefined) return false
    return !ownLog.includes({ index: asLogIndex(applied.index), term: asTerm(applied.term) })
  }

  // Normally a voter that is part of every quorum has all committed entries. But its disk may have
  // been restored from an earlier copy. So the log counts as complete only if no other member is
  // ahead of it.
  const isComplete =
    !isForced &&
    !others.some(isAhead) &&
    configurations.every(configuration => isInEveryQuorum(configuration, self))

  // A member that is ahead must be removed, because it has applied entries that the new cluster will never have. A
  // member that has not reported its last applied entry may stay only if three conditions hold: it is a replica (role
  // `edge`), this node's log is complete, and the cluster is not below `FLOOR_LEVEL`, to which a takeover raises it.
  const mayStay = (member: Member): boolean =>
    answers.get(member.id)?.standing
      ? !isAhead(member)
      : isComplete && member.role === 'edge' && newest.featureLevel >= FLOOR_LEVEL
  const nonVoters = others.filter(member => !voters.includes(member))
  return {
    isComplete,
    voters,
    dropped: nonVoters.filter(member => !mayStay(member)),
    kept: nonVoters.filter(mayStay),
  }
}

/**
 * Whether nothing can be committed without this voter. That holds with one or two voters, because a
 * majority of two needs both.
 */
function isInEveryQuorum(configuration: Configuration, id: NodeId): boolean {
  return voterSetsOf(configuration).some(voters => voters.length <= 2 && voters.includes(id))
}
