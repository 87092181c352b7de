/**
 * Sends the join request (the "application") of a new edge to a voter, for `raft-nginx join` with a token for edges,
 * and retries while the cluster is busy. An edge is a gateway that is not a Raft member. The client prefers the voter's
 * feed port, from which edges get the log, and falls back on its HTTP port. `edge-reception.ts` is the voter's side.
 *
 * A `ProvenMessage` is a text with its signature (`proof`). The voter's response, the "welcome", is
 * signed by the cluster's CA. `EXIT.unsettled` is exit status 3: the outcome is not known.
 */

import { type KeyObject, randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'node:tls'
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import { publicKeyText } from '../../../lib/os/key-pairs.ts'
import type { HostPort } from '../../../lib/os/sockets.ts'
import { addressText } from '../../../lib/os/sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { problemDetail, sendToOperatorPort } from '../../../platform/agent-client.ts'
import { JOIN_PROTOCOL } from '../../../platform/gather/tree.ts'
import { FEED_PORT } from '../../../platform/settings/tree.ts'
import { FEATURE_LEVEL } from '../../../raft/configuration.ts'
import { type ApplicantReply, applicantReply, readLine } from '../applicant-port.ts'
import {
  type EdgeApplication,
  type EdgeWelcome,
  edgeWelcome,
  signEdgeApplication,
} from '../edge-messages.ts'
import { type JoinToken, readTokenFacts, tokenProof } from '../join-token.ts'
import { ENROLMENT_PATH, type ProvenMessage, provenMessage } from '../messages.ts'
import { connectAndGetLocalIp, DEFAULT_PORT, unreachableReason } from './addresses.ts'
import { verifiedWelcome } from './apply.ts'
import { timeText } from './invitation.ts'

const RETRY_MS = 250
/**
 * The timeout of one attempt. It is long, because the voter may wait for the leader, and for the
 * other voters to publish their public keys.
 */
const ATTEMPT_MS = 20_000
const NO_FEED_PORT = 'it is not the feed port of a voter'
const REPLY_BYTES_MAX = 256 * 1024

export const FEED_PORT_ADVICE =
  'A voter listens there while the cluster has an edge or a valid token for edges. Check that its agent runs, and open that port in its firewall'

export type ApplicationFields = Omit<EdgeApplication, 'token' | 'signature' | 'key' | 'level'>

/** How long a request is repeated. */
interface RetryLimits {
  readonly timeoutMs: number
  /**
   * A longer time limit for a voter that may just be overloaded, as when a thousand hosts join at
   * once. If the cluster has no leader, only `timeoutMs` applies.
   */
  readonly busyMs?: number
}

/** A port at which a voter may accept the application: its feed port, or its HTTP port. */
interface VoterPort {
  readonly to: HostPort
  readonly isFeedPort: boolean
}

/** The port is open, but speaks another protocol. */
class OtherProtocol extends Error {}

export class EdgeContact {
  /** The address from which this host reaches the voter. */
  readonly ownHost: string
  readonly #token: JoinToken
  readonly #retryLimits: RetryLimits
  /** The voter's ports that are still to be tried. The first is in use. */
  readonly #ports: VoterPort[]

  private constructor(
    ports: VoterPort[],
    ownHost: string,
    token: JoinToken,
    retryLimits: RetryLimits,
  ) {
    this.#ports = ports
    this.ownHost = ownHost
    this.#token = token
    this.#retryLimits = retryLimits
  }

  /**
   * Finds a port of the voter that accepts connections.
   * @param voterAddress the address from the command line. If the operator gave no port, it has the default HTTP port,
   * and the default feed port is tried first. Any other port is tried first as a feed port, and then as an HTTP port
   * @throws CommandError if nobody listens
   */
  static async open(
    voterAddress: HostPort,
    token: JoinToken,
    retryLimits: RetryLimits,
  ): Promise<EdgeContact> {
    const isDefault = voterAddress.port === DEFAULT_PORT
    const feed = {
      to: isDefault ? { ...voterAddress, port: FEED_PORT } : voterAddress,
      isFeedPort: true,
    }
    const http = { to: voterAddress, isFeedPort: false }
    // `connectAndGetLocalIp` opens a test connection, and returns its local address.
    const contactAt = async (ports: VoterPort[], to: HostPort) =>
      new EdgeContact(ports, await connectAndGetLocalIp(to), token, retryLimits)

    return contactAt(isDefault ? [feed] : [feed, http], feed.to).catch(error => {
      // An expired token may be the reason why the port is closed. In a cluster without edges, a voter closes its feed
      // port when the last token for edges expires.
      const { expires } = readTokenFacts(token)
      const advice =
        expires > Date.now()
          ? FEED_PORT_ADVICE
          : `The join token expired at ${timeText(expires)}. To get a new token, run on a voter: sudo raft-nginx join-token --edge`
      const closedError = new CommandError(
        EXIT.unsettled,
        `${unreachableReason(error)}. ${advice}`,
        null,
      )
      if (!isDefault) throw closedError
      return contactAt([http], voterAddress).catch(() => Promise.reject(closedError))
    })
  }

  get port(): VoterPort {
    return this.#ports[0] as VoterPort
  }

  /**
   * Sends one step of the application: `check`, `join` or `withdraw`. Every step can be repeated.
   * The request is signed twice: with the edge's private key (`key`), and with the join token.
   * @throws CommandError, with exit status 3 if it is unknown whether the cluster has acted
   */
  async sendApplication(fields: ApplicationFields, key: KeyObject): Promise<EdgeWelcome> {
    const token = this.#token.id.toString('base64url')
    // `level` is this release's feature level, which says which kinds of log entries it can read.
    const application = { ...fields, key: publicKeyText(key), level: FEATURE_LEVEL }
    const signature = signEdgeApplication(token, application, key)
    const message = JSON.stringify({ ...application, token, signature })
    const reply = await this.#askWithRetries({ message, proof: tokenProof(this.#token, message) })
    const member = addressText(this.port.to)
    return verifiedWelcome(edgeWelcome, { reply, message }, { member, token: this.#token })
  }

  async #askWithRetries(request: ProvenMessage): Promise<ProvenMessage> {
    const { timeoutMs, busyMs = 0 } = this.#retryLimits
    const start = performance.now()
    for (;;) {
      const reply = await this.#askOnce(request)
      if ('proof' in reply) return reply
      const { status, code } = reply
      // Control characters are removed, because a refusal is not signed, and its text is printed on
      // the operator's terminal.
      const detail = reply.detail.replace(/\p{Cc}+/gu, ' ')
      if (status < 500) throw new CommandError(EXIT.failed, detail, { status, code })
      const retryForMs = code === 'NO_LEADER' ? timeoutMs : Math.max(timeoutMs, busyMs)
      if (performance.now() - start >= retryForMs)
        throw new CommandError(EXIT.unsettled, detail, null)
      // The pause is random, so that hosts that started together do not retry together.
      await sleep(randomInt(RETRY_MS, 2 * RETRY_MS))
    }
  }

  /** Sends the request once. If the port speaks another protocol, it goes on to the next port. */
  async #askOnce(request: ProvenMessage): Promise<ApplicantReply> {
    const { to, isFeedPort } = this.port
    try {
      return await (isFeedPort ? askFeedPort : askHttpPort)(to, JSON.stringify(request))
    } catch (error) {
      if (!(error instanceof OtherProtocol)) {
        return { status: 503, code: '', detail: `${addressText(to)}: ${messageOf(error)}` }
      }
      if (this.#ports.length === 1) {
        throw failure(
          `${addressText(to)} does not accept edges (${error.message}): use the address that "join-token --edge" prints`,
        )
      }
      this.#ports.shift()
      return this.#askOnce(request)
    }
  }
}

async function askFeedPort(to: HostPort, request: string): Promise<ApplicantReply> {
  // The TLS certificate is not checked, because the response itself is signed by the CA.
  const socket = connect({ ...to, ALPNProtocols: [JOIN_PROTOCOL], rejectUnauthorized: false })
  socket.once('secureConnect', () => {
    if (socket.alpnProtocol === JOIN_PROTOCOL) socket.write(`${request}\n`)
    else socket.destroy(new OtherProtocol(NO_FEED_PORT))
  })
  try {
    return applicantReply.parse(JSON.parse(await readLine(socket, REPLY_BYTES_MAX, ATTEMPT_MS)))
  } catch (error) {
    const isTlsRefusal = /^ERR_SSL_|^EPROTO$/.test(String((error as { code?: string }).code))
    throw isTlsRefusal ? new OtherProtocol(NO_FEED_PORT) : error
  } finally {
    socket.destroy()
  }
}

/** Matches the error codes of an agent that has understood the application. */
const UNDERSTOOD_CODES = /^(?:BAD_JOIN_TOKEN|BAD_CHANGE|NO_CA_KEY|NO_LEADER|CHANGE_PENDING)$/

async function askHttpPort(to: HostPort, request: string): Promise<ApplicantReply> {
  const head = { method: 'POST', path: ENROLMENT_PATH, signal: AbortSignal.timeout(ATTEMPT_MS) }
  const { status, body } = await sendToOperatorPort({ address: addressText(to) }, head, request)
  const json = parsedOrNull(() => JSON.parse(body))
  const proven = provenMessage.safeParse(json).data
  if (status === 200 && proven) return proven
  const code = String(json?.code ?? '')
  if (!UNDERSTOOD_CODES.test(code) && status !== 503) throw new OtherProtocol(`HTTP ${status}`)
  return { status, code, detail: problemDetail(body) }
}
