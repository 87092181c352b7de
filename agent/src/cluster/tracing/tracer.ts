/**
 * Creates OpenTelemetry traces of writes to the store. A write is traced if its `traceparent`
 * header (https://www.w3.org/TR/trace-context/) has the flag "sampled". The HTTP server calls
 * `serve` and `proposed`, and exporter.ts sends the spans. A trace has these nested spans:
 *
 *     gateway               from nginx's first byte of the request, as `X-Raft-Trace` reports it
 *       PUT /v1/kv/{key}    the agent's handler
 *         commit            from the proposal until the entry is applied
 *           disk            the write and fsync of the batch that contains the entry
 *           majority        from then until a majority has the entry, and it is applied
 *
 * The agent that responds creates all the spans, so the log and Raft's messages carry no tracing
 * data. Spans contain no keys, values or tokens. Without `tracing.endpoint` this file is not
 * loaded, and the HTTP server has no tracer.
 */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { Allowance } from '../../lib/pure/allowance.ts'
import type { WriteOutcome } from '../../store/api/node-api.ts'
import type { LogStore } from '../../store/log/log-store.ts'
import type { Span, SpanExporter } from './exporter.ts'

/** Matches a sampled `traceparent` header. Later versions of the format may append fields. */
const TRACEPARENT =
  /^(?!ff|00.{53}-)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-[0-9a-f][13579bdf](?:-|$)/
/**
 * Matches `X-Raft-Trace`, a header that our nginx adds to the request: the node's name, and nginx's
 * `$msec` and `$request_time`.
 */
const GATEWAY_HEADER = /^([\w.-]{1,64}) (\d{10}\.\d{3}) (\d{1,5}\.\d{3})$/
const TRACING_HEADER_LINES = /^(traceparent|x-raft-trace): (.*)$/gim
const WRITE_METHODS: ReadonlySet<string | undefined> = new Set(['POST', 'PUT', 'PATCH', 'DELETE'])
/**
 * The number of recent disk writes that are remembered. An entry's disk write is looked up after
 * the entry is committed. A leader normally makes fewer writes than this in the meantime.
 */
const DISK_WRITES_KEPT = 512
/** How long to wait for the next disk write to begin, after the previous one has ended. */
const NEXT_WRITE_MS = 20

type Headers = Readonly<Record<string, string | string[] | undefined>>

interface Request {
  readonly method?: string | undefined
  readonly headers: Headers
}

/** Identifies a span, so that it can be the parent of further spans. */
interface SpanContext {
  readonly traceId: string
  readonly spanId: string
  /** The offset between the clocks: a monotonic time plus `offset` is the Unix time in ms. */
  readonly offset: number
}

/** One write of `count` entries to the Raft log, from the index `first` on. Times are monotonic. */
interface DiskWrite {
  readonly first: number
  readonly count: number
  readonly start: number
  readonly end: Promise<number>
}

export class Tracer {
  readonly #exporter: SpanExporter
  readonly #node: string
  /** Limits the traces, because any client can ask for one. */
  readonly #allowance: Allowance
  /** The tracing headers that `readHead` has found for each request. */
  readonly #fastHeaders = new WeakMap<Request, Headers>()
  /** The handler's span of each request that is being traced. */
  readonly #traced = new WeakMap<Request, SpanContext>()
  readonly #diskWrites: DiskWrite[] = []

  constructor(exporter: SpanExporter, node: string, perSecondMax: number) {
    this.#exporter = exporter
    this.#node = node
    this.#allowance = new Allowance({ perSecond: perSecondMax, burst: perSecondMax }, performance)
  }

