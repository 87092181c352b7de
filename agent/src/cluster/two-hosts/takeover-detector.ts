/**
 * In a takeover, one voter (the survivor) removes the other voters and continues alone.
 * `TakeoverDetector` detects that this node was removed in that way, or that a removed voter is
 * running again. `raft-nginx status` reports the findings. The detector sends requests in only two
 * cases:
 *
 * - If a member cannot connect to a voter, it asks that voter whether it has taken over. A signed
 *   declaration proves a takeover. The member is then "superseded", and is fenced: it takes no
 *   further part in Raft, so that the old voters cannot form a majority again.
 * - After a takeover, the remaining voters ask the removed voters, and report each one that runs
 *   with its old data.
 *
 * A removed host must never be able to fence the survivor. So a node accepts a declaration only
 * from a host that is still a voter in its own configuration. If two voters have both taken over,
 * each has removed the other. Both then keep running and report that there are two clusters, and
 * the operator chooses one.
 *
 * A host's response has its `standing`: whether it has a leader, which takeovers it knows, and a
 * digest that identifies its data directory (`data`). A declaration lists the removed hosts by
 * these digests, in `lost`.
 */
import { join } from 'node:path'
import { replaceDurably } from '../../lib/os/files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Agent } from '../../server/feature.ts'
import type { MemberStatus } from '../../store/api/node-api.ts'
import { systemDisk } from '../../store/log/disk.ts'
import type { Takeover } from '../../store/node/takeover.ts'
import { keysOf } from '../../store/peers/member-keys.ts'
import type { FeatureProblem } from '../../types/problems.ts'
import { readJsonFile, removeIfPresent } from '../repair/repair-files.ts'
import { type Declaration, declaration } from './api-types.ts'
import {
  type AskStanding,
  incarnationDigest,
  isAheadOf,
  isSignedBy,
  type LostVoter,
  recordedTakeovers,
  type StandingReply,
} from './declarations.ts'
import { returnedHostProblem, secondClusterProblem, supersededProblem } from './words.ts'

/**
 * The file in the data directory in which a superseded node keeps the declaration that it has
 * accepted.
 */
const SUPERSEDED_FILE = 'superseded.json'
/** The pause between two rounds of requests to the unreachable and the removed voters. */
const ASK_MS = 3_000

export interface TakeoverDetectorOptions {
  readonly agent: Pick<
    Agent,
    'config' | 'identity' | 'node' | 'engine' | 'ledger' | 'clock' | 'logger'
  >
  readonly takeover: Pick<Takeover, 'isFenced'>
  readonly ask: AskStanding
}

/** A removed voter, with the takeover that removed it. */
interface RemovedVoter extends LostVoter {
  readonly declaration: Declaration
}

export class TakeoverDetector {
  readonly #options: TakeoverDetectorOptions
  readonly #file: string | null
  /** The declaration of the takeover that has superseded this node, if any. */
  #declaration: Declaration | null = null
  /** One problem for each removed voter that was found running with its old data. */
  #returnedProblems: readonly FeatureProblem[] = []
  /** The time of the next round in monotonic ms. It is Infinity while a round is running. */
  #askAt = Number.NEGATIVE_INFINITY

  constructor(options: TakeoverDetectorOptions) {
    const { inMemory, raftDir } = options.agent.config
    this.#options = options
    this.#file = inMemory ? null : join(raftDir, SUPERSEDED_FILE)
  }

  get supersededBy(): string | null {
    return this.#declaration?.by ?? null
  }

  /**
   * Reads the stored declaration, if any. A damaged file is ignored, since the node will get the
   * declaration from the survivor again.
   */
  async start(): Promise<void> {
    const stored = this.#file && (await readJsonFile(systemDisk, this.#file, declaration))
    if (stored && stored !== 'unreadable') this.#fence(stored)
  }

