/**
 * Handles `raft-nginx join` of a new member, on a voter. It checks the proof of the join token,
 * lets the leader add the host, and responds with a `Welcome`: the host's name, its certificate,
 * the members and the settings. `edge-reception.ts` does the same for edges, and shares the
 * functions at the end of this file.
 *
 * The host's request is an `Application` with one of three steps: `check` changes nothing, `join`
 * adds the member, and `withdraw` removes it again. Request and response travel as a
 * `ProvenMessage`: a text with its signature, the "proof". The ledger is the cluster's replicated
 * records about hosts, and lists the join tokens.
 */

import { createPublicKey, type KeyObject } from 'node:crypto'
import type { Clock } from '../../lib/os/clock.ts'
import { fingerprintOf, isP256 } from '../../lib/os/key-pairs.ts'
import { parseHostPort } from '../../lib/os/sockets.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { problemDetail } from '../../platform/agent-client.ts'
import { JOIN_TOKEN_PREFIX } from '../../platform/join-records.ts'
import { wrapKeyFile } from '../../platform/key-file.ts'
import type { Ledger } from '../../platform/ledger.ts'
import { asNodeId, type NodeId } from '../../raft/types.ts'
import { TOKEN_NOT_LISTED_TEXT, tokenRefusal, wantedRole } from './admission.ts'
import { type Ca, certifyNodeKey, readCertificates } from './ca.ts'
import { isTokenForCa, isValidTokenProof, readTokenFacts, type TokenRole } from './join-token.ts'
import {
  ADMISSION_PATH,
  type AdmissionRequest,
  type Application,
  admissionReply,
  application,
  JOIN_TOKENS_PATH,
  type ProvenMessage,
  signStatement,
  type TokenFacts,
  type Welcome,
} from './messages.ts'
import {
  EnrolmentRefused,
  noLeaderError,
  type Registrar,
  type RegistrarOptions,
} from './registrar.ts'
import { sharedSettings } from './shared-settings.ts'
import { recordWaitingTokens } from './waiting-tokens.ts'

/** The timeout of a request to the leader. */
const LEADER_TIMEOUT_MS = 15_000
/** The leader's refusals that a retry cannot change. */
const FINAL_CODES = ['BAD_JOIN_TOKEN', 'BAD_CHANGE', 'ROLE_REQUIRED'] as const

type VerifiedApplication = Omit<Application, 'token'> & Pick<AdmissionRequest, 'token'>

export interface ReceptionOptions extends RegistrarOptions {
  readonly ledger: Ledger
  /** The path of `peer_tls.ca_key`. */
  readonly caKey: string
  /**
   * Whether this host runs the companion, the process that writes nginx's files for config sync.
   */
  readonly hasCompanion: () => boolean
}

export class Reception {
  readonly #options: ReceptionOptions
  /** Reads the cluster's CA, and lets this node catch up with the log. */
  readonly #registrar: Registrar
  #recording: Promise<void> | null = null

  constructor(options: ReceptionOptions, registrar: Registrar) {
    this.#options = options
    this.#registrar = registrar
  }

