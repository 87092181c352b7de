/**
 * Sends a request for a module to the leader's agent, where `leader-route.ts` takes it. The whole request goes there, and not
 * its command: so the leader runs `authenticate` and the route, and an edge can do no more than a visitor.
 */
import type { IncomingMessage } from 'node:http'
import { PassThrough } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type { Api } from '../../../../../../framework/http/exchange.ts'
import { isEventStream, OUTCOME_PROBLEMS } from '../../../../../../framework/http/reply.ts'
import type { AgentAddress } from '../../../../../../framework/platform/agent-client.ts'
import { endWithWorker, WORKER_HEADER } from '../../../../../../shared/nginx/old-workers.ts'
import { RequestFailed, readResponse } from '../../../../../../shared/os/http-request.ts'
import { HOP_BY_HOP } from '../../../../../http/hop-by-hop.ts'
import type { NewRequest, ResponseHeaders } from '../../../shared/protocol.ts'
import { VISITOR_LIMITS } from '../../../shared/visitor-limits.ts'
import { UNAVAILABLE } from '../../../shared/visitor-problems.ts'
import type { Answer, Client } from '../requests.ts'
import { holdWhileOpen, Shares } from '../shares/shares.ts'
import { headerOf } from '../streams/event-source.ts'

export const LEADER_PATH = '/v1/cluster/machine-requests'
/** Marks a response of the route's handler. Any other refuses the sending agent, and is not for its client. */
export const ANSWER_HEADER = 'x-raft-answer'
/** A longer response is streamed. */
const COLLECTED_BYTES_MAX = 2 ** 20
const CHECK_MS = 500
/** A node that has handed its leadership over still answers its last requests. */
const REPLACED_MS = 2_000

export interface Forwarded {
  readonly name: string
  readonly request: NewRequest
  readonly client: Client
  /** The secret of a client of the store. The leader checks it again. */
  readonly token: string | null
}

export class LeaderLink {
  readonly #streams = new Shares(VISITOR_LIMITS.leaderStreams)

  /** Resolves with the head of the response. The answer is 421 if nothing has left this host. */
  send(api: Api, leader: AgentAddress, forwarded: Forwarded): Promise<Answer> {
    const { name, request, client, token } = forwarded
    const { body, ...head } = request
    // The id of nginx's worker means nothing on another host.
    const headers = head.headers.filter(
      (_, at, all) => all[at - (at % 2)]?.toLowerCase() !== WORKER_HEADER,
    )
    const line = Buffer.from(`${JSON.stringify({ ...head, name, headers })}\n`)
    const late = new AbortController()
    const timer = whenLate(api, leader, client, () => late.abort())
    return new Promise<Answer>(resolve => {
      const sent = {
        method: 'POST',
        path: LEADER_PATH,
        headers: token === null ? {} : { 'X-Consul-Token': token },
        maxHeaderSize: VISITOR_LIMITS.headBytes,
        signal: late.signal,
        isForClient: true as const,
        read: (incoming: IncomingMessage) => this.#read(incoming, forwarded, resolve),
      }
      api.peers
        .send(leader, sent, Buffer.concat([line, Buffer.from(body, 'latin1')]))
        .catch(error => {
          const isUnsent = error instanceof RequestFailed && !error.wasConnected
          resolve(OUTCOME_PROBLEMS[isUnsent ? 'not-leader' : 'unknown'])
        })
    }).finally(() => clearInterval(timer))
  }

  async #read(
    incoming: IncomingMessage,
    { request, client }: Forwarded,
    answer: (answer: Answer) => void,
  ): Promise<void> {
    const { statusCode: status = 0, headers: received } = incoming
    const isKept = ([name]: [string, unknown]) =>
      !HOP_BY_HOP.includes(name) && name !== ANSWER_HEADER
    const headers = Object.fromEntries(Object.entries(received).filter(isKept)) as ResponseHeaders
    const index = Number(received['x-raft-index'] ?? 0)
    const head = { id: 0, kind: 'response', status, headers, index, hasWritten: true } as const
    if (
      received['transfer-encoding'] === undefined &&
      Number(received['content-length'] ?? 0) <= COLLECTED_BYTES_MAX
    ) {
      const { body } = await readResponse(incoming, COLLECTED_BYTES_MAX)
      const isRefused = received[ANSWER_HEADER] === undefined && status !== 413
      return answer(
        isRefused ? UNAVAILABLE : { ...head, body: body.toString('latin1'), stream: null },
      )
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
      endWithWorker(worker, stream, () => stream.destroy())
    answer({ ...head, body: null, stream })
    await pipeline(incoming, stream)
  }
}

/** A leader that hangs must not hold up the requests that its successor could serve. Giving up also tells it that a client has left. */
function whenLate(
  { node }: Api,
  { id }: AgentAddress,
  { patience }: Client,
  giveUp: () => void,
): NodeJS.Timeout {
  let leftMs: number = VISITOR_LIMITS.leaderResponseMs
  return setInterval(() => {
    leftMs -= CHECK_MS
    if ((node.status().leader ?? id) !== id) leftMs = Math.min(leftMs, REPLACED_MS)
    if (leftMs <= 0 || patience.connection.destroyed) giveUp()
  }, CHECK_MS)
}