  problems(): FeatureProblem[] {
    const own = this.ownRemovalProblem()
    return own === null ? [...this.#returnedProblems] : [own]
  }

  /** Returns the problem to report if this node is superseded, and otherwise null. */
  ownRemovalProblem(): FeatureProblem | null {
    if (this.#declaration === null) return null
    const { config, node, engine } = this.#options.agent
    const { by } = this.#declaration
    const address = node.status().members.find(({ id }) => id === by)?.address ?? by
    // A cluster that manages its own CA admits hosts by join token.
    const survivor = { node: by, address, takesTokens: config.caKey !== undefined }
    // The node is ahead if it has applied log entries that the survivor lacks.
    const isAhead = isAheadOf(this.#declaration, engine.stateMachine.applied())
    return supersededProblem(config.nodeId, this.#declaration, survivor, isAhead)
  }

  /** Asks the missing and removed voters when that is due. Call it regularly. It never rejects. */
  async tick(): Promise<void> {
    const { agent, ask } = this.#options
    if (this.#declaration !== null || agent.clock.now() < this.#askAt) return
    const missing = this.#missingMembers()
    const lost = this.#removedVoters()
    if (missing.length + lost.length + this.#returnedProblems.length === 0) return

    this.#askAt = Number.POSITIVE_INFINITY
    const fenceChecks = missing.map(async member => {
      const answer = await ask(member)
      if (answer !== null) await this.fenceIfRemoved(answer)
    })

    const found = (await Promise.all(lost.map(voter => this.#problemAbout(voter)))).flat()
    for (const { name, risk, remedy } of found) {
      if (!this.#returnedProblems.some(known => known.name === name))
        agent.logger.error({}, `${risk}. ${remedy}`)
    }
    this.#returnedProblems = found
    await Promise.all(fenceChecks)
    this.#askAt = agent.clock.now() + ASK_MS
  }

  /** Fences this node if the response proves that a takeover has removed it. Never rejects. */
  async fenceIfRemoved(answer: StandingReply): Promise<void> {
    const accepted = answer.standing?.takeovers.find(candidate =>
      this.#supersedes(candidate, answer),
    )
    if (accepted === undefined || this.#declaration !== null) return
    this.#fence(accepted)
    if (this.#file === null) return
    await replaceDurably(this.#file, JSON.stringify(accepted)).catch(error =>
      this.#options.agent.logger.warn(
        {},
        `cannot write ${this.#file}, so after a restart this node will not remember that another host has taken over: ${messageOf(error)}`,
      ),
    )
  }

  /** Forgets that this node was superseded. Call it before the node takes over itself. */
  async unfence(): Promise<void> {
    if (this.#declaration === null) return
    if (this.#file !== null) {
      await removeIfPresent(systemDisk, this.#file)
      await systemDisk.syncDirectory(this.#options.agent.config.raftDir)
    }
    this.#declaration = null
    this.#options.takeover.isFenced = false
  }

  #fence(accepted: Declaration): void {
    this.#declaration = accepted
    this.#options.takeover.isFenced = true
    const problem = this.ownRemovalProblem()
    this.#options.agent.logger.error({}, `${problem?.risk}. ${problem?.remedy}`)
  }

  /**
   * Returns true if the declaration comes from one of this node's voters, and has removed this
   * node.
   */
  #supersedes(candidate: Declaration, { standing, isFromPeer }: StandingReply): boolean {
    const { identity, node, ledger } = this.#options.agent
    const author = node.status().members.find(({ id }) => id === candidate.by)
    // The role `edge` means a replica, which cannot take over.
    if (author === undefined || author.role === 'edge') return false
    if (!candidate.lost.includes(incarnationDigest(identity.incarnation))) return false
    // Ignore a takeover that this node's own ledger (the cluster's replicated records about hosts) already has. In that
    // case an operator has added the node again with its old data, and the node has caught up with the survivor.
    if (recordedTakeovers(ledger).some(({ declaration }) => declaration.at === candidate.at))
      return false

    // Without known keys there is no signature to check, so the declaration counts only if it comes
    // directly from its author, over the agents' own connection.
    const keys = keysOf(ledger, author.id)
    return keys.length > 0
      ? isSignedBy(candidate, keys)
      : isFromPeer && standing?.node === candidate.by
  }

  /**
   * Returns the members that may know of a takeover: the voters to which this node cannot connect, and the non-voting
   * members that refuse its connection. A replica may refuse the connection because the replica follows a survivor that
   * this node cannot reach.
   */
  #missingMembers(): MemberStatus[] {
    const { members, links } = this.#options.agent.node.status()
    return members.filter(({ id, role }) => {
      const link = links.find(({ peer }) => peer === id)
      return role === 'voter' ? Boolean(link?.lastError) : link?.refused
    })
  }

  /** Returns the removed voters that have not joined again. Only voters look for them. */
  #removedVoters(): RemovedVoter[] {
    const { node, ledger } = this.#options.agent
    const lost = recordedTakeovers(ledger).flatMap(({ voters, declaration }) =>
      voters.map(voter => ({ ...voter, declaration })),
    )
    if (lost.length === 0) return lost
    const { id: self, members } = node.status()
    if (!members.some(({ id, role }) => id === self && role === 'voter')) return []
    const fullMembers = members.filter(({ role }) => role !== 'learner')
    return lost.filter(voter => fullMembers.every(({ raftBind }) => raftBind !== voter.raftBind))
  }

  /** Asks a removed voter, and returns a problem if it runs with its old data. */
  async #problemAbout(voter: RemovedVoter): Promise<FeatureProblem[]> {
    const { agent, ask } = this.#options
    const answer = await ask(voter)
    // An agent that responds with an error is assumed to have the old data.
    if (answer === null || (answer.standing?.data ?? voter.data) !== voter.data) return []
    const { id, address } = agent.node.status()
    const survivor = { node: id, address, takesTokens: agent.config.caKey !== undefined }
    const { standing } = answer
    if (standing?.hasLeader) return [secondClusterProblem(voter.id, survivor)]
    const isAhead = standing !== null && isAheadOf(voter.declaration, standing.applied)
    return [returnedHostProblem(voter.id, survivor, isAhead)]
  }
}
