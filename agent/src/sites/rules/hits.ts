/**
 * Collects the hit counts that `GET /v1/rules` shows for each rule. A hit is a request on which the
 * rule has acted. `RuleBook` already knows the hits on the cluster's members. This file adds the
 * hits on the edges, the nodes that follow the log without being members.
 */

import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { forwardToLeader } from '../../platform/http/leader-forwarding.ts'
import type { Request } from '../../platform/http/route.ts'
import type { HitCountLookup, RuleBook } from '../changes/rule-book.ts'
import type { RuleList } from '../model/rules/api-types.ts'

/**
 * Returns a function that gives a rule's hits on all gateways. On a member, this asks the edges for
 * their hits. An edge cannot ask the other edges. So it forwards the whole request to the leader,
 * and takes the hits from the leader's response. If forwarding fails, an edge reports only its own
 * hits.
 */
export async function hitsWithEdges(book: RuleBook, request: Request): Promise<HitCountLookup> {
  // `edge` is undefined on a member. On an edge, `edge.parent` is null while the edge is not
  // connected to a node from which it gets the log.
  const { edge } = request.api.node.status()
  if (edge === undefined) {
    const edgeHits = await book.hitsOfEdges()
    return (kind, id) => book.hitsOf(kind, id) + (edgeHits.get(`${kind} ${id}`) ?? 0)
  }

  const reply = edge.parent === null ? null : await forwardToLeader(request.api, request, '')
  const list = reply?.status === 200 && parsedOrNull<RuleList>(() => JSON.parse(String(reply.body)))
  if (!list) return book.hitsOf
  const hits = new Map(list.rules.map(({ kind, id, hits }) => [`${kind} ${id}`, hits]))
  return (kind, id) => hits.get(`${kind} ${id}`) ?? 0
}
