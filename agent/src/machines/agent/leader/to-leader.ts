/**
 * The POSTs to the leader's agent, where `leader-route.ts` takes them: those of `batches.ts`, and those that fetch a parked
 * response. The leader runs `authenticate` and the route, so an edge can do no more than a visitor.
 */

import type { IncomingMessage } from 'node:http'
import { PassThrough } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { RequestFailed, readResponse } from '../../../lib/os/http-request.ts'
import { isEventStream } from '../../../lib/pure/event-stream.ts'
import { endWithWorker, WORKER_HEADER } from '../../../nginx/old-workers.ts'
import type { AgentAddress } from '../../../platform/agent-client.ts'
import type { Api } from '../../../platform/http/exchange.ts'
import { OUTCOME_PROBLEMS, type Problem } from '../../../platform/http/reply.ts'
import { HOP_BY_HOP } from '../../../server/http/hop-by-hop.ts'
import type { NewRequest, ResponseHeaders } from '../../shared/protocol.ts'
import { VISITOR_LIMITS } from '../../shared/visitor-limits.ts'
import { type Holder, holdWhileOpen, Shares } from '../admission/shares.ts'
import type { Answer, Client } from '../requests/requests.ts'
import { headerOf } from '../requests/streams/event-source.ts'
import {
  ANSWER_HEADER,
  type BatchAnswer,
  LEADER_PATH,
  receivedVerdict,
  UPLOAD_HEADER,
} from './leader-protocol.ts'

/** A longer response is streamed. */
const COLLECTED_BYTES_MAX = 2 ** 20
const CHECK_MS = 500
/** A node that has handed its leadership over still answers its last requests. It may be silent for so long. */
const REPLACED_MS = 2_000

export interface Forwarded {
  readonly name: string
  readonly request: NewRequest
  readonly client: Client
  /** The secret of the token that a client of the store has sent. The leader checks it again. */
  readonly token: string | null
}

export interface Uploader {
  readonly holder: Holder
  onSent(): void
}

type ParkedAnswer = Extract<BatchAnswer, { parked: string }>

interface Post {
  /** The first line of the body: see leader-protocol.ts. */
  readonly line: object
  /** The body has one character for each byte. */
  readonly body: string
  readonly token: string | null
  /** Whose upload the body is. */
  readonly uploader?: Uploader | undefined
  /** Whether a client still waits. */
  isWanted(): boolean
  /** Returns true once the client has got the head of a streamed response. The time limit then no longer applies. */
  hasAnswer?(): boolean
  /** @param onHeard call it for each sign that the other agent still works on the request */
  read(incoming: IncomingMessage, onHeard: () => void): Promise<void>
}

/** Fetches the responses that the leader has kept: see `Parked` in leader-route.ts. */
export class ParkedFetcher {
  readonly #streams = new Shares(VISITOR_LIMITS.leaderStreams)

  /** Resolves with the head of the response. Its request has run, so a failure becomes 504. */
  fetch(
    api: Api,
    leader: AgentAddress,
    forwarded: Forwarded,
    { parked, verdict }: ParkedAnswer,
  ): Promise<Answer> {
    return new Promise(resolve => {
      let hasAnswer = false
      const onAnswer = (answer: Answer): void => {
        hasAnswer = true
        resolve(answer)
      }
      void postToLeader(api, leader, {
        line: { parked },
        body: '',
        token: forwarded.token,
        isWanted: () => !forwarded.client.waitLimit.connection.destroyed,
        hasAnswer: () => hasAnswer,
        read: incoming => this.#read(incoming, forwarded, verdict, onAnswer),
      }).then(failure => failure && resolve(OUTCOME_PROBLEMS.unknown))
    })
  }