  /**
   * Answers an `Application` with a signed `Welcome`.
   * @throws EnrolmentRefused
   */
  async enrol(request: ProvenMessage): Promise<ProvenMessage> {
    const { config, members } = this.#options
    const authority = this.#registrar.requireAuthority()
    const { publicKey: pem, ...rest } = this.#verifiedApplication(request, authority)
    const publicKey = parseP256PublicKey(pem)
    const verified = { ...rest, key: fingerprintOf(publicKey) }
    const joins = verified.step === 'join'

    await this.#registrar.requireCurrentMembers()
    // The node is added before it gets a certificate. So if two hosts want the same name, the
    // leader refuses the second host before that host has a certificate for the name.
    const node = await this.#admit(verified)

    const welcome: Welcome = {
      cluster: config.clusterName,
      node,
      authorities: readCertificates(config).authorities.map(String),
      certificate: joins ? this.#certify(node, verified, publicKey, authority) : '',
      // This node comes first, because the new agent asks the members in this order and this node
      // is certainly running.
      members: members()
        .filter(({ address }) => address !== '')
        .sort((a, b) => Number(b.id === config.nodeId) - Number(a.id === config.nodeId))
        .map(({ id, address, raftBind }) => ({ id, address, raftBind })),
      ...(verified.labels && { takesLabels: true }),
      ...(this.#options.hasCompanion() && { hasCompanion: true }),
      settings: sharedSettings(config),
      // The key file holds the keys with which the sites' TLS private keys are encrypted. It is sent encrypted with the
      // new host's public key. If it cannot be sent, the new agent fetches the key when it needs it.
      keyFile: joins ? parsedOrNull(() => wrapKeyFile(config.certificates.keyFile, pem)) : null,
    }
    return signedWelcome(request, welcome, authority)
  }

  /**
   * Sends the leader the tokens that were made on this host while the cluster could not record them
   * (see `waiting-tokens.ts`). A token that the leader refuses for good is dropped.
   * @throws EnrolmentRefused if some tokens are still not recorded
   */
  sendWaitingTokens(): Promise<void> {
    const { caKey, clock, log } = this.#options
    this.#recording ??= recordWaitingTokens(caKey, clock.clusterMs(), async entry => {
      await askLeader(this.#options, 'POST', JOIN_TOKENS_PATH, entry).catch(
        (error: EnrolmentRefused) => {
          if (error.status !== 409) throw error
          log.warn(
            { token: entry.hash },
            `a join token that was created on this host is not valid: ${error.message}`,
          )
        },
      )
    }).finally(() => {
      this.#recording = null
    })
    return this.#recording
  }

  #verifiedApplication(request: ProvenMessage, authority: Ca): VerifiedApplication {
    const parsed = parsedOrNull(() => application.parse(JSON.parse(request.message)))
    if (parsed === null) {
      throw new EnrolmentRefused(
        'BAD_BODY',
        'the message is not a valid request from `raft-nginx join`',
      )
    }
    const { clock } = this.#options
    const token = verifyTokenProof(request, parsed.token, wantedRole(parsed), { authority, clock })
    return { ...parsed, token }
  }

  /** Asks the leader to carry out the application's step, and returns the host's name. */
  async #admit(verified: AdmissionRequest): Promise<NodeId> {
    const { token } = verified
    await this.sendWaitingTokens()
    // A token is verified with a public key in the token itself, so anybody can invent
    // such a token with a valid proof. Only the ledger shows whether a token is real. This check
    // keeps invented tokens away from the leader.
    if (!(await this.#isListed(token.hash))) {
      throw tokenRefusal(TOKEN_NOT_LISTED_TEXT, wantedRole(verified))
    }
    const reply = await askLeader(this.#options, 'POST', ADMISSION_PATH, verified)
    return asNodeId(admissionReply.parse(JSON.parse(reply)).node)
  }

  async #isListed(hash: string): Promise<boolean> {
    // This node catches up first, because the token may have been recorded a moment ago.
    await this.#registrar.requireCurrentMembers()
    return this.#options.ledger.get(JOIN_TOKEN_PREFIX + hash) !== null
  }

  #certify(node: NodeId, verified: AdmissionRequest, publicKey: KeyObject, ca: Ca): string {
    const { config, clock, log } = this.#options
    const { raftBind, token } = verified
    const details = { member: node, raftBind, token: token.hash }
    log.info(details, 'issuing a certificate to a host with a join token')
    const hosts = [parseHostPort(raftBind)?.host ?? '']
    const role = verified.voter ? 'voter' : 'replica'
    return certifyNodeKey(
      ca,
      { cluster: config.clusterName, node, role, hosts, publicKey },
      clock.clusterMs(),
    )
  }
}

/**
 * Sends a request to the leader, which may be this node, and returns the response's body. A refusal
 * whose code is not in `FINAL_CODES` becomes `CHANGE_PENDING`, so that the joining host tries
 * again.
 */
export async function askLeader(
  { node, send }: Pick<RegistrarOptions, 'node' | 'send'>,
  method: string,
  path: string,
  body?: object,
): Promise<string> {
  const { leader, members } = node.status()
  const to = members.find(({ id }) => id === leader)
  if (to === undefined) throw noLeaderError()

  const request = { method, path, signal: AbortSignal.timeout(LEADER_TIMEOUT_MS) }
  const response = await send(to, request, body ? JSON.stringify(body) : '').catch(error => {
    const problem = `the leader ${leader} does not answer: ${messageOf(error)}`
    throw new EnrolmentRefused('CHANGE_PENDING', problem)
  })

  if (response.status === 200) return response.body
  const code = FINAL_CODES.find(
    finalCode => finalCode === parsedOrNull(() => JSON.parse(response.body).code),
  )
  throw new EnrolmentRefused(code ?? 'CHANGE_PENDING', problemDetail(response.body))
}

/**
 * Verifies the request's proof of the token, and returns the fields of the token's id.
 * @throws EnrolmentRefused
 */
export function verifyTokenProof(
  { message, proof }: ProvenMessage,
  idText: string,
  wanted: TokenRole,
  { authority, clock }: { readonly authority: Ca; readonly clock: Clock },
): TokenFacts {
  const id = { id: Buffer.from(idText, 'base64url') }
  const refusal = (problem: string) => tokenRefusal(problem, wanted)
  if (!isTokenForCa(id, authority.certificate)) throw refusal('is for another cluster')
  if (!isValidTokenProof(id, message, proof)) throw refusal('is not valid')
  const token = readTokenFacts(id)
  if (token.expires <= clock.clusterMs()) {
    throw refusal(`expired at ${new Date(token.expires).toISOString()}`)
  }
  return token
}

/** Signs a response with the CA's key. The signature also covers the request that it answers. */
export function signedWelcome(request: ProvenMessage, welcome: object, { key }: Ca): ProvenMessage {
  const message = JSON.stringify(welcome)
  return { message, proof: signStatement(['welcome', request.message, message], key) }
}

function parseP256PublicKey(pem: string): KeyObject {
  const key = parsedOrNull(() => createPublicKey(pem))
  if (key !== null && isP256(key)) return key
  throw new EnrolmentRefused('BAD_BODY', 'publicKey must be a P-256 key in PEM format')
}
