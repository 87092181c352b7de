/**
 * Checks and carries out a takeover on this node, for the routes behind `raft-nginx takeover`. In a
 * takeover, this voter removes the lost voters and continues as the only one. plan.ts decides which
 * members are removed, and node/takeover.ts changes the Raft log.
 */

import { pollUntil, waitFor } from '../../lib/os/wait.ts'
import { assert } from '../../lib/pure/assert.ts'
import { NO_LINES } from '../../raft/ledger.ts'
import type { Agent } from '../../server/feature.ts'
import type { Remains, Takeover } from '../../store/node/takeover.ts'
import type { TakeoverPlan } from './api-types.ts'
import {
  type AskStanding,
  appendTakeoverEdit,
  incarnationDigest,
  recordedTakeovers,
  signDeclaration,
} from './declarations.ts'
import { otherMembersInLog, planRemovals, type Removals, TakeoverRefused } from './plan.ts'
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
