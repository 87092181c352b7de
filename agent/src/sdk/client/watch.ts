/** Watches. Event ids are log indexes, the same on every node, so a watch resumes anywhere without a gap. */
import { type Content, checkKey, contentOf, parseRows, withQuery } from './encoding.ts'
import { ClientError } from './errors.ts'
import { EventStream, type StreamOptions } from './events.ts'
import type { Requests } from './requests.ts'
import type { Sender } from './sender.ts'
import type { SseEvent } from './sse.ts'
import { Deadline } from './timers.ts'

export interface WatchOptions extends StreamOptions {
  /** Begin with the changes after this log entry. Default: with those after the loop has connected. */
  readonly since?: number | undefined
}

export type Change =
  | ({ readonly op: 'set'; readonly key: string } & Content)
  | { readonly op: 'delete'; readonly key: string }

/**
 * What one log entry has changed below the prefix.
 * @example
 * const { index } = await store.list('jobs/')
 * await store.put('jobs/1', 'new')
 * for await (const event of store.watch('jobs/', { since: index })) {
 *   console.log(event.changes[0]?.key) // jobs/1
 *   break
 * }
 */
export interface WatchEvent {
  readonly index: number
  readonly changes: readonly Change[]
}

interface EventJson {
  readonly index: number
  readonly changes: readonly {
    op: Change['op']
    key: string
    value: string
    flags: number | string
  }[]
}

const COMPACTED =
  'the node has discarded changes that were not received yet; read the keys again, and start a new watch'

export async function* watch(
  requests: Requests,
  prefix: string,
  options: WatchOptions,
): AsyncGenerator<WatchEvent, void> {
  for await (const text of watchJson(requests.sender, prefix, options)) {
    const { index, changes } = parseRows<EventJson>(text)
    requests.index = Math.max(requests.index, index)
    yield {
      index,
      changes: changes.map(({ op, key, value, flags }) =>
        op === 'set' ? Object.assign(contentOf(value, flags), { op, key }) : { op, key },
      ),
    }
  }
}

/** The JSON of each event `change`, as the agent has sent it. */
export async function* watchJson(
  sender: Sender,
  prefix: string,
  options: WatchOptions,
): AsyncGenerator<string, void> {
  const base = `/v1/watch?prefix=${encodeURIComponent(checkKey(prefix))}`
  /** of the event before, on this connection */
  let previousId = ''
  const path = (lastId: string): string => {
    previousId = ''
    return withQuery(base, { since: lastId || options.since })
  }
  const check = async ({ event, id, data }: SseEvent, endpoint: string): Promise<void> => {
    if (event === 'dropped' && data.includes('"compacted"')) {
      throw new ClientError(COMPACTED, { code: 'COMPACTED', status: 410 })
    }
    if (event === 'bookmark' && id === previousId) await leaveIfCutOff(sender, endpoint, options)
    previousId = id
  }
  for await (const { event, data } of new EventStream(sender, { path, check }, options).events()) {
    if (event === 'change') yield data
  }
}

/** A node that is cut off from the leader sends the same bookmarks as a node of an idle cluster. */
export async function leaveIfCutOff(
  sender: Sender,
  endpoint: string,
  { signal }: StreamOptions,
): Promise<void> {
  if (sender.endpoints.length === 1) return
  const limit = new Deadline(signal).set(sender.options.attemptMs)
  const answer = await sender.attempt(endpoint, { method: 'GET', path: '/readyz' }, limit.signal)
  limit.end()
  if ('status' in answer && answer.status === 503)
    throw new Error('the watch left this node, because the node is not ready and may miss changes')
}
