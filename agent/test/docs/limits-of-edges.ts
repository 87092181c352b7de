/** The documented limits of edges, for `limits.test.ts`. */
import { DEPTH_MAX, HANDOVERS_MAX } from '../../src/server/edges/feed/messages.ts'
import { HANDSHAKES } from '../../src/server/edges/links/gate.ts'
import {
  type ChildLimits,
  FEEDER,
  LEAF,
  QUESTIONS_FROM_EDGES,
  TUNNEL,
  TUNNELS_PER_HOST,
} from '../../src/server/edges/links/limits.ts'
import { OVERHEAD_BYTES } from '../../src/server/edges/links/requests.ts'
import { bytes, constantIn, count } from './source-figures.ts'

const ofChild = (figure: (limits: ChildLimits) => string) => [LEAF, FEEDER].map(figure).join('; ')

export const EDGES = {
  'TLS handshakes that a host begins each second': count(HANDSHAKES.perSecond),
  'tiers of edges below a voter': count(DEPTH_MAX),
  'voters that may join while an edge is offline': count(HANDOVERS_MAX),
  'streams on the [connection of an edge](../topics/edges.md#connections)': ofChild(each =>
    count(each.streams),
  ),
  'new tunnels of an edge each second': ofChild(each => count(each.tunnels.perSecond)),
  'response of an edge to one query': ofChild(each => bytes(each.messageBytes - OVERHEAD_BYTES)),
  'counts that an edge sends each second': ofChild(each => bytes(each.noticeBytes.perSecond)),
  'tunnels between an edge and a voter': count(TUNNELS_PER_HOST),
  'requests at a time in a tunnel': count(TUNNEL.streams),
  'fleet-wide queries each second that a voter accepts from edges': count(
    QUESTIONS_FROM_EDGES.perSecond,
  ),
  '[edges](../topics/edges.md) in a cluster': count(
    constantIn('server/edges/roster/roster.ts', 'EDGES_MAX'),
  ),
  'edges in a cluster that was made with `init --machine`': count(
    constantIn('server/edges/roster/roster.ts', 'EDGES_IN_LEDGER_MAX'),
  ),
  'edges that wait to join at one voter': count(constantIn('cluster/join', 'WAITING_MAX')),
  'visitors whose counts for rate limits one edge reports each second': count(
    constantIn('sites/limits', 'EDGE_COSTS_PER_SECOND'),
  ),
  'visitors whose counts a feeder reports each second': count(
    constantIn('sites/limits', 'FEEDER_COSTS_PER_SECOND'),
  ),
  'visitors whose counts a parent accepts from all its children each second': count(
    constantIn('sites/limits', 'ALL_CHILDREN_COSTS_PER_SECOND'),
  ),
  'visitors near a limit who are announced to all edges each second': count(
    constantIn('sites/limits', 'DEBTS_PER_SECOND'),
  ),
  'rules of one kind for which the edges report hits': count(
    constantIn('sites/limits', 'RULES_PER_KIND'),
  ),
  'edges with a row of their own in the traffic': count(
    constantIn('sites/traffic', 'EDGE_ROWS_MAX'),
  ),
  "sites, pools or backends in an overview of the edges' traffic": count(
    constantIn('sites/traffic', 'OVERVIEW_ROWS_MAX'),
  ),
  'sites, pools or backends in a detailed view, each': count(
    constantIn('sites/traffic', 'DETAIL_ROWS_MAX'),
  ),
  'addresses that an edge finds for the host names of a pool': count(
    constantIn('sites/pools/pool-monitor.ts', 'ADDRESSES_MAX'),
  ),
}
