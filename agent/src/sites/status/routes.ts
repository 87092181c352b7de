/**
 * The HTTP routes below `/v1/fleet`, and `/ui` for the files of the web page. A "viewer" is an open
 * page, and follows the event stream. `raft-nginx status` reads the edges.
 * `fleet-view.ts` has the overview.
 */
import type { ServerResponse } from 'node:http'
import { setTimeout as pause } from 'node:timers/promises'
import { z } from 'zod'
import type { Exchange } from '../../platform/http/exchange.ts'
import { inPath } from '../../platform/http/operation.ts'
import { checkPermission } from '../../platform/http/permissions.ts'
import {
  contentReply,
  EVENT_STREAM,
  noStore,
  type Refusal,
  raftHeaders,
  refuse,
} from '../../platform/http/reply.ts'
import {
  FOR_MONITORS,
  fallback,
  type Request,
  type RouteOf,
  route,
} from '../../platform/http/route.ts'
import { EDGES_PATH } from './edge-words.ts'
import { edgeDetail, edgeFleet, fleetHistory, fleetSchema } from './fleet-types.ts'
import type { FleetView } from './fleet-view.ts'
import { getUiFile } from './ui-files.ts'

const STREAM_FAILS =
  'cannot send status updates to an open web page; reload the page if it is out of date'
const VIEWERS_MAX = 100
const TOO_MANY_VIEWERS = refuse(
  429,
  'TOO_MANY_WATCHES',
  `this agent already shows the fleet to ${VIEWERS_MAX} viewers, which is its limit. Close another view, or use another node`,
)
/** The time between two `fleet` events. */
const EVENT_MS = 500
/** An event waits this long for slow members. Later responses go into the next event. */
const MEMBER_WAIT_MS = 200
/** A viewer that reads nothing for this long is disconnected. */
const BLOCKED_MS_MAX = 60_000

/** Requests to `EDGES_PATH` reuse the result of the last query of the edges for this long. */
const EDGES_REUSE_MS = 1_000

/**
 * The fields that the two routes for edges share. On a member's host, `raft-nginx status`
 * authenticates as that member. So these routes must accept peers (`forPeers`). `forPage` lets the
 * web page call a route.
 */
const EDGE_ROUTE = { ...FOR_MONITORS, forPeers: true, forPage: true, tag: 'health' } as const

export const FLEET_ROUTES: readonly RouteOf<FleetView>[] = [
  route('GET /v1/fleet', {
    ...FOR_MONITORS,
    name: 'fleet',
    forEdges: true,
    forPage: true,
    tag: 'health',
    summary: 'The status and the problems of all members. Works without a leader.',
    reply: { description: 'The fleet, as the members report it.', schema: fleetSchema },
    examples: [{ name: 'the fleet', status: 200 }],
    async handle(fleet, { head }) {
      // Ask all members for their reports, with the caller's token. `fleet()` merges the reports.
      await fleet.refresh(head.token)
      return fleet.fleet()
    },
  }),
  route(`GET ${EDGES_PATH}`, {
    ...EDGE_ROUTE,
    name: 'fleet-edges',
    summary: 'The groups of edges, and the edges that have problems. Works without a leader.',
    reply: { description: 'A summary of the reports of all edges.', schema: edgeFleet },
    examples: [{ name: 'the edges', status: 200 }],
    // `edges.fleet` caches the summary of all edges.
    handle: ({ edges }) => edges.fleet.get(EDGES_REUSE_MS),
  }),
  route(`GET ${EDGES_PATH}/{name}`, {
    ...EDGE_ROUTE,
    name: 'fleet-edge',
    // `id` means that `{name}` is the rest of the path, percent-decoded.
    parameter: 'id',
    summary: 'One edge, and its place in the tree.',
    parameters: [inPath('name', 'The name of the edge.')],
    reply: { description: 'The edge, even if it does not respond.', schema: edgeDetail },
    responses: { 404: { description: 'There is no such edge.' } },
    examples: [{ name: 'a stranger', target: `${EDGES_PATH}/edge-9`, status: 404 }],
    async handle({ edges }, { target }) {
      const name = target.path.slice(EDGES_PATH.length + 1)
      const detail = await edges.detail(name)
      return detail ?? refuse(404, 'NOT_FOUND', `there is no edge ${name}; see "raft-nginx edges"`)
    },
  }),
  route('GET /v1/fleet/history', {
    ...FOR_MONITORS,
    name: 'fleet-history',
    forEdges: true,
    tag: 'health',
    summary: 'Reads, writes, errors and latencies of the last hour, with elections and restarts.',
    reply: { description: 'The last hour, in steps of 10 s.', schema: fleetHistory },
    examples: [{ name: 'the last hour', status: 200 }],
    async handle(fleet, { api, head }) {
      await fleet.refresh(head.token)
      const text = await fleet.historyJson()
      return noStore(contentReply({ type: 'application/json', text }, api.node.status()))
    },
  }),
  route('GET /v1/fleet/events', {
    ...FOR_MONITORS,
    name: 'fleet-events',
    forEdges: true,
    forPage: true,
    tag: 'health',
    summary: 'Stream the fleet and its last hour as Server-Sent Events.',
    responses: {
      200: {
        description:
          'A `fleet` event twice a second, and a `history` event whenever the charts change.',
        content: { type: 'text/event-stream', schema: z.string() },
      },
      429: { description: 'This agent has too many viewers.' },
    },
    examples: [{ name: 'the stream', status: 200 }],
    stream: serveFleetEvents,
  }),
  // `fallback` defines a route that is not in the OpenAPI document. Everybody may fetch these
  // files.
  fallback(/^\/ui(?:\/|$)/, { name: 'ui', permission: 'open', method: 'GET', raw: getUiFile }),
]

