/**
 * A cluster of `init --machine` cannot store tokens. Its engine is open at the store's port, which listens on loopback by default,
 * and anybody may read `/status` and `/metrics`. On the agent's own port only operators get data.
 */
import { cameThroughGateway } from '../../platform/http/access.ts'
import type { Api, Exchange } from '../../platform/http/exchange.ts'
import { mayWriteAllKeys } from '../../platform/http/permissions.ts'
import { type Refusal, refuse } from '../../platform/http/reply.ts'

const OPERATORS_ONLY = refuse(
  403,
  'FORBIDDEN',
  "this cluster has no tokens, so the agent's own port serves its engine only to the operators of this host. Send the request to the store's port in nginx, usually 8100",
)

/** @returns null: the usual checks decide */
export function checkWithoutTokens(
  api: Api,
  { incoming, target, caller }: Exchange,
): Refusal | 'granted' | null {
  const { name } = target.route
  if (name === 'status' || name === 'metrics') return 'granted'
  if (name !== 'fsm') return null
  const { peers } = api
  const { socket } = incoming
  // Anybody can send `X-Raft-Hop`. Only the gateways of agents that do not authenticate each other need to use this port.
  const isFromNginx =
    socket.remoteAddress === undefined || (!peers.authenticates && cameThroughGateway(incoming))
  // An edge or a read replica has made this check before it passed the request on.
  const isFromNode = peers.edgeOf(socket) !== null || peers.hostOf(socket)?.role === 'replica'
  const isAllowed = isFromNginx || caller.standing === 'operator' || isFromNode
  return isAllowed || mayWriteAllKeys(api.acl.rightsWithoutToken('client'))
    ? 'granted'
    : OPERATORS_ONLY
}

/** The usual refusals say how to make a token, which this cluster cannot. */
export function withoutTokenAdvice({ engine }: Api, refusal: Refusal | null): Refusal | null {
  const detail =
    "this cluster has no tokens, so only an operator may send this request: use sudo on one of its hosts, and the agent's own port"
  return engine !== null && refusal?.status === 401 ? { ...refusal, detail } : refusal
}
