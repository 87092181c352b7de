/** Where a listing of rules gets their hits from. */

import type { HitsOf, RuleBook } from '../../changes/rule-book.ts'
import { forwardToLeader } from '../../http/leader-forwarding.ts'
import type { Request } from '../../http/route.ts'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import type { RuleList } from '../../model/rules/api-types.ts'

/** With edges this takes a question down the tree. An edge lets the leader ask; without the core it has only its own hits. */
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
