/** Sends one request to the agent of a member, and tells whether a request without a response may have reached it. */

import { Agent, type IncomingMessage, type RequestOptions, request } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { parseHostPort } from '../../lib/os/sockets.ts'
import type { KnownMember } from './member-file.ts'

export interface RelayedRequest {
  readonly method: string
  /** as received, not decoded */
  readonly target: string
  /** name, value, name, value, … */
  readonly headers: readonly string[]
  readonly body: Buffer | null
  /** It has the rights of this member, so no client may choose its target or headers. */
  readonly isOfMember?: boolean
  /** Nobody sends it again, so it stays with an agent that is silent, until that counts as lost. */
  readonly isPatient?: boolean
}

/** The head of the response; `unsent`: no byte has left this host; `lost`: the request may have been executed. */
export type Delivery = IncomingMessage | 'unsent' | 'lost'

export interface AgentLink {
  /** @param signal ends the request, also while its response is being read */
  send(request: RelayedRequest, signal: AbortSignal): Promise<Delivery>
  close(): void
}

/** Streams of an authenticated connection to one member. */
export interface MemberStreams {
  /** Null: the member cannot be reached. */
  open(isOfMember: boolean): Promise<Duplex | null>
  close(): void
}

/** Each request gets a stream of its own: that costs no round trip, and no idle stream can end under a new request. */
export function authenticatedLink(streams: MemberStreams): AgentLink {
  return {
    async send(relayed, signal) {
      const stream = await streams.open(relayed.isOfMember === true)
      if (stream !== null && !signal.aborted) {
        return deliver(relayed, { signal, createConnection: () => stream as Socket })
      }
      stream?.destroy()
      return 'unsent'
    },
    close: () => streams.close(),
  }
}

/** Shorter than the time after which agents close idle connections. */
const IDLE_MS = 5_000

/** For clusters without certificates or a secret: HTTP to the member's own port, as nginx sends writes there. */
export function plainLink({ address }: KnownMember): AgentLink {
  const agent = new Agent({ keepAlive: true, timeout: IDLE_MS })
  return {
    send: (relayed, signal) => deliver(relayed, { ...parseHostPort(address), agent, signal }),
    close: () => agent.destroy(),
  }
}

function deliver(relayed: RelayedRequest, way: RequestOptions): Promise<Delivery> {
  const { method, target: path, body } = relayed
  // X-Raft-Hop limits the request to the rights of a client, whatever connection carries it.
  const headers = [...(relayed.isOfMember ? [] : ['X-Raft-Hop', '1']), ...relayed.headers]
  if (body !== null) headers.push('Content-Length', String(body.length))
  return new Promise(resolve => {
    let failure: Delivery = 'unsent'
    const onConnected = () => {
      failure = 'lost'
    }
    const outgoing = request({ ...way, method, path, headers }, resolve)
    outgoing.on('socket', socket => {
      if (socket.connecting) socket.once('connect', onConnected)
      else onConnected()
    })
    outgoing.on('error', () => resolve(failure))
    outgoing.end(body ?? undefined)
  })
}

/** Headers that describe one connection, or that the relay sets itself. */
const NOT_PASSED = /^(?:connection|keep-alive|transfer-encoding|te|upgrade|expect|x-raft-hop)$/i

/** The headers of a request or response that are passed on. @param dropped one more name, in lower case */
export function endToEndHeaders({ rawHeaders }: IncomingMessage, ...dropped: string[]): string[] {
  return rawHeaders.filter((_, at) => {
    const name = rawHeaders[at - (at % 2)] ?? ''
    return !NOT_PASSED.test(name) && !dropped.includes(name.toLowerCase())
  })
}
