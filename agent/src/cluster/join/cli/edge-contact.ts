/**
 * Sends the join request (the "application") of a new edge to a voter, for `raft-nginx join` with a token for edges,
 * and retries while the cluster is busy. The client prefers the voter's feed port, from which edges get the log, and
 * falls back on its HTTP port. `edge-reception.ts` is the voter's side.
 *
 * A `ProvenMessage` is a text with its signature (`proof`). The voter's response, the "welcome", is
 * signed by the cluster's CA.
 */

import { type KeyObject, randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'node:tls'
import { CommandError, EXIT, failure, unsettled } from '../../../cli/command-error.ts'
import { timeText } from '../../../lib/os/clock.ts'
import { publicKeyText } from '../../../lib/os/key-pairs.ts'
import { addressText, type HostPort } from '../../../lib/os/sockets.ts'
import { waitFor } from '../../../lib/os/wait.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { problemDetail, sendToOperatorPort } from '../../../platform/agent-client.ts'
import { JOIN_PROTOCOL } from '../../../platform/gather/tree.ts'
import { FEED_PORT } from '../../../platform/settings/tree.ts'
import { FEATURE_LEVEL } from '../../../raft/configuration.ts'
import { type ApplicantReply, applicantReply, readLine } from '../applicant-port.ts'
import { type JoinToken, readTokenFacts, tokenProof } from '../join-token.ts'
import {
  APPLICATION_PATH,
  type EdgeApplication,
  type EdgeWelcome,
  edgeWelcome,
  provenMessage,
  signEdgeApplication,
} from '../messages.ts'
import { connectAndGetLocalIp, DEFAULT_PORT, unreachableReason } from './addresses.ts'
import { verifiedWelcome } from './apply.ts'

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

export interface EdgeContact {
  /** The address from which this host reaches the voter. */
  readonly ownHost: string
  readonly token: JoinToken
  readonly limits: RetryLimits
  /** The voter's ports that are still to be tried. The first is in use. */
  readonly ports: [VoterPort, ...VoterPort[]]
}

/**
 * Finds a port of the voter that accepts connections.
 * @param voter the address from the command line. If the operator gave no port, it has the default HTTP port,
 * and the default feed port is tried first. Any other port is tried first as a feed port, and then as an HTTP port
 * @throws CommandError if nobody listens
 */
export function contactVoter(
  voter: HostPort,
  token: JoinToken,
  limits: RetryLimits,
): Promise<EdgeContact> {
  const isDefault = voter.port === DEFAULT_PORT
  const feed = { to: isDefault ? { ...voter, port: FEED_PORT } : voter, isFeedPort: true }
  const http = { to: voter, isFeedPort: false }
  const contactAt = (ports: EdgeContact['ports']): Promise<EdgeContact> =>
    connectAndGetLocalIp(ports[0].to).then(ownHost => ({ ownHost, token, limits, ports }))

  return contactAt(isDefault ? [feed] : [feed, http]).catch(error => {
    // An expired token may be the reason why the port is closed. In a cluster without edges, a voter closes its feed
    // port when the last token for edges expires.
    const { expires } = readTokenFacts(token)
    const advice =
      expires > Date.now()
        ? FEED_PORT_ADVICE
        : `The join token expired at ${timeText(expires)}. To get a new token, run on a voter: sudo raft-nginx join-token --edge`
    const closedError = unsettled(`${unreachableReason(error)}. ${advice}`)
    if (!isDefault) throw closedError
    return contactAt([http]).catch(() => Promise.reject(closedError))
  })
}

/**
 * Sends one step of the application: `check`, `join` or `withdraw`. Every step can be repeated.
 * The request is signed twice: with the edge's private key (`key`), and with the join token.
 * @throws CommandError, with exit status 3 if it is unknown whether the cluster has acted
 */
export async function applyAsEdge(
  { token, limits, ports }: EdgeContact,
  fields: ApplicationFields,
  key: KeyObject,
): Promise<EdgeWelcome> {
  const id = token.id.toString('base64url')
  const application = { ...fields, key: publicKeyText(key), level: FEATURE_LEVEL }
  const signature = signEdgeApplication(id, application, key)
  const message = JSON.stringify({ ...application, token: id, signature })
  const request = JSON.stringify({ message, proof: tokenProof(token, message) })

  const { timeoutMs, busyMs = 0 } = limits
  const reply = await waitFor({
    startedAt: performance.now(),
    first: await askOnce(ports, request),
    // The random delay keeps hosts that started together from retrying together.
    read: () => sleep(randomInt(RETRY_MS)).then(() => askOnce(ports, request)),
    waitMs(last) {
      if ('proof' in last || last.status < 500) return 0
      return last.code === 'NO_LEADER' ? timeoutMs : Math.max(timeoutMs, busyMs)
    },
    pollMs: RETRY_MS,
  })
  const member = addressText(ports[0].to)
  if ('proof' in reply) return verifiedWelcome(edgeWelcome, { reply, message }, { member, token })

  // Control characters are removed, because a refusal is not signed, and its text is printed on the operator's terminal.
  const detail = reply.detail.replace(/\p{Cc}+/gu, ' ')
  throw reply.status < 500 ? new CommandError(EXIT.failed, detail, reply) : unsettled(detail)
}

/** Sends the request once. If the port speaks another protocol, it goes on to the next port. */
async function askOnce(ports: EdgeContact['ports'], request: string): Promise<ApplicantReply> {
  const { to, isFeedPort } = ports[0]
  try {
    return await (isFeedPort ? askFeedPort : askHttpPort)(to, request)
  } catch (error) {
    if (!(error instanceof OtherProtocol))
      return { status: 503, code: '', detail: `${addressText(to)}: ${messageOf(error)}` }
    if (ports.length === 1)
      throw failure(
        `${addressText(to)} does not accept edges (${error.message}): use the address that "join-token --edge" prints`,
      )
    ports.shift()
    return askOnce(ports, request)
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
  const head = { method: 'POST', path: APPLICATION_PATH, signal: AbortSignal.timeout(ATTEMPT_MS) }
  const { status, body } = await sendToOperatorPort({ address: addressText(to) }, head, request)
  const json = parsedOrNull(() => JSON.parse(body))
  const proven = provenMessage.safeParse(json).data
  if (status === 200 && proven) return proven
  const code = String(json?.code ?? '')
  if (!UNDERSTOOD_CODES.test(code) && status !== 503) throw new OtherProtocol(`HTTP ${status}`)
  return { status, code, detail: problemDetail(body) }
}
