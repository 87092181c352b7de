/** The responses of one deployed state machine that are being streamed: long bodies, its own event streams, and watched queries. */

import { PassThrough, Readable } from 'node:stream'
import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { isEventStream } from '../../../../lib/pure/event-stream.ts'
import { endWithWorker, WORKER_HEADER } from '../../../../nginx/old-workers.ts'
import { OUTCOME_PROBLEMS, type Problem } from '../../../../platform/http/reply.ts'
import { ownProblem } from '../../../shared/client-problems.ts'
import { cpuTimeCap } from '../../../shared/cpu-time.ts'
import type {
  NewResult,
  PassedRequest,
  PassedResponse,
  ResponseHeaders,
} from '../../../shared/protocol.ts'
import { type Holder, holdWhileOpen, Shares } from '../../admission/shares.ts'
import type { MachineProcess } from '../../processes/machine-process.ts'
import { headerOf, KeepAlive, keepOpen, retryField } from './event-source.ts'
import { dismiss, ResultEvent, ResultStream } from './result-stream.ts'

/** The streamed responses of one machine. Watched queries count against `WATCHERS_MAX` instead. */
const STREAMS_MAX = 1024
/** A stream counts once for each MiB that its process holds for it, up to this. Otherwise slow downloads could exhaust its memory. */
const STREAM_WEIGHT_MAX = 64
/** The watchers of all machines on this node. Each takes two of the 16,384 connections of an nginx worker. */
const WATCHERS_MAX = 7000
/** Visitors leave the rest of both limits to the clients of the store. */
const VISITORS_PART = 0.75
/** After this many writes the event loop runs, so that Raft is not delayed. */
const WRITES_PER_YIELD = 256

const TOO_MANY_WATCHERS: Problem = ownProblem(
  429,
  'TOO_MANY_WATCHES',
  'this gateway already serves its maximum of watched queries. Try again later',
)

/** A limit on streams, and the visitors' part of it. */
class StreamLimit {
  readonly #ofAll: Shares
  readonly #ofVisitors: Shares

  constructor(limit: number) {
    this.#ofAll = new Shares(limit)
    this.#ofVisitors = new Shares(VISITORS_PART * limit)
  }

  admits(
    { request, holder }: Pick<Origin, 'request' | 'holder'>,
    body: Readable,
    weight = 1,
  ): boolean {
    const limits = request.caller?.site ? [this.#ofVisitors, this.#ofAll] : [this.#ofAll]
    const share = holdWhileOpen(body, limits, holder, weight)
    share?.onLoss(() => dismiss(body))
    return share !== null
  }
}

const keepAlive = new KeepAlive()
const watchersOfNode = new StreamLimit(WATCHERS_MAX)
/** The requests whose streams have closed, until their process is told. */
const closed = new Map<Origin['process'], number[]>()

/** The request that a stream answers. */
interface Origin {
  readonly request: PassedRequest
  readonly holder: Holder
  readonly process: Pick<MachineProcess, 'tell'>
  /** Returns false once the client's token is revoked. */
  mayRead(): boolean
}

interface Stream<Body> extends Pick<Origin, 'process' | 'mayRead'> {
  readonly body: Body
  readonly hasEvents: boolean
  readonly onChunk?: ((chunk: Uint8Array) => void) | undefined
  /** How many bytes the response's `Content-Length` still allows. nginx would take more for the response to another request. */
  bytesLeft?: number
}

type Response = Extract<PassedResponse, { kind: 'response' }>
type Opened = Problem | { readonly stream: Readable; readonly headers: ResponseHeaders }

export class Streams {
  readonly #appliedIndex: () => number
  readonly #limit = new StreamLimit(STREAMS_MAX)
  readonly #written = new Map<number, Stream<PassThrough>>()
  readonly #watchers = new Map<number, Stream<ResultStream>>()

  constructor(appliedIndex: () => number) {
    this.#appliedIndex = appliedIndex
  }

  get watchers(): number {
    return this.#watchers.size
  }

