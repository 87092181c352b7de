/** Takes the requests that other agents send with `to-leader.ts`. They are never passed on again. */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { z } from 'zod'
import { cameThroughGateway, isLocal } from '../../../../../../framework/http/access.ts'
import type { Api, Exchange } from '../../../../../../framework/http/exchange.ts'
import { IDEMPOTENCY_KEY_PATTERN } from '../../../../../../framework/http/head.ts'
import { accessorOf, checkWriteAll } from '../../../../../../framework/http/permissions.ts'
import { patienceOf } from '../../../../../../framework/http/read-write.ts'
import {
  isRefusal,
  OUTCOME_PROBLEMS,
  type Refusal,
  type Reply,
  refuse,
} from '../../../../../../framework/http/reply.ts'
import type { RouteOf } from '../../../../../../framework/http/route.ts'
import { parsedOrNull } from '../../../../../../shared/lib/parsed-or-null.ts'
import { latin1 } from '../../../../../../shared/os/buffers.ts'
import { callerIdOf } from '../../../shared/caller-id.ts'
import { replyOf, sendOrStream } from '../fsm-replies.ts'
import { callerOfClient, keyOfModule } from '../fsm-route.ts'
import { Bodies } from './bodies.ts'
import { ANSWER_HEADER, LEADER_PATH } from './to-leader.ts'
import { askHere, type Visitors } from './visitors.ts'

/** The first line of the body; the request's own body follows. An edge is not trusted, so all else is dropped. */
const forwardedHead = z.object({
  name: z.string(),
  method: z.string().regex(/^[A-Z-]+$/),
  path: z.string().startsWith('/'),
  search: z.string().regex(/^(?:\?|$)/),
  headers: z.array(z.string()),
  idempotencyKey: z.string().regex(IDEMPOTENCY_KEY_PATTERN).nullable(),
  author: z.string().nullable(),
  caller: z.object({
    address: z.string().nullable(),
    user: z.string().nullable(),
    site: z.object({ origin: z.string(), prefix: z.string() }).nullable(),
  }),
})

const AGENTS_ONLY = refuse(403, 'NOT_A_MEMBER', 'this path is for the agents of the cluster')
const BAD_HEAD = refuse(400, 'BAD_BODY', 'the first line of the body does not describe a request')

export const LEADER_ROUTE: RouteOf<{ readonly visitors: Visitors }> = {
  name: 'machine-requests',
  // The handler checks the sender.
  permission: 'open',
  needsKeys: true,
  method: 'POST',
  path: new RegExp(`^${LEADER_PATH}$`),
  doc: null,
  bind({ service, off }) {
    const bodies = new Bodies()
    return {
      async stream(api, exchange, outgoing) {
        const { incoming } = exchange
        if (off !== null || !isFromAgent(api, incoming)) return AGENTS_ONLY
        // The module and the caller are named in the body, so the sending hosts take turns.
        const sender = { module: '', caller: incoming.socket.remoteAddress ?? '' }
        const body = await bodies.read(incoming, sender, api.limits.bodyBytesMax)
        if (isRefusal(body)) return body
        outgoing.setHeader(ANSWER_HEADER, '1')
        const reply = await serve(service.visitors, { api, exchange, outgoing }, body)
        return isRefusal(reply) ? reply : sendOrStream(reply, outgoing)
      },
    }
  },
}

function isFromAgent({ peers }: Api, incoming: IncomingMessage): boolean {
  const { socket, headers } = incoming
  if (cameThroughGateway(incoming)) return false
  if ((peers.edgeOf(socket) ?? peers.peerOf(socket)) !== null) return true
  if (peers.authenticates) return peers.hostOf(socket)?.role === 'replica'
  // These senders can act as a node on the Raft port anyway. The visitors of a site that leads to this port cannot.
  return (peers.insecure || isLocal(socket)) && headers['x-forwarded-for'] === undefined
}

async function serve(
  visitors: Visitors,
  { api, exchange, outgoing }: { api: Api; exchange: Exchange; outgoing: ServerResponse },
  bytes: Buffer,
): Promise<Reply | Refusal> {
  const end = bytes.indexOf('\n')
  const head = parsedOrNull(() => forwardedHead.parse(JSON.parse(bytes.toString('utf8', 0, end))))
  if (head === null) return BAD_HEAD
  const { name, caller, ...rest } = head
  const isVisitor = caller.site !== null
  const denial = () => (isVisitor ? null : checkWriteAll(exchange, keyOfModule(name)))
  const denied = denial()
  if (denied !== null) return denied
  const request = {
    ...rest,
    body: latin1(bytes.subarray(end + 1)),
    author: isVisitor ? rest.author : accessorOf(exchange),
    mayWrite: true,
    followsLeader: true,
    caller: isVisitor ? { ...caller, token: null } : callerOfClient(exchange),
  }
  const client = {
    kind: 'write',
    holder: { module: name, caller: callerIdOf(request) },
    patience: patienceOf(exchange),
    mayRead: () => denial() === null,
  } as const
  const asking = { request, client, outgoing, token: null }
  const answer =
    api.node.status().role === 'leader'
      ? await visitors.withinShare(name, asking, module => askHere(module, asking))
      : OUTCOME_PROBLEMS['not-leader']
  return replyOf(api, exchange.incoming, answer)
}
