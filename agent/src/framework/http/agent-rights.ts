/**
 * What a host may ask on the agents' port, by the role that its certificate has now (`peers/trust.ts`).
 *
 *     a voter       everything that agents need: `PeerSockets.peerOf` names it
 *     a replica     reads, clients' writes, and what it needs for itself. All else needs a token, as from any other host
 *     a stranger    only to ask for its own membership or certificate; the handlers decide
 *
 * An edge asks through a tunnel (`edges/links/`). It has the rights of the token in each request, and without one those of a
 * client. No opening gives it more.
 *
 * So a new route is closed to replicas and edges unless it is listed here.
 */

import { isClosed } from '../platform/openings.ts'
import type { Host } from '../store-api/node-api.ts'
import type { Api, Exchange } from './exchange.ts'
import { needsNoToken } from './permissions.ts'
import { isRefusal, type Refusal, refuse } from './reply.ts'

/** Names of routes that the opening `replica-commands` leaves to a replica without a token. */
const COMMANDS: ReadonlySet<string> = new Set([
  'rules',
  'rules-imports',
  'rules-compile',
  'certificates-issue',
  'certificates-import',
  'certificates-renew',
  'certificates-remove',
  'member',
])

/** The same for the opening `replica-admin`. */
const ADMINISTRATION: ReadonlySet<string> = new Set([
  'members',
  'promotion',
  'voters',
  'leadership',
  'acl-switch',
  'acl-tokens',
  'acl-token',
  'acl-bootstrap',
  'structure-push',
  'structure-parts',
  'structure-rollback',
])

/** Names of the operators' routes that an edge may read without a token, as long as tokens are off. */
const EDGE_READS: ReadonlySet<string> = new Set([
  'caller',
  'member-status',
  'members',
  'edges',
  'fleet',
  'fleet-history',
  'fleet-events',
  'fleet-self',
  'traffic',
  'traffic-detail',
  'traffic-requests',
  'rules',
  'rules-gateways',
  'rules-findings',
  'pools',
  'site',
  'sites',
  'certificates',
  'certificates-gateway',
  'changes',
  'rollouts',
  'machines',
  'machine-report',
])

/** Whether a replica sends the request, and the opening `replica-admin` lets it act for its operators. */
export function isTrustedReplica(api: Api, sender: Pick<Exchange, 'incoming' | 'caller'>): boolean {
  const isReplica = api.peers.hostOf(sender.incoming.socket)?.role === 'replica'
  return isReplica && needsNoToken(sender.caller) && !isClosed(api.ledger, 'replica-admin')
}

/** @returns `granted`: needs neither an operator nor a token; null: the usual checks decide */
export function checkAgent(api: Api, host: Host, request: Exchange): Refusal | 'granted' | null {
  if (host.role === 'voter' || request.endpoint.provenByBody) return null
  if (host.role !== 'stranger') return checkReplica(api, host, request)
  const { target } = request
  if (target.route.name === 'join') return 'granted'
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
  const { name, operatorsOnly } = target.route
  const isRead = incoming.method === 'GET' || incoming.method === 'HEAD'
  const isForAdmins = endpoint.permission === 'admin' || endpoint.permission === 'scoped'
  if (isRead && EDGE_READS.has(name)) return null
  if (!(operatorsOnly || isForAdmins)) return null
  const rights = caller.rights()
  if (isRefusal(rights)) return rights
  // A route that needs no permission, such as the first token's, relies on its sender being an operator.
  const isUnchecked = !isRead && endpoint.permission === 'open' && rights.role !== 'admin'
  if (rights.accessor !== null && !isUnchecked) return null
  const detail = `${edge} is an edge, which may not make this request. Run the command on a voter, or pass a token in RAFT_NGINX_TOKEN`
  return refuse(403, 'EDGE', detail)
}

function checkReplica(api: Api, host: Host, request: Exchange): Refusal | 'granted' | null {
  const { incoming, head, target, endpoint, caller } = request
  const { name, operatorsOnly } = target.route
  if (incoming.method === 'GET' || incoming.method === 'HEAD') {
    return endpoint.forPeers ? 'granted' : null
  }
  if (!(operatorsOnly || name.startsWith('structure'))) return null
  if (ADMINISTRATION.has(name) && isTrustedReplica(api, request)) return 'granted'
  const isOpen = needsNoToken(caller) && !isClosed(api.ledger, 'replica-commands')
  if (isOpen && COMMANDS.has(name)) return 'granted'
  if (head.token !== null) return null
  if (name === 'join' || name === 'certificates-store-key') return 'granted'
  if (isOwnRemoval(host, request)) return 'granted'
  const detail = `${host.proof.node} is a read replica, which may not make this request. Run the command on a voter, or pass a token in RAFT_NGINX_TOKEN`
  return refuse(403, 'READ_REPLICA', detail)
}

function isOwnRemoval({ proof }: Host, { target }: Exchange): boolean {
  return target.route.name === 'member' && target.path === `/v1/cluster/members/${proof.node}`
}