  open(origin: Origin, response: Response): Opened {
    if (response.isWatched) return this.#watch(origin, response)
    const { headers, heldBytes = 0 } = response
    const weight = Math.min(Math.max(1, Math.ceil(heldBytes / 2 ** 20)), STREAM_WEIGHT_MAX)
    const body = new PassThrough()
    if (!this.#limit.admits(origin, body, weight)) return OUTCOME_PROBLEMS.overloaded
    const hasEvents = isEventStream(headers['content-type'])
    const onChunk = hasEvents ? keepOpen(body, headers) : undefined
    const bytesLeft = Number(headers['content-length'] ?? Number.POSITIVE_INFINITY)
    register(this.#written, origin, { body, hasEvents, onChunk, bytesLeft })
    return {
      stream: body,
      headers: hasEvents ? { 'x-accel-buffering': 'no', ...headers } : headers,
    }
  }

  /** Returns null if there is no room. This stream needs no process, so it outlives its version. */
  openFile(origin: Pick<Origin, 'request' | 'holder'>, chunks: readonly Buffer[]): Readable | null {
    const body = Readable.from(chunks, { objectMode: false })
    return this.#limit.admits(origin, body) ? body : null
  }

  /** Resolves when the client can take more. `end` completes the response, and `cut` breaks it off. */
  async write(request: number, chunk: Uint8Array | 'end' | 'cut'): Promise<void> {
    const stream = this.#written.get(request)
    if (!stream?.body.writable) return
    const { body, bytesLeft = 0 } = stream
    if (chunk === 'cut' || !stream.mayRead()) body.destroy()
    else if (chunk === 'end') body.end()
    // An honest process waits until the client has taken its last chunk.
    else if (body.listenerCount('drain') > 0) body.destroy()
    else {
      const allowed = chunk.subarray(0, bytesLeft)
      stream.bytesLeft = bytesLeft - allowed.length
      stream.onChunk?.(allowed)
      if (!body.write(allowed)) await drained(body)
    }
  }

  /** Sends changed results to their watchers, and waits for no client. @returns the milliseconds spent on that */
  async push(results: readonly NewResult[]): Promise<number> {
    const index = this.#appliedIndex()
    const writes = results.flatMap(({ requests, body }) => {
      const event = body === null ? null : new ResultEvent(body, index)
      return requests.map(request => ({ watcher: this.#watchers.get(request), event }))
    })
    let ms = 0
    while (writes.length > 0) {
      await yieldToEventLoop()
      const capped = cpuTimeCap()
      const start = performance.now()
      for (const { watcher, event } of writes.splice(0, WRITES_PER_YIELD)) {
        if (event !== null && watcher?.mayRead()) watcher.body.send(event)
        else watcher?.body.end()
      }
      // Node's HTTP server writes to the sockets in the next tick.
      await new Promise(resolve => process.nextTick(resolve))
      ms += capped(performance.now() - start)
    }
    return ms
  }

  hasAnyOf(process: MachineProcess): boolean {
    return [...this.#written.values()].some(stream => stream.process === process)
  }

  /** Ends the event streams, so that their clients connect anew. @param process limits this to the streams of one process */
  endEvents(process?: MachineProcess): void {
    for (const stream of [...this.#written.values(), ...this.#watchers.values()])
      if (stream.hasEvents && (process ?? stream.process) === stream.process) stream.body.end()
  }

  /** A body that its process has not completed must not look complete. */
  onEnd(ended: MachineProcess): void {
    this.endEvents(ended)
    for (const { process, body } of this.#written.values())
      if (process === ended && body.writable) body.destroy()
  }

  #watch(origin: Origin, response: Response): Opened {
    const { mayRead } = origin
    const body = new ResultStream(origin.holder)
    if (!watchersOfNode.admits(origin, body)) return TOO_MANY_WATCHERS
    const stop = keepAlive.add(() => (mayRead() ? body.comment() : body.end()))
    body.once('close', stop)
    register(this.#watchers, origin, { body, hasEvents: true })
    if (mayRead())
      body.send(new ResultEvent(response.body ?? '', this.#appliedIndex(), retryField()))
    else body.end()
    const { 'content-length': _, ...headers } = response.headers
    const own = {
      'content-type': 'text/event-stream',
      'cache-control': 'no-store',
      'x-accel-buffering': 'no',
    }
    return { stream: body, headers: { ...headers, ...own } }
  }
}

/** Keeps a stream in `streams` while it is open. */
function register<Body extends PassThrough | ResultStream>(
  streams: Map<number, Stream<Body>>,
  { request, process, mayRead }: Origin,
  parts: Omit<Stream<Body>, keyof Origin>,
): void {
  const { id } = request
  const body: Readable = parts.body
  streams.set(id, { ...parts, process, mayRead })
  body.once('close', () => {
    streams.delete(id)
    tellClosed(process, id)
  })
  const headers = { [WORKER_HEADER]: headerOf(request, WORKER_HEADER) }
  // After a reload, an event stream ends so that nginx's old worker can exit. Other streams stay, since their clients do not
  // reconnect.
  if (parts.hasEvents) endWithWorker({ headers }, body, () => parts.body.end())
}

/** The streams that close in one iteration of the event loop share a message. There can be thousands. */
function tellClosed(process: Origin['process'], request: number): void {
  const requests = closed.get(process) ?? []
  if (requests.push(request) > 1) return
  closed.set(process, requests)
  setImmediate(() => {
    closed.delete(process)
    process.tell('clientLeft', ...requests)
  })
}

function drained(stream: PassThrough): Promise<void> {
  return new Promise(resolve => {
    const done = (): void => {
      stream.off('drain', done).off('close', done)
      resolve()
    }
    stream.on('drain', done).on('close', done)
  })
}