  /** Times the writes of this log from now on, by wrapping its `persist`. */
  observe(log: LogStore): void {
    const persist = log.persist.bind(log)
    const now = () => performance.now()
    log.persist = batch => {
      const start = now()
      const written = persist(batch)
      const first = batch.entries[0]?.index ?? 0
      const count = batch.entries.length
      this.#diskWrites.push({ first, count, start, end: written.then(now, now) })
      if (this.#diskWrites.length > DISK_WRITES_KEPT) this.#diskWrites.shift()
      return written
    }
  }

  /**
   * Reads the tracing headers from the raw head of a request. The HTTP server has its own fast
   * parser for common requests, and that parser skips these headers.
   */
  readHead(request: Request, head: Buffer): void {
    if (!WRITE_METHODS.has(request.method)) return
    const headers: Record<string, string> = {}
    for (const [, given = '', value = ''] of head
      .toString('latin1')
      .matchAll(TRACING_HEADER_LINES)) {
      const name = given.toLowerCase()
      // A header that occurs twice is invalid, and becomes empty.
      headers[name] = name in headers ? '' : value
    }
    if ('traceparent' in headers) this.#fastHeaders.set(request, headers)
  }

  /**
   * Runs the handler of a request. For a sampled write, it records the spans of the handler and of
   * the gateway.
   * @param route the request's path without keys or IDs
   */
  serve<Reply extends { readonly status: number }>(
    request: Request,
    route: string,
    handle: () => Promise<Reply>,
  ): Promise<Reply> {
    const { method = '' } = request
    if (!WRITE_METHODS.has(method)) return handle()
    const { traceparent = '', 'x-raft-trace': gatewayHeader } =
      this.#fastHeaders.get(request) ?? request.headers
    const [, traceId, spanId] = TRACEPARENT.exec(String(traceparent)) ?? []
    if (traceId === undefined || spanId === undefined || !this.#allowance.take()) return handle()

    const start = performance.now()
    const client = { traceId, spanId, offset: Date.now() - start }
    const [, node, sentAt, requestTime] = GATEWAY_HEADER.exec(String(gatewayHeader)) ?? []
    const gateway = node === undefined ? client : newSpanInTrace(client)
    const handler = newSpanInTrace(client)
    this.#traced.set(request, handler)

    const finish = ({ status }: { readonly status: number }) => {
      const attributes = {
        'http.request.method': method,
        'http.route': route,
        'http.response.status_code': status,
      }
      const end = performance.now()
      const span = { kind: 'server', attributes, failed: status >= 500, end } as const
      this.#emit(gateway, { ...span, spanId: handler.spanId, name: `${method} ${route}`, start })
      if (node === undefined) return
      // The gateway's span begins when nginx received the request. The clock of nginx's host may be
      // ahead of this one, so nginx's time of sending is capped at the handler's start.
      const received =
        Math.min(start, Number(sentAt) * 1000 - client.offset) - Number(requestTime) * 1000
      const source = { service: 'raft-nginx-gateway', node, name: 'gateway' } as const
      this.#emit(client, { ...span, ...source, spanId: gateway.spanId, start: received })
    }

    const response = handle()
    response.then(finish, () => finish({ status: 500 }))
    return response
  }

  /** Records that the request's handler has just proposed a command. */
  proposed(request: Request, outcome: Promise<WriteOutcome>): void {
    const parent = this.#traced.get(request)
    if (parent === undefined) return
    const start = performance.now()
    // A rejected proposal is ignored here, because the request's handler reports it.
    outcome.then(result => this.#emitCommit(parent, start, result)).catch(() => {})
  }

  flush(): Promise<void> {
    return this.#exporter.flush()
  }

  async #emitCommit(parent: SpanContext, start: number, outcome: WriteOutcome): Promise<void> {
    const commit = newSpanInTrace(parent)
    const end = performance.now()
    const position = outcome.kind === 'applied' ? outcome.position : null
    const attributes = {
      'raft.outcome': outcome.kind,
      ...(position && { 'raft.index': position.index, 'raft.term': position.term }),
    }
    const span = { spanId: commit.spanId, name: 'commit', start, end }
    this.#emit(parent, { ...span, attributes, failed: !position })

    if (position === null) return
    const write = await this.#diskWriteOf(position.index)

    // A client may repeat a request that was already applied. The outcome then has the log position
    // of the original request, and that earlier disk write does not belong to this trace.
    if (write === undefined || write.start < start) return
    const durable = await write.end
    const batch = { 'raft.batch.entries': write.count }
    this.#emit(commit, { name: 'disk', start: write.start, end: durable, attributes: batch })
    if (durable < end) this.#emit(commit, { name: 'majority', start: durable, end })
  }

  /**
   * Finds the disk write that contains a log entry. It may have to wait, because the followers can
   * commit an entry that is still queued behind a slow write of the leader.
   */
  async #diskWriteOf(index: number): Promise<DiskWrite | undefined> {
    const find = () =>
      this.#diskWrites.findLast(({ first, count }) => first <= index && index < first + count)
    if (find() === undefined) {
      await this.#diskWrites.at(-1)?.end
      await sleep(NEXT_WRITE_MS)
    }
    return find()
  }

  #emit(parent: SpanContext, span: Pick<Span, 'name' | 'start' | 'end'> & Partial<Span>): void {
    this.#exporter.add({
      service: 'raft-nginx' as const,
      node: this.#node,
      kind: 'internal' as const,
      attributes: {} as const,
      failed: false as const,
      ...span,
      traceId: parent.traceId,
      parentSpanId: parent.spanId,
      spanId: span.spanId ?? newSpanInTrace(parent).spanId,
      start: span.start + parent.offset,
      end: span.end + parent.offset,
    })
  }
}

function newSpanInTrace(parent: SpanContext): SpanContext {
  return { ...parent, spanId: randomBytes(8).toString('hex') }
}
