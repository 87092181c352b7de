/**
 * `pool drain --wait` asks all gateways whether they still have open requests to some backends.
 * This file defines how the edges answer that query. Edges are the nodes that follow the log
 * without being members, and they form a tree. open-requests.ts sends the query down that tree, and
 * each parent merges the responses of its children. An edge is "busy" if it has open requests, or
 * cannot confirm yet that they have ended; `obstacle` then says why. To stay small, a response
 * describes at most ten busy edges, and only counts the others.
 *
 * `RequestsQuestion` is the type of the query: a pool and some of its backends (`servers`).
 * `GatewayRequests` is one gateway's result: its name (`node`), its number of connections to each
 * backend (`open`), and its `obstacle`.
 */
import { z } from 'zod'
import { thousands } from '../../lib/pure/format.ts'
import type { MergedEdges } from '../../platform/gather/topic.ts'
import {
  type GatewayRequests,
  type RequestsQuestion,
  requestsQuestion,
} from '../model/pools/api-types.ts'
import { LINE } from '../model/rules/kind.ts'
import { BACKEND_ADDRESS } from './addresses.ts'

const NAMED_MAX = 10
const OBSTACLE_LENGTH_MAX = 1_000

const busyEdges = z.object({
  named: z
    .array(
      z.object({
        node: z.string(),
        open: z.record(BACKEND_ADDRESS, z.int().min(0)),
        obstacle: z.string().max(OBSTACLE_LENGTH_MAX).pipe(LINE),
      }),
    )
    .max(NAMED_MAX),
  others: z.int().min(0),
})

interface BusyEdges {
  /** The first busy edges, each with its open connections and its `obstacle`. */
  readonly named: readonly GatewayRequests[]
  /** The number of further busy edges. */
  readonly others: number
}

/**
 * Returns the functions with which an edge parses the query (`question`), responds for itself
 * (`own`), and validates and merges its children's responses (`parse`, `merge`).
 * @param ownRequests returns the open requests of this edge, or null if the edge has none or does
 * not serve the pool
 */
export function openRequestsEdgeQuery(
  timeoutMs: number,
  ownRequests: (query: RequestsQuestion) => Promise<GatewayRequests | null>,
): MergedEdges<RequestsQuestion, readonly GatewayRequests[], BusyEdges> {
  const querySchema = requestsQuestion.extend({
    servers: requestsQuestion.shape.servers.pipe(z.array(BACKEND_ADDRESS)),
  })
  return {
    name: 'pool-requests',
    timeoutMs,
    question: json => querySchema.parse(json),
    async own(query) {
      const found = await ownRequests(query)
      if (found === null) return { named: [], others: 0 }

      // The parent's schema accepts only one line of limited length.
      const obstacle = found.obstacle.replace(/\p{C}+/gu, ' ').slice(0, OBSTACLE_LENGTH_MAX)
      return { named: [{ ...found, obstacle }], others: 0 }
    },
    // `names` are the edges for which the child was asked to respond.
    parse(json, names) {
      const { named, others } = busyEdges.parse(json)
      if (named.length + others > names.length || named.some(({ node }) => !names.includes(node)))
        throw new Error('the response covers edges that were not asked')
      return { named, others }
    },
    merge(responses) {
      const all = responses.flatMap(({ named }) => named).sort((a, b) => (a.node < b.node ? -1 : 1))
      const others = responses.reduce((sum, response) => sum + response.others, 0)
      return {
        named: all.slice(0, NAMED_MAX),
        others: others + Math.max(0, all.length - NAMED_MAX),
      }
    },
    // On the node that has sent the query, this turns the merged response into the result.
    unpack: (busy, names) => [{ value: gatewayList(busy), names }],
  }
}

/** Lists the described edges, and adds one entry that stands for all others. */
function gatewayList({ named, others }: BusyEdges): GatewayRequests[] {
  const rest = { node: `${thousands(others)} more edges`, open: {}, obstacle: 'not finished' }
  return others === 0 ? [...named] : [...named, rest]
}
