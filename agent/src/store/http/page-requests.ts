/**
 * The API as the web page calls it: `/ui/api/v1/kv/a` is `/v1/kv/a`, with the same checks and handlers. So one location of
 * nginx serves the whole page, and a gateway without that location passes none of it on. There are two differences:
 *
 * - The page speaks to its own origin only, so a follower forwards writes of keys, where it would answer 421.
 * - Through a gateway, an operator's token opens the operators' routes that the page needs (`forPage`): not tokens,
 *   backups, enrolment or the keys of certificates.
 *
 * What must never happen: a request through a gateway is served without such a token, be it because tokens are off.
 */
import type { IncomingMessage } from 'node:http'
import { cameThroughGateway, treatAsOperator } from '../../framework/http/access.ts'
import { readBody } from '../../framework/http/body.ts'
import { type Api, bodyLimits, type Exchange, type Handler } from '../../framework/http/exchange.ts'
import { forwardToLeader } from '../../framework/http/leader-forwarding.ts'
import { callerOf, checkPermission } from '../../framework/http/permissions.ts'
import { isRefusal, outcomeReply, type Refusal, refuse } from '../../framework/http/reply.ts'
import { isOverTls } from './operator-tls.ts'

export const UI_API = '/ui/api'

const NOT_FOR_PAGE = refuse(
  404,
  'NOT_FOUND',
  "this path is not one of the web page's routes; send the request to an agent's own port",
)
const TOKENS_OFF = refuse(
  403,
  'TOKENS_OFF',
  'a gateway serves the page only to operators with a token, and tokens are off in this cluster. Turn them on with "raft-nginx acl bootstrap", or open /ui/ on an agent\'s own port',
)

/** Runs before the checks that all requests pass. */
export function checkPageRequest(
  api: Api,
  incoming: IncomingMessage,
  { head, target }: Pick<Exchange, 'head' | 'target'>,
): Refusal | null {
  if (!target.route.forPage) return NOT_FOR_PAGE
  if (!cameThroughGateway(incoming)) return null
  const caller = callerOf(api.acl, head, target)
  const denied = checkPermission(caller, isRead(incoming) ? 'monitor' : 'admin', target.query)
  if (denied !== null) return denied
  const rights = caller.rights()
  if (isRefusal(rights)) return rights
  if (rights.accessor === null || !api.acl.enabled) return TOKENS_OFF
  treatAsOperator(incoming)
  return null
}

/**
 * Replaces the handler of a client's write if another node leads: for the page and for requests over TLS, which cannot go to
 * the leader's port. Operators' routes forward their writes themselves.
 */
export function withForwarding(
  exchange: Exchange<IncomingMessage>,
  isLeader: boolean,
): Exchange<IncomingMessage> {
  const { target, incoming, endpoint } = exchange
  const own = endpoint.handler
  const isForClients = isOverTls(incoming.socket)
    ? target.route.name === 'fsm' || (endpoint.permission === 'keys' && !target.route.operatorsOnly)
    : target.route.name === 'kv'
  if (!isForClients || isRead(incoming) || own === null) return exchange
  const handler: Handler = api =>
    api.node.status().role === 'leader' ? own(api, exchange) : forwardWrite(api, exchange)
  const stream = isLeader ? endpoint.stream : null
  return { ...exchange, endpoint: { ...endpoint, handler, stream } }
}

export const forwardWrite: Handler = async (api, exchange) => {
  const value = await readBody(exchange.incoming, bodyLimits(api))
  if (isRefusal(value)) return value
  const reply = await forwardToLeader(api, exchange, value)
  return reply ?? outcomeReply({ kind: 'no-leader' }, api.node.status())
}

export function isRead({ method }: { readonly method?: string | undefined }): boolean {
  return method === 'GET' || method === 'HEAD' || method === 'OPTIONS'
}
