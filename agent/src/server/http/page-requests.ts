/**
 * The API as the web page calls it: `/ui/api/v1/kv/a` is `/v1/kv/a`, with the same checks and handlers. So one location of
 * nginx serves the whole page, and a gateway without that location passes none of it on. There are two differences:
 *
 * - The page speaks to its own origin only, so a follower forwards writes of keys, where it would answer 421.
 * - Through a gateway, an operator's token opens the operators' routes that the page needs (`forPage`): not tokens,
 *   backups, joining or the keys of certificates.
 *
 * What must never happen: a request through a gateway is served without such a token, whatever `anonymous` may do.
 */
import type { IncomingMessage } from 'node:http'
import { cameThroughGateway, hasToken, treatAsOperator } from '../../platform/http/access.ts'
import { readBody } from '../../platform/http/body.ts'
import {
  type Api,
  bodyLimits,
  type Endpoint,
  type Exchange,
  type Handler,
  type Route,
  type Target,
} from '../../platform/http/exchange.ts'
import { forwardToLeader } from '../../platform/http/leader-forwarding.ts'
import {
  callerOf,
  checkPermission,
  type Permission,
  TOKEN_NEEDED,
} from '../../platform/http/permissions.ts'
import { isRefusal, outcomeReply, type Refusal, refuse } from '../../platform/http/reply.ts'

export const UI_API = '/ui/api'

const NOT_FOR_PAGE = refuse(
  404,
  'NOT_FOUND',
  "this path is not one of the web page's routes; send the request to an agent's own port",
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
  const denied = checkPermission(caller, permissionThroughGateway(incoming, target.route))
  if (denied !== null) return denied
  if (!hasToken(caller)) return TOKEN_NEEDED
  treatAsOperator(incoming)
  return null
}

/** A token with `deploy:NAME` may sign in, and use the routes of state machines. Other tokens need a role. */
function permissionThroughGateway(incoming: IncomingMessage, route: Route): Permission {
  const own = route.endpoints.get(incoming.method ?? '')?.permission
  if (own === 'deploy' || own === 'modules') return own
  if (!isRead(incoming)) return 'admin'
  return route.name === 'caller' ? 'modules' : 'monitor'
}

/** Whether a follower answers a write with 421. Operators' routes forward their writes themselves. */
export function isForClients(route: Route, endpoint: Endpoint): boolean {
  return endpoint.permission === 'keys' && !route.operatorsOnly
}

/**
 * Replaces the handler of a client's write if another node leads: for the page, for requests over TLS and for operators, which
 * cannot go to the leader's port.
 */
export function withForwarding(
  exchange: Exchange<IncomingMessage>,
  isLeader: boolean,
): Exchange<IncomingMessage> {
  const { target, incoming, endpoint } = exchange
  if (!isForClients(target.route, endpoint) || isMachineReadRoute(incoming, target)) return exchange
  const own = endpoint.handler
  // The routes of an engine have no handler.
  if (own === null)
    return isLeader ? exchange : { ...exchange, endpoint: { ...endpoint, handler: forwardWrite } }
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

/** As `$raft_is_write` in nginx's configuration. */
const ENGINE_QUERY = /^\/fsm\/.+\/query$/

/** Whether a request to `/fsm/` is served by the node that gets it. */
export function isMachineReadRoute(
  incoming: { readonly method?: string | undefined },
  { path }: Pick<Target, 'path'>,
): boolean {
  return isRead(incoming) || (incoming.method === 'POST' && ENGINE_QUERY.test(path))
}
