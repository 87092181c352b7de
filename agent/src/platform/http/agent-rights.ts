/**
 * What a host may ask on the agents' port, by the role that its certificate has now (`peers/trust.ts`).
 *
 *     a voter       everything that agents need: `PeerSockets.peerOf` names it
 *     a replica     reads, clients' writes, and what it needs for itself. All else needs a token, as from any other host
 *     a stranger    only to ask for its own membership or certificate; the handlers decide
 *
 * An edge asks through a tunnel (`edges/links/`). It has the rights of the token in each request, and without one those that
 * `access.ts` gives it.
 *
 * So a route for operators is closed to replicas and edges unless it declares `forPeers`, `forReplicas` or `forEdges`.
 */

import type { Host } from '../../store/api/node-api.ts'
import type { Api, Exchange } from './exchange.ts'
import { isRefusal, type Refusal, refuse } from './reply.ts'

/** @returns `granted`: needs neither an operator nor a token; null: the usual checks decide */
export function checkAgent(api: Api, host: Host, request: Exchange): Refusal | 'granted' | null {
  const { target, endpoint } = request
  if (host.role === 'voter' || endpoint.provenByBody) return null
  if (host.role !== 'stranger') return checkReplica(host, request)
  if (endpoint.forStrangers) return 'granted'
  const { members, ready } = api.node.status()
  // A repair repeats its request until it gets a response.
  const isRepeated =
    isOwnRemoval(host, request) &&
    target.query.has('incarnation') &&
    members.every(({ id }) => id !== host.proof.node)
  if (isRepeated) return 'granted'
  if (ready) return refuse(403, 'NOT_A_MEMBER', host.why)
  return refuse(
    503,
    'NOT_SERVING',
    `${host.why}, as far as this node knows. This node is not up to date: try again, or ask another node`,
  )
}

/** @returns null: no edge has sent the request, or the usual checks decide */
export function checkEdge(api: Api, request: Exchange): Refusal | null {
  const { incoming, target, endpoint, caller } = request
  const edge = api.peers.edgeOf(incoming.socket)
  if (edge === null) return null
  const isRead = incoming.method === 'GET' || incoming.method === 'HEAD'
  const isForAdmins = ['admin', 'scoped', 'deploy'].includes(endpoint.permission)
  if (isRead && endpoint.forEdges) return null
  if (!(target.route.operatorsOnly || isForAdmins)) return null
  const rights = caller.rights()
  if (isRefusal(rights)) return rights
  // A route that needs no permission, such as the first token's, relies on its sender being an operator.
  const isUnchecked = !isRead && endpoint.permission === 'open' && rights.role !== 'admin'
  if (rights.accessor !== null && !isUnchecked) return null
  const detail = `${edge} is an edge, which may not make this request. Run the command on a voter, or pass a token in RAFT_NGINX_TOKEN`
  return refuse(403, 'EDGE', detail)
}

function checkReplica(host: Host, request: Exchange): Refusal | 'granted' | null {
  const { incoming, head, target, endpoint } = request
  if (incoming.method === 'GET' || incoming.method === 'HEAD') {
    return endpoint.forPeers ? 'granted' : null
  }
  if (!target.route.operatorsOnly) return null
  if (head.token !== null) return null
  if (endpoint.forReplicas) return 'granted'
  if (isOwnRemoval(host, request)) return 'granted'
  const detail = `${host.proof.node} is a replica, which may not make this request. Run the command on a voter, or pass a token in RAFT_NGINX_TOKEN`
  return refuse(403, 'READ_REPLICA', detail)
}

function isOwnRemoval({ proof }: Host, { target }: Exchange): boolean {
  return target.route.name === 'member' && target.path === `/v1/cluster/members/${proof.node}`
}
