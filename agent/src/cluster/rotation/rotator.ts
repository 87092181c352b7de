/**
 * Drives `raft-nginx rotate`, which replaces the secrets that a stolen host could know. The state
 * is in the ledger, a small table in Raft's configuration. The leader runs the steps one after
 * another (`steps.ts`), and a new leader continues from the stored state. A step ends only when
 * every member has done its own work for that step (`member.ts`), so no member is ever more than
 * one step ahead of another.
 *
 *     ca-keys      each member makes a new key; the leader makes a CA, and certifies those keys
 *     ca-trust     members trust both CAs
 *     ca-switch    members use their new certificates
 *     ca-retire    members trust only the new CA, and delete the old CA's key
 *     ca-share     voters fetch the new CA's key; old node keys and join tokens become invalid
 *     key-share    the leader adds a key to the key file (certificates.key), and members fetch it
 *     key-switch   the private keys in the store are encrypted with that key
 *     account      a new ACME account key is stored
 *     sites        each certificate becomes due for renewal, with a new key
 *     issue        waits for the ACME CAs and the gateways; revokes old certificates if asked to
 *
 * A removed host must never learn a new secret. That host may have the old CA's key, and could sign
 * a certificate for itself. So while the old CA is trusted, a member is accepted only with a key
 * that the ledger records for it, and no secret is sent. The host also has the old key file. So the
 * new keys of the ACME account and of sites are created only after `key-switch`.
 *
 * The operator chooses parts, which are groups of secrets: `ca`, `key-file`, `account` and `sites`.
 * The key file encrypts the private keys in the store. An `Item` is a line of the status, with
 * `what` and `why`.
 */

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cancel } from '../../lib/os/clock.ts'
import { fingerprintOf } from '../../lib/os/key-pairs.ts'
import { withoutOverlap } from '../../lib/os/one-at-a-time.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { sendToOperatorPort } from '../../platform/agent-client.ts'
import { askAgent } from '../../platform/gather/members.ts'
import { LedgerRefused } from '../../platform/ledger.ts'
import { LEDGER_CONFLICT, type LedgerEdit } from '../../raft/ledger.ts'
import type { Agent } from '../../server/feature.ts'
import { ifSiteManagerAway } from '../../server/site-manager/away.ts'
import type { FeatureProblem } from '../../types/problems.ts'
import {
  type Item,
  type Kind,
  MEMBER_PATH,
  memberReport,
  PARTS,
  type RotationRequest,
  type RotationStatus,
} from '../../types/rotation.ts'
import { readCertificates } from '../join/feature.ts'
import { rotationIn, stateEdits } from './ledger-lines.ts'
import {
  type Needs,
  operatorCredentialsAdvice,
  possibleParts,
  secretsLeftToOperator,
} from './left-overs.ts'
import { RotationMember, sitesOf } from './member.ts'
import {
  isPastPointOfNoReturn,
  isReplaced,
  isRunning,
  type MemberStepResponse,
  type Rotation,
  type RotationStart,
  rotationForRequest,
  stepIdOf,
  withConfirmed,
  withRevocation,
} from './plan.ts'
import { secretsProblems } from './problems.ts'
import { takeStep } from './steps.ts'

const TICK_MS = 250
/**
 * The longest pause between two attempts at a step. The pause doubles while the step has to wait,
 * and a request for the status resets it.
 */
const PAUSE_MS_MAX = 5_000
/**
 * The wait after credential files have changed. Each host also runs a relay, a process that passes
 * nginx's requests to other nodes while the agent is down. The relay uses the same files, and
 * notices the change within this time.
 */
const SETTLE_MS = 1_500
/** The timeout for a member's report. */
const MEMBER_TIMEOUT_MS = 8_000

/**
 * Drives a rotation. Its methods for operators run on the leader, and throw `LedgerRefused` or
 * `WriteFailed`.
 */
export class Rotator {
  readonly member: RotationMember
  readonly #agent: Agent
  /**
   * The services of other features: `tokens`, and `sites` for the secrets of the sites'
   * certificates.
   */
  readonly #needs: Needs
  /** What the last attempt had to wait for, and at which step (`stepIdOf`). */
  #waiting: { readonly at: string; readonly items: readonly Item[] } = { at: '', items: [] }
  #pauseMs = 0

