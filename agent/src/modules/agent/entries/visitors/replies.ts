/** What a visitor gets of a module's response: nothing about the cluster's nodes. No I/O. */
import type { IncomingMessage } from 'node:http'
import type { Readable } from 'node:stream'
import { type Problem, problemReply } from '../../../../framework/http/reply.ts'
import { parsedOrNull } from '../../../../shared/lib/parsed-or-null.ts'
import { ACCESS_STATUSES, STATUS_HEADER } from '../../../../shared/model/visitors.ts'
import type { ResponseHeaders } from '../../../shared/protocol.ts'
import { forVisitor } from '../../../shared/visitor-problems.ts'
import type { Answer } from '../../requests/requests.ts'

export interface VisitorReply {
  readonly status: number
  readonly headers: ResponseHeaders
  /** Text has one character for each byte. */
  readonly body: string | Readable
}

export const BUSY: Problem = {
  status: 503,
  code: 'OVERLOADED',
  detail: 'too many visitors are waiting; nothing was changed. Try again',
  retryable: true,
}

export function visitorReply(answer: Answer, incoming: IncomingMessage): VisitorReply {
  const given = 'code' in answer ? responseOf(answer) : answer
  const { status, stream } = given
  const headers: ResponseHeaders = { 'cache-control': 'no-store' }
  for (const name in given.headers) {
    const lower = name.toLowerCase()
    if (!lower.startsWith('x-raft-')) headers[lower] = given.headers[name] as string
  }
  // A client needs it to read its own writes on another gateway.
  if ('index' in answer) headers['x-raft-index'] = String(answer.index)
  if (stream !== null) return { status, headers, body: stream }
  const isProblem = headers['content-type'] === 'application/problem+json'
  const body = isProblem ? withoutNodes(given.body ?? '') : (given.body ?? '')
  if (status !== 204 && status !== 304 && (incoming.method !== 'HEAD' || body !== ''))
    headers['content-length'] = String(body.length)
  return { status, headers, body }
}

/** The response to nginx's `auth_request`. It has no body: nginx would not read one, and would close the connection instead. */
export function accessReply(answer: Answer, incoming: IncomingMessage): VisitorReply {
  const { status, headers, body } = visitorReply(answer, incoming)
  if (typeof body !== 'string') body.destroy()
  const empty: ResponseHeaders = { ...headers, 'content-length': '0' }
  // nginx before 1.23 would see only the first line. The site splits them again.
  if (Array.isArray(empty['set-cookie'])) empty['set-cookie'] = empty['set-cookie'].join(', ')
  if (!ACCESS_STATUSES.includes(status)) return { status, headers: empty, body: '' }
  return { status: 401, headers: { ...empty, [STATUS_HEADER]: String(status) }, body: '' }
}

function responseOf(problem: Problem) {
  const { status, headers, body } = problemReply(problem, null)
  return { status, headers, body: Buffer.from(body).toString('latin1'), stream: null }
}

/**
 * Removes the leader and the texts for operators from a problem that the module's process or the leader has already written as
 * JSON.
 */
function withoutNodes(body: string): string {
  const problem = parsedOrNull(() => JSON.parse(Buffer.from(body, 'latin1').toString()))
  if (problem?.leader === undefined) return body
  return Buffer.from(`${JSON.stringify({ ...forVisitor(problem), leader: null })}\n`).toString(
    'latin1',
  )
}
