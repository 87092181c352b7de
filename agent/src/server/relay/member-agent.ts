/** The agent of one member as the relay sees it: what it last reported, and the requests under way to it. */

import type { IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { z } from 'zod'
import type { AgentLink, Delivery, RelayedRequest } from './agent-link.ts'
import { type KnownMember, knownMember } from './member-file.ts'

/** An agent's response to `GET /readyz?noleader`. That route needs no token, and agents of all releases have it. */
export interface Report {
  /** it is not quarantined, and has caught up with its leader if it knows one */
  readonly servesReads: boolean
  readonly leader: string | null
  readonly term: number
  readonly appliedIndex: number
}

/** An agent that takes longer to report counts as lost, with all requests under way to it. */
const PROBE_TIMEOUT_MS = 5_000
/** An agent that takes longer to report gets no new requests. */
const SILENT_MS = 500
const REPORT_VALID_MS = 1_000

const briefStatus = z.object({ leader: z.object({ id: z.string(), http: z.string() }) })

export class MemberAgent {
  readonly member: KnownMember
  readonly #link: AgentLink
  readonly #underWay = new Map<AbortController, RelayedRequest>()
  #report: Report | null = null
  #probeEndedAt = Number.NEGATIVE_INFINITY
  /** null: no probe is under way */
  #probeBeganAt: number | null = null

  constructor(member: KnownMember, link: AgentLink) {
    this.member = member
    this.#link = link
  }

  /** Null: the agent is down, or was not asked lately. */
  get report(): Report | null {
    return this.#isKnown && !this.isSilent ? this.#report : null
  }

  /** Nothing recent is known, and its report may come any moment. */
  get isAwaited(): boolean {
    return !this.#isKnown && !this.isSilent
  }

  get isSilent(): boolean {
    return this.#probeBeganAt !== null && performance.now() - this.#probeBeganAt > SILENT_MS
  }

  get isInUse(): boolean {
    return this.#underWay.size > 0
  }

  get #isKnown(): boolean {
    return performance.now() - this.#probeEndedAt < REPORT_VALID_MS
  }

  /** Whether its last report is older than this, and no new one was asked for. */
  needsProbe(maxAgeMs: number): boolean {
    return this.#probeBeganAt === null && performance.now() - this.#probeEndedAt >= maxAgeMs
  }

  async probe(): Promise<void> {
    this.#probeBeganAt = performance.now()
    const timeout = AbortSignal.timeout(PROBE_TIMEOUT_MS)
    const response = await this.#get('/readyz?noleader', timeout)
    this.#report = typeof response === 'string' ? null : reportIn(response.resume(), this.member)
    this.#probeBeganAt = null
    this.#probeEndedAt = performance.now()
    if (timeout.aborted) for (const attempt of this.#underWay.keys()) attempt.abort()
  }

  /** The addresses of the leader that this agent knows; null if it does not tell them. */
  async askForLeader(): Promise<KnownMember | null> {
    const read = async (target: string): Promise<unknown> => {
      const response = await this.#get(target, AbortSignal.timeout(PROBE_TIMEOUT_MS))
      return typeof response === 'string' ? null : json(response).catch(() => null)
    }
    const [brief, raftBind] = await Promise.all(['/status?brief=1', '/v1/status/leader'].map(read))
    const leader = briefStatus.safeParse(brief).data?.leader
    return knownMember.safeParse({ id: leader?.id, address: leader?.http, raftBind }).data ?? null
  }

  /** After a request that it refused or did not answer: it gets no more until it has reported again. */
  forgetReport(): void {
    this.#probeEndedAt = Number.NEGATIVE_INFINITY
  }

  /** @param signal aborted when the response is no longer needed */
  async send(request: RelayedRequest, signal: AbortSignal): Promise<Delivery> {
    const attempt = new AbortController()
    const abort = () => attempt.abort()
    const onEnd = () => {
      this.#underWay.delete(attempt)
      signal.removeEventListener('abort', abort)
    }
    this.#underWay.set(attempt, request)
    signal.addEventListener('abort', abort)
    const delivery = await this.#link.send(request, attempt.signal)
    if (typeof delivery === 'string' || delivery.closed) onEnd()
    else delivery.once('close', onEnd)
    return delivery
  }

  abandonImpatientRequests(): void {
    for (const [attempt, { isPatient }] of this.#underWay) if (!isPatient) attempt.abort()
  }

  close(): void {
    this.#link.close()
  }

  #get(target: string, signal: AbortSignal): Promise<Delivery> {
    const headers = ['Host', 'raft-nginx']
    return this.#link.send({ method: 'GET', target, headers, body: null }, signal)
  }
}

/** Null if something else answers at the member's address, or if its node has not started. */
function reportIn({ statusCode, headers }: IncomingMessage, { id }: KnownMember): Report | null {
  if (headers['x-raft-node'] !== id || (statusCode !== 200 && statusCode !== 503)) return null
  const leader = headers['x-raft-leader']
  const appliedIndex = Number(headers['x-raft-index'])
  return {
    // A node that waits to join knows no leader either, and has no data.
    servesReads: statusCode === 200 && appliedIndex > 0,
    leader: typeof leader === 'string' ? leader : null,
    term: Number(headers['x-raft-term']),
    appliedIndex,
  }
}
