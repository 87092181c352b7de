/**
 * Handles `raft-nginx join` with a token for edges, on a voter. The voter verifies that the host (the "applicant") has
 * the token and its own private key, lets the leader decide, and responds. The host sends two requests:
 *
 *     check   The leader picks a free name (admission.ts). The voter connects back to the
 *             host, to see whether other edges could fetch changes from it (its "feed"), and sends
 *             name, voters and settings.
 *     join    Repeats the check with the address of the host's feed. The leader adds the host to
 *             the roster, the list of all edges.
 *
 * An edge gets no certificate and no secret. The cluster's CA only signs the response, so that the
 * edge can trust the voters' public keys in it.
 *
 * The host's request is an "application", and the voter's response a "welcome". Both travel as a
 * `ProvenMessage`: a text with its signature. `TokenFacts` are a token's hash, role and expiry.
 */

import { connect } from 'node:net'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { EDGES_PER_ENTRY_MAX, type EdgeRegistry } from '../../server/edges/roster/registry.ts'
import type { Ca } from './ca.ts'
import {
  type AdmittedEdge,
  type Applicant,
  EDGE_ADMISSION_PATH,
  type EdgeApplication,
  type EdgeWelcome,
  edgeApplication,
  edgeVerdicts,
  hasValidEdgeSignature,
  type ProvenMessage,
  type TokenFacts,
} from './messages.ts'
import {
  askLeader,
  commonWelcome,
  notAnApplication,
  type ReceptionOptions,
  requireListed,
  signedWelcome,
  verifyTokenProof,
} from './reception.ts'
import { JoinRefused, requireAuthority } from './registrar.ts'

/** The maximum number of hosts that wait for admission. Further hosts are told to try again. */
const WAITING_MAX = 2_000
const PROBE_MS = 1_500
const CA_CACHE_MS = 1_000

/** The CA, and the fields that are the same in every response. */
interface CachedCa {
  readonly authority: Ca
  readonly common: Pick<EdgeWelcome, 'cluster' | 'authorities' | 'settings' | 'via'>
  /** The time until which this is cached, in monotonic ms. */
  readonly until: number
}

interface QueuedApplicant {
  readonly token: TokenFacts
  readonly applicant: Applicant
  resolve(admitted: AdmittedEdge): void
  reject(error: unknown): void
}

/** Parses an edge's application, or returns null if the message is not from a new edge. */
export function parseEdgeApplication({ message }: ProvenMessage): EdgeApplication | null {
  return parsedOrNull(() => edgeApplication.parse(JSON.parse(message)))
}

export class EdgeReception {
  readonly #options: ReceptionOptions
  readonly #edges: EdgeRegistry
  #waiting: QueuedApplicant[] = []
  #isSending = false
  #cachedCa: CachedCa | null = null

  constructor(options: ReceptionOptions, edges: EdgeRegistry) {
    this.#options = options
    this.#edges = edges
  }

  /**
   * Answers an `EdgeApplication` with a signed `EdgeWelcome`.
   * @param sender the IP address from which the request came
   * @throws JoinRefused
   */
  async admit(request: ProvenMessage, sender: string | undefined): Promise<ProvenMessage> {
    const { clock } = this.#options
    const { authority, common } = this.#readCa()
    const application = parseEdgeApplication(request)
    if (application === null || !hasValidEdgeSignature(application)) throw notAnApplication()
    // This throws unless the request was signed with the token.
    const token = verifyTokenProof(request, application.token, 'edge', { authority, clock })

    await requireListed(this.#options, token, 'edge')

    const { step, names, key, address, level, probe } = application
    const admitted = await this.#enqueue(token, { step, names, key, address, level })
    const voters = await this.#edges.knownVoters()
    if (voters.length === 0) {
      const problem =
        "edges cannot join yet, because no voter has published the public key by which edges verify it. Try again; if this persists, see the voters' logs"
      throw new JoinRefused('CHANGE_PENDING', problem)
    }

    // Strip the prefix `::ffff:` from an IPv4-mapped IPv6 address.
    const host = sender?.replace(/^::ffff:(?=\d+\.)/, '')
    const welcome: EdgeWelcome = {
      ...admitted,
      ...common,
      // The companion is the process that installs config sync's nginx files. If it runs on this voter, the cluster
      // uses config sync.
      ...(this.#options.hasCompanion() && { hasCompanion: true }),
      voters,
      // `reachedAt` is the address at which the voter could connect back to the applicant.
      reachedAt: host && probe && (await respondsWithNonce(host, probe)) ? host : null,
    }
    return signedWelcome(request, welcome, authority)
  }

  /**
   * Reads the CA's files. The result is cached briefly, because reading the files is the slowest
   * part of a request.
   */
  #readCa(): CachedCa {
    const { config, clock } = this.#options
    if (this.#cachedCa !== null && clock.now() < this.#cachedCa.until) return this.#cachedCa
    const authority = requireAuthority(this.#options)
    const common = { ...commonWelcome(this.#options), via: config.nodeId }
    this.#cachedCa = { authority, common, until: clock.now() + CA_CACHE_MS }
    return this.#cachedCa
  }

  /** Queues an applicant for the next batch, and resolves with the leader's decision. */
  #enqueue(token: TokenFacts, applicant: Applicant): Promise<AdmittedEdge> {
    if (this.#waiting.length >= WAITING_MAX)
      throw new JoinRefused('CHANGE_PENDING', 'too many hosts are joining. Try again')
    return new Promise((resolve, reject) => {
      this.#waiting.push({ token, applicant, resolve, reject })
      if (!this.#isSending) void this.#sendBatches()
    })
  }

  /**
   * Sends the waiting applications in batches, one request at a time. Each request is a new
   * connection to the leader's Raft port, and thousands of hosts that join at once must not flood
   * that port.
   */
  async #sendBatches(): Promise<void> {
    this.#isSending = true
    for (let [first] = this.#waiting; first !== undefined; [first] = this.#waiting) {
      const { token } = first
      const withSameToken = this.#waiting.filter(queued => queued.token.hash === token.hash)
      const batch = withSameToken.slice(0, EDGES_PER_ENTRY_MAX)
      this.#waiting = this.#waiting.filter(queued => !batch.includes(queued))
      await this.#sendBatch(token, batch).catch(error => {
        for (const queued of batch) queued.reject(error)
      })
    }
    this.#isSending = false
  }

  async #sendBatch(token: TokenFacts, batch: readonly QueuedApplicant[]): Promise<void> {
    const body = { token, applicants: batch.map(({ applicant }) => applicant) }
    const reply = await askLeader(this.#options, EDGE_ADMISSION_PATH, body)
    for (const [index, verdict] of edgeVerdicts.parse(JSON.parse(reply)).verdicts.entries()) {
      if ('code' in verdict) batch[index]?.reject(new JoinRefused(verdict.code, verdict.why))
      else batch[index]?.resolve(verdict)
    }
  }
}

/**
 * Connects to the applicant's port, and returns whether it responds with the nonce. The nonce is
 * needed because, behind NAT, another host may listen there. The probe cannot be aimed at other
 * hosts: the voter connects only to the address that the request came from, and sends no data.
 */
function respondsWithNonce(
  host: string,
  { port, nonce }: NonNullable<EdgeApplication['probe']>,
): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connect({ host, port, signal: AbortSignal.timeout(PROBE_MS) })
    let received = ''
    socket.on('data', chunk => {
      received += chunk.toString('latin1')
      if (received.length >= nonce.length) socket.destroy()
    })
    socket.on('error', () => {}).on('close', () => resolve(received === nonce))
  })
}