  async #read(
    incoming: IncomingMessage,
    { request, client }: Forwarded,
    sent: ParkedAnswer['verdict'],
    answer: (answer: Answer) => void,
  ): Promise<void> {
    const { statusCode: status = 0, headers: received } = incoming
    const isKept = ([name]: [string, unknown]) =>
      !HOP_BY_HOP.includes(name) && name !== ANSWER_HEADER
    const headers = Object.fromEntries(Object.entries(received).filter(isKept)) as ResponseHeaders
    const index = Number(received['x-raft-index'] ?? 0)
    const verdict = receivedVerdict(sent, status)
    const head = {
      id: 0,
      kind: 'response' as const,
      status,
      headers,
      index,
      verdict,
      hasWritten: true,
    }
    if (
      received['transfer-encoding'] === undefined &&
      Number(received['content-length'] ?? 0) <= COLLECTED_BYTES_MAX
    ) {
      const { body } = await readResponse(incoming, COLLECTED_BYTES_MAX)
      if (received[ANSWER_HEADER] === undefined) return answer(OUTCOME_PROBLEMS.unknown)
      return answer({ ...head, body: body.toString('latin1'), stream: null })
    }
    const stream = new PassThrough()
    const share = holdWhileOpen(stream, [this.#streams], client.holder)
    if (share === null) {
      incoming.destroy()
      return answer(OUTCOME_PROBLEMS.unknown)
    }
    share.onLoss(() => stream.destroy())
    const worker = { headers: { [WORKER_HEADER]: headerOf(request, WORKER_HEADER) } }
    if (isEventStream(headers['content-type']))
      endWithWorker(worker, stream, () => endEarly(incoming, stream))
    answer({ ...head, body: null, stream })
    await pipeline(incoming, stream)
  }
}

/** Ends `stream` in good order, and then the leader's response that has fed it. */
function endEarly(incoming: IncomingMessage, stream: PassThrough): void {
  incoming.unpipe(stream)
  stream.end().once('close', () => incoming.destroy())
}

/** What the leader's agent gets of a request, besides its body. */
export function headOf({ name, request }: Forwarded): object {
  const { method, path, search, idempotencyKey, author, caller, route } = request
  // The id of nginx's worker means nothing on another host.
  const headers = request.headers.filter(
    (_, at, all) => all[at - (at % 2)]?.toLowerCase() !== WORKER_HEADER,
  )
  return { name, method, path, search, headers, idempotencyKey, author, caller, route }
}

/** Resolves with null when `read` has ended. Otherwise the problem is 421 if nothing has left this host, or else 504. */
export async function postToLeader(
  api: Api,
  leader: AgentAddress,
  post: Post,
): Promise<Problem | null> {
  const { line, body, token, uploader, read } = post
  const headers: Record<string, string> = token === null ? {} : { 'X-Consul-Token': token }
  const holder = uploader?.holder
  if (holder)
    headers[UPLOAD_HEADER] = `${holder.machine} ${Buffer.from(holder.caller).toString('base64')}`
  const late = new AbortController()
  const { timer, onHeard } = whenLate(api, leader, post, () => late.abort())
  const sent = {
    method: 'POST',
    path: LEADER_PATH,
    headers,
    maxHeaderSize: VISITOR_LIMITS.headBytes,
    signal: late.signal,
    isForClient: true as const,
    onSent: uploader?.onSent,
    read: (incoming: IncomingMessage) => read(incoming, onHeard),
  }
  const parts = [Buffer.from(`${JSON.stringify(line)}\n`), Buffer.from(body, 'latin1')]
  try {
    await api.peers.send(leader, sent, Buffer.concat(parts))
    return null
  } catch (error) {
    const isUnsent = error instanceof RequestFailed && !error.wasConnected
    return OUTCOME_PROBLEMS[isUnsent ? 'not-leader' : 'unknown']
  } finally {
    clearInterval(timer)
  }
}

/**
 * Calls `giveUp` at the time limit, when the node has been replaced as the leader and is silent, or when no client waits any more.
 * So a leader that hangs holds up no request for long. The closed connection also tells the leader that the clients have left.
 */
function whenLate(
  { node }: Api,
  { id }: AgentAddress,
  { isWanted, hasAnswer, uploader }: Post,
  giveUp: () => void,
): { readonly timer: NodeJS.Timeout; onHeard(): void } {
  let leftMs = VISITOR_LIMITS.leaderResponseMs + (uploader ? VISITOR_LIMITS.uploadWaitMs : 0)
  let silentMs = 0
  const timer = setInterval(() => {
    if (hasAnswer?.()) return
    leftMs -= CHECK_MS
    if (silentMs > 0 || (node.status().leader ?? id) !== id) silentMs += CHECK_MS
    if (leftMs <= 0 || silentMs > REPLACED_MS || !isWanted()) giveUp()
  }, CHECK_MS)
  const onHeard = (): void => {
    silentMs = 0
  }
  return { timer, onHeard }
}