  constructor(agent: Agent, tokens: Needs['tokens']) {
    this.#agent = agent
    this.#needs = { tokens, sites: sitesOf(agent) }
    this.member = new RotationMember(agent, this.#needs.sites)
  }

  /** @returns a function that stops the rotator */
  run(): Cancel {
    const { node, clock } = this.#agent
    let endedAt = 0
    const leadIfDue = async (): Promise<void> => {
      const { role, ready } = node.status()
      if (role !== 'leader' || !ready || clock.now() < endedAt + this.#pauseMs) return
      await this.#lead()
      endedAt = clock.now()
    }
    return clock.every(TICK_MS, withoutOverlap(leadIfDue))
  }

  async status(): Promise<RotationStatus> {
    // An operator is watching, so the next attempt should not wait.
    this.#pauseMs = 0
    return this.#describe(rotationIn(this.#agent.ledger))
  }

  problems(): FeatureProblem[] {
    const { config, node, ledger } = this.#agent
    const { role, ready, members } = node.status()
    if (role !== 'leader' || !ready) return []
    // Returns the fingerprints of the CAs that this node trusts.
    const authorities = () =>
      (parsedOrNull(() => readCertificates(config))?.authorities ?? []).map(({ publicKey }) =>
        fingerprintOf(publicKey),
      )
    const waiting = this.#waitingIn(rotationIn(ledger))
    return secretsProblems({ lines: ledger, members, authorities, waiting })
  }

  /** Begins a rotation, or goes on with the one under way. */
  async startOrResume(request: RotationRequest, isPreview = false): Promise<RotationStatus> {
    const { config, ledger } = this.#agent

    const possible = possibleParts(config, this.#needs)
    const { parts = PARTS } = request
    if (!parts.some(part => possible.includes(part))) {
      // If the operator supplies the agents' credentials, the refusal says how to replace them.
      const advice = parts.includes('ca') ? operatorCredentialsAdvice(config) : null
      const none = `this cluster has no secrets of these kinds: ${parts.join(', ')}`
      throw new LedgerRefused(advice ? `${advice.what}: ${advice.why}` : none)
    }

    const plan = (current: Rotation | null) =>
      rotationForRequest(current, request, { ...this.#rotationStart(), possible })
    const before = rotationIn(ledger)
    const next = isPreview ? plan(before) : await this.#change(plan)
    return { ...(await this.#describe(next)), isResumed: next.id === before?.id }
  }

  /**
   * Requests the revocation of the sites' old certificates: those that are already replaced, and
   * those that the running rotation will replace.
   */
  async revoke(): Promise<RotationStatus> {
    const { revocable = [] } = (await this.#needs.sites?.call('progress')) ?? {}
    return this.#update(current => {
      const hasAny = revocable.length > 0 || current?.parts.includes('sites')
      if (current !== null && hasAny) return withRevocation(current)
      throw new LedgerRefused(
        "there is nothing to revoke: no rotation has replaced a site's certificate",
      )
    })
  }

  /**
   * Records the operator's confirmation that these kinds of secrets, which a rotation cannot
   * replace, are newer than the theft.
   */
  async confirm(kinds: readonly Kind[]): Promise<RotationStatus> {
    return this.#update(current => {
      if (current !== null) return withConfirmed(current, kinds)
      throw new LedgerRefused('no secrets have been replaced: run "raft-nginx rotate" first')
    })
  }

  async cancel(): Promise<RotationStatus> {
    return this.#update(current => {
      if (!isRunning(current)) throw new LedgerRefused('no rotation is under way')
      // The point of no return is passed while the members are switching to the new CA.
      if (!isPastPointOfNoReturn(current)) return { ...current, isCancelled: true }
      throw new LedgerRefused(
        'the members are switching to the new CA, so the rotation cannot be cancelled: see "raft-nginx rotate status"',
      )
    })
  }

  async #update(plan: (current: Rotation | null) => Rotation): Promise<RotationStatus> {
    return this.#describe(await this.#change(plan))
  }

  /** Stores the state that `plan` computes from the current one, and retries after a conflict. */
  async #change(plan: (current: Rotation | null) => Rotation): Promise<Rotation> {
    for (let attempt = 0; attempt < 5; attempt++) {
      const current = rotationIn(this.#agent.ledger)
      const next = plan(current)
      if (await this.#store(current, next)) return next
      await sleep(TICK_MS / 5)
    }
    throw new LedgerRefused(LEDGER_CONFLICT)
  }

  /** Stores `next` with further edits. Returns false if the ledger no longer holds `before`. */
  async #store(
    before: Rotation | null,
    next: Rotation,
    more: readonly LedgerEdit[] = [],
  ): Promise<boolean> {
    const { ledger, logger } = this.#agent
    if (!(await ledger.change([...stateEdits(ledger, before, next), ...more]))) return false
    this.#pauseMs = 0
    const { step, parts, isCancelled } = next
    if (isCancelled || before?.step !== step || before.id !== next.id) {
      logger.info({ parts }, `rotation of secrets: ${isCancelled ? 'cancelled' : step}`)
    }
    return true
  }

  /** Tries the next step as the leader. It never rejects. */
  async #lead(): Promise<void> {
    const rotation = rotationIn(this.#agent.ledger)
    const attempt = isRunning(rotation) ? this.#step(rotation) : this.#replaceSpent()
    const items = await attempt.catch(error => [{ what: 'the leader', why: messageOf(error) }])
    this.#waiting = { at: rotation === null ? '' : stepIdOf(rotation), items }
    this.#pauseMs = items.length === 0 ? 0 : Math.min(2 * this.#pauseMs + TICK_MS, PAUSE_MS_MAX)
  }

  /**
   * Tries the current step, and stores the next state if the step is done. Returns the things that
   * the step still waits for.
   */
  async #step(rotation: Rotation): Promise<readonly Item[]> {
    const outcome = await takeStep(
      {
        ...this.#agent,
        sites: this.#needs.sites,
        rotationStart: () => this.#rotationStart(),
        askMembers: () => this.#askMembers(),
        settle: () => sleep(SETTLE_MS),
      },
      rotation,
    )
    if ('waiting' in outcome) return outcome.waiting
    // If the members have changed during the step, its result is dropped. The next attempt adapts
    // the rotation to the new members.
    const hasSameMembers = this.#rotationStart().members.join() === outcome.next.members.join()
    if (hasSameMembers) await this.#store(rotation, outcome.next, outcome.edits)
    return []
  }

