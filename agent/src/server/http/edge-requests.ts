/**
 * How an edge's HTTP server differs from a follower's.
 *
 * - A follower answers a write on its own port with 421 and the leader's address. The clients of an edge may not reach that
 *   address, so the edge forwards the write. Those of nginx get their 421, and nginx sends them to the forwarder.
 * - With `tree.writes: false` it refuses writes.
 * - Until it has the cluster's data it does not know the tokens either, so it serves no keys, not even as a watch.
 */
import { cameThroughGateway } from '../../platform/http/access.ts'
import type { IncomingRequest } from '../../platform/http/body.ts'
import type { Api, Exchange } from '../../platform/http/exchange.ts'
import { READ_ONLY } from '../../platform/http/leader-forwarding.ts'
import { type Refusal, refuse } from '../../platform/http/reply.ts'
import { forwardWrite, isForClients, isMachineReadRoute } from './page-requests.ts'

/** The last step of admission on an edge. */
export function admitOnEdge<From extends IncomingRequest>(
  api: Api,
  exchange: Exchange<From>,
): Exchange<From> | Refusal {
  const { incoming, endpoint, target } = exchange
  if (!isForClients(target.route, endpoint)) return exchange
  const status = api.node.status()
  if (status.needsSnapshot) return refuse(503, 'NOT_SERVING', status.notReady)
  if (isMachineReadRoute(incoming, target)) return exchange
  if (api.refusesWrites) return READ_ONLY
  if (cameThroughGateway(incoming)) return exchange
  return { ...exchange, endpoint: { ...endpoint, handler: forwardWrite, stream: null } }
}