/**
 * Starts the stream of Server-Sent Events. Returns a refusal, or null if this function writes the
 * response itself.
 */
function serveFleetEvents(
  fleet: FleetView,
  exchange: Request,
  outgoing: ServerResponse,
): Refusal | null {
  const { api } = exchange
  const { closing } = api
  if (closing.aborted) return refuse(503, 'CLOSING', 'this agent is stopping; ask another node')
  if (fleet.viewers >= VIEWERS_MAX) return TOO_MANY_VIEWERS

  outgoing.writeHead(200, { ...raftHeaders(api.node.status()), ...EVENT_STREAM })
  if (exchange.incoming.method === 'HEAD') {
    outgoing.end()
    return null
  }

  const end = (): void => void outgoing.end()
  closing.addEventListener('abort', end)
  fleet.viewers++
  outgoing.write('retry: 1000\n\n')
  void sendEvents(fleet, exchange, outgoing)
    .catch((error: unknown) => api.log.error({ err: error }, STREAM_FAILS))
    .finally(() => {
      fleet.viewers--
      closing.removeEventListener('abort', end)
      end()
    })
  return null
}

/**
 * Sends events until the viewer leaves or its token is revoked. Each event has the complete state,
 * so events are simply skipped while a slow viewer's buffer is full.
 */
async function sendEvents(
  fleet: FleetView,
  exchange: Exchange,
  outgoing: ServerResponse,
): Promise<void> {
  const { head, caller, endpoint } = exchange
  let sentHistory = ''
  let sentAt = performance.now()
  await fleet.refresh(head.token)
  while (!outgoing.destroyed && !outgoing.writableEnded) {
    if (checkPermission(caller, endpoint.permission) !== null) return
    if (!outgoing.writableNeedDrain) {
      outgoing.write(`event: fleet\ndata: ${JSON.stringify(fleet.fleet())}\n\n`)
      const history = await fleet.historyJson()
      if (history !== sentHistory && !outgoing.writableEnded)
        outgoing.write(`event: history\ndata: ${history}\n\n`)
      sentHistory = history
      sentAt = performance.now()
    } else if (performance.now() - sentAt > BLOCKED_MS_MAX) outgoing.destroy()

    await pause(EVENT_MS)
    if (!outgoing.destroyed) await Promise.race([fleet.refresh(head.token), pause(MEMBER_WAIT_MS)])
  }
}
