/** Makes a reply of the store's HTTP server from a state machine's answer. */
import type { ServerResponse } from 'node:http'
import type { Readable } from 'node:stream'
import type { IncomingRequest } from '../../../platform/http/body.ts'
import type { Api } from '../../../platform/http/exchange.ts'
import {
  isRefusal,
  problemReply,
  type Refusal,
  type Reply,
  type ReplyHeaders,
  raftHeaders,
} from '../../../platform/http/reply.ts'
import { LONG_REPLY_BYTES } from '../../../server/http/reply-memory.ts'
import { VERDICT_HEADER, verdictHeaderOf } from '../../../types/machine-requests.ts'
import type { Answer } from '../requests/requests.ts'

/** The limit for a streamed body that the fast path has to collect. */
const COLLECTED_BYTES_MAX = 32 * 2 ** 20

/** The bodies of the replies that are streamed. */
const streams = new WeakMap<Reply, Readable>()

/** Sends a streamed reply itself, and returns null, as a `StreamHandler` does. Any other reply is returned unsent. */
export function sendOrStream(reply: Reply, outgoing: ServerResponse): Reply | null {
  const stream = streams.get(reply)
  if (stream === undefined) return reply
  outgoing.writeHead(reply.status, reply.headers).flushHeaders()
  sendBody(stream, outgoing)
  return null
}

export async function collected(reply: Reply | Refusal): Promise<Reply | Refusal> {
  const stream = isRefusal(reply) ? undefined : streams.get(reply)
  if (stream === undefined || isRefusal(reply)) return reply
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of stream) {
    chunks.push(chunk)
    bytes += chunk.length
    if (bytes > COLLECTED_BYTES_MAX) throw new Error('the response of a state machine is too long')
  }
  const { 'content-length': _, ...headers } = reply.headers
  return {
    ...reply,
    headers: { ...headers, 'Content-Length': String(bytes) },
    body: Buffer.concat(chunks),
  }
}

export function replyOf(api: Api, { method }: IncomingRequest, answer: Answer): Reply {
  const node = api.node.status()
  if ('code' in answer) return problemReply(answer, node)
  const { status, body, stream } = answer
  const headers: ReplyHeaders = raftHeaders(node, answer.index)
  const isSized = body !== null && status !== 204 && status !== 304 && (method !== 'HEAD' || body)
  for (const name in answer.headers) {
    const isAgents = OWN_HEADERS.has(name) || (isSized && name === 'content-length')
    // Only Node's HTTP server gets a list, for Set-Cookie.
    if (!isAgents) headers[name] = answer.headers[name] as string
  }
  const verdict = verdictHeaderOf(answer)
  if (verdict !== null) headers[VERDICT_HEADER] = verdict
  if (!('cache-control' in headers)) headers['Cache-Control'] = 'no-store'
  if (isSized) headers['Content-Length'] = String(body.length)
  const reply = { status, headers, body: bytesOrText(body ?? ''), hasWritten: answer.hasWritten }
  if (stream !== null) streams.set(reply, stream)
  return reply
}

/** Text leaves together with the head, in one cheap write. @param body one character for each byte */
function bytesOrText(body: string): string | Buffer {
  // A socket would keep a copy of a long text besides the text.
  return body.length >= LONG_REPLY_BYTES || /[\x80-\xff]/.test(body)
    ? Buffer.from(body, 'latin1')
    : body
}

/** A machine cannot set the headers of `raftHeaders`, nor the verdict, which a route may have fetched with another machine's response. */
const OWN_HEADERS: ReadonlySet<string> = new Set([
  ...['index', 'term', 'node', 'served-by', 'leader', 'staleness-ms'].map(name => `x-raft-${name}`),
  VERDICT_HEADER,
])

/**
 * Sends a streamed body. If either end closes early, the other is destroyed. `pipeline` would make several errors for each client
 * that leaves, and thousands of watchers that leave together would keep a leader from its heartbeats.
 */
export function sendBody(body: Readable, outgoing: ServerResponse): void {
  const close = (): void => {
    if (body.readableEnded) return
    body.destroy()
    outgoing.destroy()
  }
  body.on('error', close).once('close', close)
  outgoing.on('error', close).once('close', close)
  if (body.destroyed || outgoing.destroyed) close()
  else body.pipe(outgoing)
}
