/**
 * Runs routes of the fetch API, such as a Hono app. Hono's adapter for Node.js does that, with stand-ins for the client's
 * connection. Its `Request` and `Response` cost much less than Node's own.
 */

import {
  type IncomingMessage,
  type OutgoingHttpHeaders,
  type ServerResponse,
  validateHeaderName,
  validateHeaderValue,
} from 'node:http'
import { Writable } from 'node:stream'
import { getRequestListener } from '@hono/node-server'
import { isEventStream } from '../../lib/pure/event-stream.ts'
import type { Problem } from '../../platform/http/reply.ts'
import type { WebApp } from '../../sdk/machine/contract/api.ts'
import { HOP_BY_HOP } from '../../server/http/hop-by-hop.ts'
import { MACHINE_BODY_BYTES } from '../../types/visitors.ts'
import { ownProblem } from '../shared/client-problems.ts'
import { ROUTES_ORIGIN, runRoute } from '../shared/machine-host.ts'
import type { PassedRequest, ResponseHeaders } from '../shared/protocol.ts'
import type { AgentLink } from './agent-link.ts'
import { countRoute } from './call-counts.ts'
import type { Call } from './calls.ts'
import { runTraced } from './running-handler.ts'

/** A longer body is streamed, so that the agent gets it piece by piece. */
const WHOLE_BYTES_MAX = 1024 * 1024
/** The agent holds a few chunks for each slow client. */
const CHUNK_BYTES = 64 * 1024

/** An upload has room for 100,000 empty files, and `parseBody` would block the process for seconds. */
const FORM_FIELDS_MAX = 10_000
const TOO_MANY_FIELDS: Problem = ownProblem(
  400,
  'BAD_BODY',
  `the form has more than ${FORM_FIELDS_MAX} fields; send them in several requests`,
)

/** The response, as the adapter writes it. */
class Outgoing extends Writable {
  readonly app: WebApp
  readonly call: Call
  readonly env: object | undefined
  readonly #agent: AgentLink
  #head: { readonly status: number; readonly headers: ResponseHeaders } | null = null
  #isStreamed = false
  #isComplete = false

  constructor(agent: AgentLink, app: WebApp, call: Call, env?: object) {
    super()
    this.#agent = agent
    this.app = app
    this.call = call
    this.env = env
    // The adapter has reported the error.
    this.on('error', () => {})
    call.onEnd = why => {
      const type = this.#head?.headers['content-type']
      if (why === 'state-dropped' && isEventStream(type)) this.#finish('end')
      if (why === 'client-left' || this.#isComplete) this.destroy()
    }
  }

  get headersSent(): boolean {
    return this.#isStreamed
  }

  /** @throws if Node's HTTP server would */
  writeHead(status: number, given: OutgoingHttpHeaders = {}): void {
    if (!Number.isInteger(status) || status < 200 || status > 599)
      throw new RangeError(`${status} is not a status that a route can return`)
    const headers: ResponseHeaders = {}
    for (const [givenName, value] of Object.entries(given)) {
      const name = givenName.toLowerCase()
      if (HOP_BY_HOP.includes(name)) continue
      validateHeaderName(name)
      validateHeaderValue(name, value as string)
      headers[name] = Array.isArray(value) ? value.map(String) : String(value)
    }
    this.#head = { status, headers }
  }

  flushHeaders(firstBytes = 0): void {
    if (this.#isStreamed || this.#head === null) return
    this.#isStreamed = true
    this.call.respond(this.#head.status, this.#head.headers, null, { firstBytes })
  }

  override end(body: unknown = ''): this {
    const whole = body as string | Uint8Array
    if (this.#isStreamed || this.#head === null || whole.length > WHOLE_BYTES_MAX)
      return super.end(whole)
    this.#isComplete = true
    this.call.respond(this.#head.status, this.#head.headers, whole)
    return super.end()
  }

  override _write(chunk: Buffer, _encoding: unknown, done: (error?: Error) => void): void {
    this.flushHeaders(chunk.length)
    this.#send(chunk).then(() => done(), done)
  }

  override _final(done: () => void): void {
    this.#finish('end')
    done()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#finish('cut')
    this.call.abandon()
    done(error)
  }

  async #send(chunk: Buffer): Promise<void> {
    // The head leaves with the other responses of this iteration of the event loop, and must be first.
    await new Promise(setImmediate)
    for (let at = 0; at < chunk.length && !this.#isComplete; at += CHUNK_BYTES)
      await this.#agent.call('write', this.call.request.id, chunk.subarray(at, at + CHUNK_BYTES))
  }

  #finish(how: 'end' | 'cut'): void {
    if (this.#isStreamed && !this.#isComplete)
      setImmediate(() => this.#agent.tell('write', this.call.request.id, how))
    this.#isComplete = true
  }
}

/** Replaces the globals `Request` and `Response`, so it must exist before the user's code. */
const listener = getRequestListener(
  (request, { outgoing }) => {
    const { app, call, env } = outgoing as unknown as Outgoing
    return countRoute(app, call, () =>
      runTraced(call.route, () => runRoute(app, request, call, env)),
    )
  },
  { autoCleanupIncoming: false },
)

/** Without `Content-Length`, Hono's `bodyLimit` replaces the request with a copy, which the host does not know. */
function withLength({ method, headers, body }: PassedRequest): readonly string[] {
  const isLength = (text: string, at: number): boolean =>
    at % 2 === 0 && text.toLowerCase() === 'content-length'
  if (method === 'GET' || method === 'HEAD' || headers.some(isLength)) return headers
  return [...headers, 'content-length', String(body.length)]
}

/** It counts a header that each part must have, so the result does not depend on how a parser reads the boundary. */
function hasTooManyFields({ headers, body, caller }: PassedRequest): boolean {
  if (!caller?.site || body.length <= MACHINE_BODY_BYTES.usual) return false
  const isForm = (text: string, at: number): boolean =>
    at % 2 === 1 && headers[at - 1] === 'content-type' && /multipart\/form-data/i.test(text)
  if (!headers.some(isForm)) return false
  const field = /content-disposition/gi
  for (let fields = 0; fields <= FORM_FIELDS_MAX; fields++) if (!field.test(body)) return false
  return true
}

/** Resolves when the response is complete, or its client has left. */
export function serveFetch(agent: AgentLink, app: WebApp, call: Call, env?: object): Promise<void> {
  if (hasTooManyFields(call.request)) return Promise.resolve(call.refuse(TOO_MANY_FIELDS))
  const { method, path, search, body, caller } = call.request
  const base = caller?.site ? caller.site.origin + caller.site.prefix : ROUTES_ORIGIN
  const incoming = {
    method,
    url: `${base}${path}${search}`,
    rawHeaders: withLength(call.request),
    rawBody: Buffer.from(body, 'latin1'),
  }
  // Only the routes of a state machine with a database have an `env`.
  call.beginRoute(env !== undefined)
  const outgoing = new Outgoing(agent, app, call, env)
  void listener(incoming as unknown as IncomingMessage, outgoing as unknown as ServerResponse)
  if (call.hasClientLeft) outgoing.destroy()
  return new Promise(resolve => outgoing.once('close', resolve))
}
