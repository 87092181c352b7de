/**
 * HTTP requests from one agent to another: `SendToAgent` sends one, `startJoining` and `leaveCluster` repeat theirs until the
 * cluster agrees.
 *
 *     sendToOperatorPort   over the agent's own TCP port, where agents do not authenticate each other
 *     sendToPeerPort       over an authenticated connection to the Raft port
 *     alsoInStreams        in a stream of the one connection on which nginx's writes are forwarded
 *
 * The first two reuse connections: see `kept-connections.ts`.
 */

import type { IncomingMessage } from 'node:http'
import { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { z } from 'zod'
import type { Cancel, Clock } from '../lib/os/clock.ts'
import { type HttpRequest, openRequest, readResponse } from '../lib/os/http-request.ts'
import { type HostPort, parseHostPort } from '../lib/os/sockets.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import type { Logger } from '../lib/pure/logger.ts'
import { NODE_ID } from '../lib/pure/node-id.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { asNodeId, type NodeId } from '../raft/types.ts'
import type { NodeApi } from '../store/api/node-api.ts'
import type { JoinPeer } from '../store/node/membership.ts'
import type { Connector } from '../store/peers/connector.ts'
import { KeptConnections } from './kept-connections.ts'

export interface AgentResponse {
  readonly status: number
  /** names in lower case */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  readonly body: string
}

/** Addresses of an agent, each `host:port`. */
export interface AgentAddress {
  /** its own port, for operators */
  readonly address: string
  /** its Raft port, for other agents */
  readonly raftBind?: string
  /** Of a member: no other node may answer on the Raft port. */
  readonly id?: string
  /** of a member */
  readonly role?: string
}

export interface AgentRequest
  extends Pick<HttpRequest, 'method' | 'path' | 'headers' | 'maxHeaderSize' | 'onSent'> {
  /** ends the request; every caller needs a time limit */
  readonly signal: AbortSignal
  /** Reads a response that may be binary, or a stream. `AgentResponse` then has no body. */
  readonly read?: (incoming: IncomingMessage) => Promise<void>
  /** It is one of many that clients cause, so it gets no connection of its own. */
  readonly isForClient?: true
}

/** Far above the largest response that one agent asks of another. */
const RESPONSE_BYTES_MAX = 64 * 1024 * 1024

/** Sends a request to another agent. Rejects unless a complete response arrives. */
export type SendToAgent = (
  to: AgentAddress,
  request: AgentRequest,
  body: string | Uint8Array,
) => Promise<AgentResponse>

const operatorConnections = new KeptConnections()

export const sendToOperatorPort: SendToAgent = ({ address }, request, body) =>
  exchange(request, body, whole =>
    operatorConnections.open({ ...whole, ...parseHostPort(address), destination: address }),
  )

/** Connects to Raft ports, where both ends authenticate as nodes of this cluster. */
export interface PeerDialler extends Pick<Connector, 'dial'> {
  /** Whether a new connection to `to` would be authenticated as this one was. */
  isCurrent(socket: Socket, to: HostPort): boolean
}

/**
 * Sends requests over authenticated connections.
 *
 * If the Raft port of an agent is not known, its operators' port is asked for the leader, and the request goes there. That
 * answer need not be trusted: a wrong address leads to a host that cannot authenticate.
 * @param known agents named in the configuration
 */
export function sendToPeerPort(
  dialler: PeerDialler,
  known: readonly { readonly address: string; readonly raftBind: string }[],
): SendToAgent {
  const connections = new KeptConnections()
  const raftBindOf = async ({ address, raftBind }: AgentAddress, signal: AbortSignal) => {
    const found = raftBind ?? known.find(node => node.address === address)?.raftBind
    return found ?? leaderRaftAddress(address, signal)
  }
  return async (to, request, body) => {
    const raftBind = await raftBindOf(to, request.signal)
    const host = parseHostPort(raftBind)
    if (host === null) {
      throw new Error(
        `${to.address} returned ${JSON.stringify(raftBind)} as the leader's address, which is not of the form host:port`,
      )
    }
    const peer = to.id === undefined ? null : asNodeId(to.id)
    const connect = (onOpen: (socket: Socket) => void): Socket => {
      const socket = dialler.dial({ to: host, peer, protocol: 'http' }, () => onOpen(socket))
      return socket
    }
    const isCurrent = (socket: Socket): boolean => dialler.isCurrent(socket, host)
    return exchange(request, body, whole =>
      connections.open({ ...whole, connect, isCurrent, destination: `${raftBind} ${peer ?? ''}` }),
    )
  }
}

/** For a member: sends the requests for clients in streams, and all others with `send`. */
export function alsoInStreams(
  send: SendToAgent,
  openStream: (peer: NodeId, onStream: (stream: Duplex | null) => void) => void,
): SendToAgent {
  const open = (peer: NodeId) =>
    new Promise<Duplex>((resolve, reject) => {
      const onStream = (stream: Duplex | null) =>
        stream === null ? reject(new Error(`${peer} cannot be reached`)) : resolve(stream)
      openStream(peer, onStream)
    })
  return (to, request, body) =>
    request.isForClient && to.id !== undefined
      ? sendOnConnection(open(asNodeId(to.id)), request, body)
      : send(to, request, body)
}

/** Sends a request on a connection that is being opened, such as a stream of a tunnel, and closes that afterwards. */
export async function sendOnConnection(
  opening: Promise<Duplex>,
  request: AgentRequest,
  body: string | Uint8Array,
): Promise<AgentResponse> {
  const standIn = new Socket()
  const connect = (onOpen: (socket: Socket) => void): Socket => {
    opening.then(
      stream => onOpen(stream as Socket),
      error => standIn.destroy(error),
    )
    return standIn
  }
  try {
    return await exchange(request, body, whole => openRequest({ ...whole, connect }))
  } finally {
    opening.then(stream => stream.destroy()).catch(() => {})
  }
}

/** @param body JSON, or the value of a key */
async function exchange(
  // A new socket gets all options of its request, and would take `read` for its own method.
  { read, ...request }: AgentRequest,
  body: string | Uint8Array,
  open: typeof openRequest,
): Promise<AgentResponse> {
  const isJson = typeof body === 'string' && body !== ''
  const headers = { ...request.headers, ...(isJson && { 'Content-Type': 'application/json' }) }
  const incoming = await open({ ...request, timeoutMs: null, headers, body })
  if (read !== undefined) {
    await read(incoming)
    return { status: incoming.statusCode ?? 0, headers: incoming.headers, body: '' }
  }
  const response = await readResponse(incoming, RESPONSE_BYTES_MAX)
  return { ...response, body: response.body.toString() }
}

/** The Raft address of the leader, by the operators' port of any agent. That route needs no token. */
async function leaderRaftAddress(address: string, signal: AbortSignal): Promise<string> {
  const request = { method: 'GET', path: '/v1/status/leader', signal }
  const { status, body } = await sendToOperatorPort({ address }, request, '')
  const leader: unknown = status === 200 ? JSON.parse(body) : null
  if (typeof leader === 'string' && leader !== '') return leader
  throw new Error(`${address} knows no leader (status ${status})`)
}

const RETRY_MS = 1_000
/** Number of times that agents add this node before it warns that no leader connects. */
const ADDED_QUIETLY = 10
/** The leader answers only after a majority has agreed. */
const ANSWER_MS = 15_000

interface RepeatedRequest {
  readonly id: NodeId
  /** agents of the cluster to ask, `host:port` of their operators' ports */
  readonly agents: readonly string[]
  readonly clock: Clock
  readonly log: Logger
  /** Default: `sendToOperatorPort`. */
  readonly send?: SendToAgent
  /** Pause after all agents were asked. Default: a second. */
  readonly retryMs?: number
}

export interface JoinOptions extends RepeatedRequest {
  /** where other agents reach this node, `host:port` */
  readonly raftBind: string
  readonly voter: boolean
  readonly node: Pick<NodeApi<never, unknown>, 'status'> & {
    setJoinPeers(peers: readonly JoinPeer[]): void
  }
}

/**
 * Asks one agent after the other to add this node to the cluster. Repeats that, which changes nothing, until this node has
 * applied the first log entries: only they prove that it is a member.
 * @returns stops asking
 */
export function startJoining(options: JoinOptions): Cancel {
  const { id, raftBind, clock, log, node, agents, retryMs = RETRY_MS } = options
  const stop = new AbortController()
  let cancelWait: Cancel = () => {}
  let lastMessage = ''
  let added = 0
  const logOnce = (level: 'info' | 'warn', message: string): void => {
    if (message !== lastMessage) log[level]({}, message)
    lastMessage = message
  }
  const logAdded = (address: string): void => {
    added += 1
    if (added <= ADDED_QUIETLY || node.status().leader !== null) {
      logOnce('info', `${address} has added this node; waiting for the leader to connect`)
    } else {
      logOnce('warn', `the leader does not reach this node at ${raftBind}. ${correction(id)}`)
    }
  }
  const askAll = async (): Promise<void> => {
    for (const address of agents) {
      if (stop.signal.aborted) return
      const { appliedIndex, isOldCopy } = node.status()
      if (appliedIndex > 0 || isOldCopy) return
      const failure = await requestJoin(options, address, stop.signal)
      if (failure === null) {
        logAdded(address)
        break
      }
      logOnce('warn', `not joined: ${failure}`)
    }
    if (!stop.signal.aborted) cancelWait = clock.after(retryMs, () => void askAll())
  }
  void askAll()
  return () => {
    stop.abort()
    cancelWait()
  }
}

/** In this order: an agent that still has the wrong address would add it again. */
function correction(id: NodeId): string {
  return `If its raft_bind is wrong, correct it, restart this agent, and run: raft-nginx remove ${id}. Otherwise check the network`
}

/** Returns null if the node was added, or why it was not. */
function requestJoin(
  { id, raftBind, voter, node, send = sendToOperatorPort }: JoinOptions,
  address: string,
  stopped: AbortSignal,
): Promise<string | null> {
  const body = JSON.stringify({ id, addr: raftBind, ...(voter ? {} : { voter }) })
  const signal = AbortSignal.any([stopped, AbortSignal.timeout(ANSWER_MS)])
  return failureOf(address, async () => {
    const response = await send({ address }, { method: 'POST', path: '/join', signal }, body)
    if (response.status === 200) node.setJoinPeers(parseMembers(response))
    return response
  })
}

/** The part of the reply to `/join` that a new node needs to accept connections from the members. */
const joinReply = z.object({
  members: z.array(
    z.object({
      id: z.string().regex(NODE_ID),
      role: z.string().optional(),
      raftBind: z.string().refine(text => parseHostPort(text) !== null),
    }),
  ),
})

/** @throws Error if the reply is not from an agent */
function parseMembers({ body }: AgentResponse): readonly JoinPeer[] {
  const { members } = joinReply.parse(JSON.parse(body))
  return members.map(({ id, raftBind, role }) => ({
    id: asNodeId(id),
    raftBind,
    ...(role === 'edge' && { role }),
  }))
}

export interface LeaveOptions extends RepeatedRequest {
  /** identifies the data directory that has to leave */
  readonly incarnation: string
}

/**
 * Asks one agent after the other to remove this data directory from the cluster, until one confirms that it is not a member
 * any more, or never was. A majority has then agreed. Logs each new reason why that takes time.
 */
export async function leaveCluster(options: LeaveOptions): Promise<void> {
  const { clock, log, agents, retryMs = RETRY_MS } = options
  let lastFailure = ''
  for (;;) {
    for (const address of agents) {
      const failure = await requestRemoval(options, address)
      if (failure === null) return
      // Released manuals search the journal for "let go".
      if (failure !== lastFailure)
        log.warn(
          {},
          `this node keeps asking to be removed from the cluster, and needs a majority of the voters to agree. The cluster has not let go yet: ${failure}`,
        )
      lastFailure = failure
    }
    await new Promise<void>(resolve => clock.after(retryMs, resolve))
  }
}

/** Returns null if the data directory is not a member, or why that is not certain. */
function requestRemoval(
  { id, incarnation, send = sendToOperatorPort }: LeaveOptions,
  address: string,
): Promise<string | null> {
  const path = `/v1/cluster/members/${id}?incarnation=${encodeURIComponent(incarnation)}`
  const signal = AbortSignal.timeout(ANSWER_MS)
  return failureOf(address, () => send({ address }, { method: 'DELETE', path, signal }, ''))
}

/** Asked when another port seems to answer: a Raft port closes the connection, a gateway does not know the route. */
const WRONG_PORT = `. Is this an agent's HTTP port, "address" in "nodes"?`

/** Returns null if the response has status 200, else what went wrong. */
async function failureOf(
  address: string,
  send: () => Promise<AgentResponse>,
): Promise<string | null> {
  try {
    const { status, body } = await send()
    if (status === 200) return null
    const advice = status === 404 ? WRONG_PORT : ''
    return `${address} answers ${status}: ${problemDetail(body)}${advice}`
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException
    const advice = code === 'ECONNRESET' || code.startsWith('HPE_') ? WRONG_PORT : ''
    return `${address} does not answer: ${messageOf(error)}${advice}`
  }
}

/** The field `detail` of problem JSON; or the beginning of any other body. */
export function problemDetail(body: string): string {
  const detail: unknown = parsedOrNull(() => JSON.parse(body).detail)
  return typeof detail === 'string' ? detail : JSON.stringify(body.slice(0, 200))
}