  /**
   * Starts a rotation automatically once the operator has removed the cluster's last certificate.
   * The key file's key and the ACME account key then count as "spent". The rotation replaces both,
   * so that certificates that are added later do not depend on the old keys.
   */
  async #replaceSpent(): Promise<Item[]> {
    const { sites } = this.#needs
    if (await sites?.call('areKeysSpent')) {
      await this.startOrResume({ parts: ['key-file', 'account'] })
      await sites?.call('clearSpent')
    }
    return []
  }

  #askMembers(): Promise<MemberStepResponse[]> {
    const { node, peers } = this.#agent
    const { id: ownId, members } = node.status()
    const question = { path: MEMBER_PATH, timeoutMs: MEMBER_TIMEOUT_MS, parse: memberReport.parse }
    const responses = members.map(member => {
      const { id } = member
      // `peers.send` uses the other agent's encrypted port. It is null if agents do not
      // authenticate each other.
      const pendingReport =
        id === ownId
          ? this.member.doStepAndReport()
          : askAgent(peers.send ?? sendToOperatorPort, member, question)
      return pendingReport.then(
        report => ({ id, report }),
        error => ({ id, report: null, failure: messageOf(error) }),
      )
    })
    return Promise.all(responses)
  }

  #waitingIn(rotation: Rotation | null): Item[] {
    const { at, items } = this.#waiting
    return isRunning(rotation) && at === stepIdOf(rotation) ? [...items] : []
  }

  #rotationStart(): RotationStart {
    const { members, appliedIndex: index } = this.#agent.node.status()
    const since = this.#agent.clock.clusterMs()
    return { id: randomUUID(), since, index, members: members.map(({ id }) => id).sort() }
  }

  async #describe(rotation: Rotation | null): Promise<RotationStatus> {
    const blank = { since: null, step: null, parts: [], waiting: [], left: [], revocable: 0 }
    if (rotation === null) return { state: 'none', members: [], ...blank }
    const { step, since, parts, isCancelled } = rotation
    const isOver = isCancelled || step === 'ended'
    const progress = await this.#needs.sites?.call('progress').catch(ifSiteManagerAway(() => null))
    const finalState = isCancelled ? 'cancelled' : 'ended'
    return {
      state: isOver ? finalState : 'running',
      since: new Date(since).toISOString(),
      step: isOver ? null : step,
      parts: parts.map(name => ({ name, isReplaced: isReplaced(rotation, name) })),
      members: [...rotation.members],
      waiting: this.#waitingIn(rotation),
      // `left` lists the secrets that only the operator can replace.
      left: await secretsLeftToOperator(this.#agent, this.#needs, rotation),
      revocable: progress?.revocable.length ?? 0,
    }
  }
}
