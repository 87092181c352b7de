/**
 * Finds the edges that still have open requests to some backends. The result names a few of them,
 * and counts the others.
 */
import { z } from 'zod'
import { thousands } from '../../lib/thousands.ts'
import {
  type GatewayRequests,
  type RequestsQuestion,
  requestsQuestion,
} from '../../model/pools/api-types.ts'
import { LINE } from '../../model/rules/kind.ts'
import type { MergedEdges } from '../../platform/gather/topic.ts'
import { SERVER_ADDRESS } from './addresses.ts'

const NAMED_MAX = 10

const busyEdges = z.object({
  named: z
    .array(
      z.object({
        node: z.string(),
        open: z.record(SERVER_ADDRESS, z.int().min(0)),
        obstacle: z.string().max(1_000).pipe(LINE),
      }),
    )
    .max(NAMED_MAX),
  others: z.int().min(0),
})

interface BusyEdges {
  readonly named: readonly GatewayRequests[]
  readonly others: number
}

/** @param own returns null if this edge has no such requests, or does not serve the pool */
export function requestsOfEdges(
  timeoutMs: number,
  own: (question: RequestsQuestion) => Promise<GatewayRequests | null>,
): MergedEdges<RequestsQuestion, readonly GatewayRequests[], BusyEdges> {
  const question = requestsQuestion.extend({
    servers: requestsQuestion.shape.servers.pipe(z.array(SERVER_ADDRESS)),
  })
  return {
    name: 'pool-requests',
    timeoutMs,
    question: json => question.parse(json),
    async own(asked) {
      const found = await own(asked)
      if (found === null) return { named: [], others: 0 }
      const obstacle = found.obstacle.replace(/\p{C}+/gu, ' ').slice(0, 1_000)
      return { named: [{ ...found, obstacle }], others: 0 }
    },
    parse(json, names) {
      const { named, others } = busyEdges.parse(json)
      if (named.length + others > names.length || named.some(({ node }) => !names.includes(node)))
        throw new Error('the response covers edges that were not asked')
      return { named, others }
    },
    merge(answers) {
      const all = answers.flatMap(({ named }) => named).sort((a, b) => (a.node < b.node ? -1 : 1))
      const others = answers.reduce((sum, answer) => sum + answer.others, 0)
      return {
        named: all.slice(0, NAMED_MAX),
        others: others + Math.max(0, all.length - NAMED_MAX),
      }
    },
    unpack: (busy, names) => [{ value: rowsOf(busy), names }],
  }
}

function rowsOf({ named, others }: BusyEdges): GatewayRequests[] {
  const rest = { node: `${thousands(others)} more edges`, open: {}, obstacle: 'not finished' }
  return others === 0 ? [...named] : [...named, rest]
}
