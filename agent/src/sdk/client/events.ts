/** A stream of Server-Sent Events that outlives its connections. */
import { ClientError, foreignAnswer, refusalOf } from './errors.ts'
import type { Sender } from './sender.ts'
import { type SseEvent, SseParser } from './sse.ts'
import { Deadline, pause } from './timers.ts'
import { type HttpRequest, readWhole } from './transport.ts'

export interface StreamOptions {
  /** ends the loop, without an error */
  readonly signal?: AbortSignal | undefined
  /** How long no endpoint may serve the stream. Default: the client's limit until the first event, then for ever. */
  readonly timeoutMs?: number | undefined
  /** A connection on which nothing arrives for so long is replaced. Default: 25 s; a watch gets a bookmark every 10 s. */
  readonly silenceMs?: number | undefined
  /** called whenever a connection has failed or ended, before the next one is tried */
  readonly onRetry?: ((reason: string) => void) | undefined
}

export interface Source {
  /** @param lastId id of the last event; empty at first */
  path(lastId: string): string
  /** The rest of the request. Default: a GET. */
  request?(lastId: string): Omit<HttpRequest, 'path'>
  /** Sees all that arrives, comments too. Rejects to leave this endpoint. */
  onText?(text: string, endpoint: string): Promise<void>
  /** Further statuses that end the stream if no other endpoint serves it. */
  readonly hopeless?: readonly number[]
  /** Sees each event first. Rejects to leave this endpoint. */
  check?(event: SseEvent, endpoint: string): Promise<void>
}

const RECONNECT_PAUSE_MS = 500
const SILENCE_MS = 25_000
const GONE = 410

export class EventStream {
  readonly #sender: Sender
  readonly #source: Source
  readonly #options: StreamOptions
  /** why each endpoint failed last */
  readonly #failures = new Map<string, Error>()
  #lastId = ''
  #deadline = 0

  constructor(sender: Sender, source: Source, options: StreamOptions) {
    this.#sender = sender
    this.#source = source
    this.#options = options
  }

  async *events(): AsyncGenerator<SseEvent, void> {
    const { signal, timeoutMs = this.#sender.options.timeoutMs } = this.#options
    this.#deadline = performance.now() + timeoutMs
    while (!signal?.aborted) {
      const idBefore = this.#lastId
      for (const endpoint of this.#sender.endpoints) {
        const failure = yield* this.#read(endpoint)
        if (signal?.aborted) return
        if (isFinal(failure, this.#sender.options.interactive)) throw failure
        this.#failures.set(endpoint, failure)
        this.#options.onRetry?.(`${endpoint}: ${failure.message}`)
      }
      if (this.#lastId === idBefore) this.#throwIfHopeless()
      await pause(RECONNECT_PAUSE_MS, signal)
    }
  }

  #throwIfHopeless(): void {
    const failures = [...this.#failures]
    const hopeless = [GONE, ...(this.#source.hopeless ?? [])]
    for (const [, error] of failures) if (hopeless.includes(statusOf(error) ?? 0)) throw error
    if (performance.now() < this.#deadline) return
    const lines = failures.map(([endpoint, { message }]) => `${endpoint}: ${message}`)
    throw new ClientError(lines.join('\n'), { code: 'UNAVAILABLE' })
  }

  /** The events of one connection. @returns why it ended */
  async *#read(endpoint: string): AsyncGenerator<SseEvent, Error> {
    const { signal, silenceMs = SILENCE_MS, timeoutMs = Number.POSITIVE_INFINITY } = this.#options
    const limit = new Deadline(signal).set(Math.min(silenceMs, 2 * this.#sender.options.attemptMs))
    const parser = new SseParser()
    const decoder = new TextDecoder()
    let wasServed = false
    try {
      for await (const chunk of await this.#open(endpoint, limit.signal)) {
        // The time that the caller spends on an event is not the endpoint's silence.
        limit.suspend()
        const text = decoder.decode(chunk, { stream: true })
        await this.#source.onText?.(text, endpoint)
        for (const event of parser.push(text)) {
          if (!wasServed) this.#failures.clear()
          wasServed = true
          await this.#source.check?.(event, endpoint)
          signal?.throwIfAborted()
          this.#lastId = event.id || this.#lastId
          yield event
        }
        limit.set(silenceMs)
      }
      return new Error('the stream has ended')
    } catch (error) {
      return limit.signal.aborted ? new Error('no response in time') : (error as Error)
    } finally {
      limit.end()
      if (wasServed) this.#deadline = performance.now() + timeoutMs
    }
  }

  async #open(endpoint: string, signal: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    const path = this.#source.path(this.#lastId)
    const request = this.#source.request?.(this.#lastId)
    const headers = { ...request?.headers, accept: 'text/event-stream' }
    const answer = await this.#sender.options.transport(
      endpoint,
      { method: 'GET', ...request, path, headers },
      signal,
    )
    if (answer.status !== 200) throw refusalOf(await readWhole(answer))
    if (!answer.headers['content-type']?.includes(headers.accept)) throw foreignAnswer(200)
    return answer.chunks
  }
}

function statusOf(error: Error): number | null {
  return error instanceof ClientError ? error.status : null
}

/** Whether every endpoint would say the same. After 410 another node may still have the changes. */
function isFinal(error: Error, interactive: boolean): boolean {
  const status = statusOf(error)
  if (status === null) return error instanceof TypeError || error instanceof URIError
  if (status === 429) return interactive
  return status === 501 || (status < 500 && status !== GONE)
}
