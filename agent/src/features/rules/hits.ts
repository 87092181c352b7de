/** Provides the hits for a listing of rules. */

import type { HitsOf, RuleBook } from '../../changes/rule-book.ts'
import { forwardToLeader } from '../../http/leader-forwarding.ts'
import type { Request } from '../../http/route.ts'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import type { RuleList } from '../../model/rules/api-types.ts'

/**
 * Returns the hits of all gateways, which takes a query down the tree of edges. An edge forwards
 * the request to the leader; without a connection it has only its own hits.
 */
export async function hitsWithEdges(book: RuleBook, request: Request): Promise<HitsOf> {
  const { edge } = request.api.node.status()
  if (edge === undefined) {
    const ofEdges = await book.hitsOfEdges()
    return (kind, id) => book.hitsOf(kind, id) + (ofEdges.get(`${kind} ${id}`) ?? 0)
  }
  const reply = edge.parent === null ? null : await forwardToLeader(request.api, request, '')
  const list = reply?.status === 200 && parsedOrNull<RuleList>(() => JSON.parse(String(reply.body)))
  if (!list) return book.hitsOf
  const hits = new Map(list.rules.map(({ kind, id, hits }) => [`${kind} ${id}`, hits]))
  return (kind, id) => hits.get(`${kind} ${id}`) ?? 0
}
