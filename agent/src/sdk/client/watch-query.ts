/** Watches a state machine's query. The stream is read while the caller is busy, so a slow loop gets the newest result. */
import { argumentsJson } from './arguments.ts'
import { toBytes, withQuery } from './encoding.ts'
import { ClientError } from './errors.ts'
import { EventStream, type Source, type StreamOptions } from './events.ts'
import { headersOf, type RequestOptions, type Requests } from './requests.ts'
import type { SseEvent } from './sse.ts'
import { Deadline } from './timers.ts'
import type { HttpRequest } from './transport.ts'
import { leaveIfCutOff } from './watch.ts'

/** A node with thousands of watchers sends a comment only every 50 s. */
const SILENCE_MS = 60_000
const NOT_WATCHABLE =
  'this route sends no events; only the queries of a deployed state machine can be watched'

export async function* watchQuery(
  requests: Requests,
  { method, path }: HttpRequest,
  options: RequestOptions & StreamOptions,
): AsyncGenerator<unknown, void> {
  if (method !== 'GET' && !path.endsWith('/query'))
    throw new TypeError(`${method} ${path} is no query, so it cannot be watched`)
  const { json, query, silenceMs = SILENCE_MS } = options
  const sent = argumentsJson(json)
  const body = sent === undefined ? sent : toBytes(sent)
  const target = withQuery(path, query)
  const reading = new Deadline(options.signal)
  const { signal } = reading
  const source: Source = {
    path: () => target,
    request: () => ({
      method,
      headers: { 'last-event-id': String(requests.index), ...headersOf(options) },
      body,
    }),
    async onText(text, endpoint) {
      if (text === ':\n\n') await leaveIfCutOff(requests.sender, endpoint, { signal })
    },
    async check({ id }) {
      requests.index = Math.max(requests.index, Number(id) || 0)
    },
    hopeless: [500],
  }
  const stream = new EventStream(requests.sender, source, { ...options, signal, silenceMs })
  let shown: string | null = null
  try {
    for await (const { data } of newestOf(stream.events())) {
      if (signal.aborted) return
      // A new connection begins with the present result.
      if (data !== shown) yield JSON.parse(data)
      shown = data
    }
  } catch (error) {
    const isJson = error instanceof ClientError && error.status === 200
    throw isJson ? new ClientError(NOT_WATCHABLE, { code: error.code, status: 200 }) : error
  } finally {
    reading.end()
  }
}

/** Skips the events that a newer one has overtaken. */
async function* newestOf(events: AsyncIterable<SseEvent>): AsyncGenerator<SseEvent, void> {
  const newest: SseEvent[] = []
  let hasEnded = false
  let wake = (): void => {}
  const readAll = async (): Promise<void> => {
    for await (const event of events) {
      newest[0] = event
      wake()
    }
  }
  const onEnd = (): void => {
    hasEnded = true
    wake()
  }
  const reading = readAll()
  reading.then(onEnd, onEnd)
  for (;;) {
    const event = newest.pop()
    if (event !== undefined) yield event
    else if (hasEnded) return await reading
    else
      await new Promise<void>(resolve => {
        wake = resolve
      })
  }
}
