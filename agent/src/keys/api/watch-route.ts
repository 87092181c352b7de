/**
 * Defines `GET /v1/watch`, which streams the changes of the keys below a prefix as Server-Sent
 * Events. This file checks the request and starts the response; `watches.ts` then sends the events.
 *
 * The changes come from the change feed, which holds the latest changes in memory. It has discarded
 * those up to the index `changeFeed.since`.
 */

import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http'
import { z } from 'zod'
import { percentDecode } from '../../lib/os/buffers.ts'
import { endWithWorker } from '../../nginx/old-workers.ts'
import { cameThroughGateway } from '../../platform/http/access.ts'
import type { Exchange } from '../../platform/http/exchange.ts'
import { checkKey } from '../../platform/http/key-names.ts'
import { header, index, query } from '../../platform/http/operation.ts'
import { checkReadAny, readableKeyFilter } from '../../platform/http/permissions.ts'
import {
  EVENT_STREAM,
  isRefusal,
  type Refusal,
  raftHeaders,
  refuse,
} from '../../platform/http/reply.ts'
import { checkReservedKeys } from '../../platform/http/reserved-keys.ts'
import { FOR_KEYS, type Request, type RouteOf, route } from '../../platform/http/route.ts'
import { parseWholeNumber } from '../../server/http/values.ts'
import type { Watches } from './watches.ts'

export const WATCH_ROUTE: RouteOf<Watches> = route('GET /v1/watch', {
  ...FOR_KEYS,
  name: 'watch',
  forPage: true,
  tag: 'keys',
  summary: 'Stream changes of keys as Server-Sent Events: each change once, in log order.',
  parameters: [
    query('prefix', 'Only keys with this prefix.'),
    query('since', 'Start after this log index. Without it, only new changes are sent.', index),
    header(
      'Last-Event-ID',
      'Overrides `since`. An EventSource sends it when it reconnects.',
      index,
    ),
  ],
  responses: {
    200: {
      description:
        'Events of the types change, bookmark and dropped. The id of each is its log index.',
      content: { type: 'text/event-stream', schema: z.string() },
    },
    400: { description: 'The index is not valid.' },
    410: { description: 'The changes after that index were discarded. Read the keys again.' },
  },
  examples: [
    { name: 'new changes below a prefix', target: '/v1/watch?prefix=app%2F', status: 200 },
    { name: 'an invalid index', target: '/v1/watch?since=x', status: 400 },
  ],
  stream: serveWatch,
})

interface WatchOptions {
  readonly prefix: Uint8Array
  /** The log index up to which the client has all changes, or null if it wants only new ones. */
  readonly since: number | null
}

/**
 * `GET /v1/watch?prefix=&since=`: sends every change below the prefix after index `since`, in log order and once each,
 * until the client disconnects. See `watches.ts`.
 * @returns null once the stream has begun, or else the refusal of the request
 */
function serveWatch(
  watches: Watches,
  exchange: Request & Exchange<IncomingMessage>,
  outgoing: ServerResponse,
): Refusal | null {
  if (exchange.api.closing.aborted && cameThroughGateway(exchange.incoming)) {
    // This agent is stopping. A dropped connection makes the gateway try another agent.
    outgoing.destroy()
    return null
  }
  const refusal = startStream(watches, exchange, outgoing)
  const isTemporary = refusal !== null && (refusal.status === 503 || refusal.status === 429)
  if (!isTemporary || !isEventSource(exchange.incoming.headers)) return refusal

  // An EventSource gives up after an error status. An empty stream makes it try again instead.
  outgoing.writeHead(200, EVENT_STREAM)
  outgoing.end(RETRY_IN_2_S)
  return null
}

const RETRY_IN_2_S = 'retry: 2000\n\n'

/**
 * Tells whether the client is a browser's `EventSource`, or a library like it. Such a client
 * reconnects after a stream has ended, but never after a status other than 200. The gateway's njs
 * script makes the same test.
 */
function isEventSource({ accept, 'cache-control': cache }: IncomingHttpHeaders): boolean {
  return accept?.includes('text/event-stream') === true && cache?.includes('no-cache') === true
}

function startStream(
  watches: Watches,
  exchange: Request & Exchange<IncomingMessage>,
  outgoing: ServerResponse,
): Refusal | null {
  const { api } = exchange
  const { changeFeed, limits, node, closing } = api
  const options = parseOptions(exchange, limits.keyBytesMax)
  if (isRefusal(options)) return options
  const { prefix, since } = options

  const scopes = [{ kind: 'prefix', bytes: prefix }] as const
  const checkAccess = () =>
    checkReservedKeys(api, exchange, scopes) ?? checkReadAny(exchange, prefix)
  const denied = checkAccess()
  if (denied !== null) return denied

  if (closing.aborted) return refuse(503, 'CLOSING', 'this agent is stopping; watch another node')
  if (changeFeed.listenerCount >= limits.watchersMax) {
    const detail = `this agent already serves its maximum of ${limits.watchersMax} watches and blocking queries`
    return refuse(429, 'TOO_MANY_WATCHES', detail)
  }
  // A node is in quarantine if its data differs from that of the majority.
  const { quarantine, isInConflict, notReady } = node.status()
  if (quarantine !== null) return refuse(503, 'NOT_SERVING', `this node is ${quarantine}`)
  if (isInConflict) return refuse(503, 'NOT_SERVING', notReady)

  const after = since ?? changeFeed.appliedIndex
  if (after < changeFeed.since) {
    const detail = `this node has discarded the changes before index ${changeFeed.since}; read the keys again, and watch from the X-Raft-Index of that answer`
    return refuse(410, 'COMPACTED', detail)
  }

  outgoing.writeHead(200, {
    ...raftHeaders(node.status(), changeFeed.appliedIndex),
    ...EVENT_STREAM,
  })
  if (exchange.incoming.method === 'HEAD') outgoing.end()
  else {
    // The rights are checked again during the watch, because the token may be changed or revoked.
    const currentFilter = () => (checkAccess() === null ? readableKeyFilter(exchange) : 'forbidden')
    const end = watches.add({ outgoing, prefix, after, currentFilter })
    // After a reload of nginx, the watch is ended so that it does not keep an old worker alive.
    endWithWorker(exchange.incoming, outgoing, end)
  }
  return null
}

function parseOptions({ target, head }: Exchange, keyBytesMax: number): WatchOptions | Refusal {
  const prefix = percentDecode(rawParameter(target.search, 'prefix')) ?? new Uint8Array(0)
  const refusal = prefix.length === 0 ? null : checkKey(prefix, keyBytesMax)
  if (refusal !== null) return refusal
  const text = head.lastEventId ?? target.query.get('since')
  if (text === undefined) return { prefix, since: null }
  const since = parseWholeNumber(text)
  if (since !== null) return { prefix, since }
  return refuse(400, 'BAD_INDEX', '?since and Last-Event-ID must be whole numbers below 2^53')
}

/**
 * Returns a parameter before percent-decoding. `target.query` has text, but a prefix may have bytes
 * that are not UTF-8.
 */
function rawParameter(search: string, name: string): string {
  for (const part of search.slice(1).split('&')) {
    if (part.startsWith(`${name}=`)) return part.slice(name.length + 1)
  }
  return ''
}
