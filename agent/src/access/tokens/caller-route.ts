/**
 * Defines `GET /v1/caller`, which says what the sender of the request may do. The web page and the
 * previews of commands call this route, so that they offer no action that would be refused.
 */

import { checkOperator, isTreatedAsOperator } from '../../platform/http/access.ts'
import { THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { isRefusal, type Refusal } from '../../platform/http/reply.ts'
import { checkReservedKeys } from '../../platform/http/reserved-keys.ts'
import { type Request, type RouteOf, route } from '../../platform/http/route.ts'
import { CALLER_PATH, type CallerJson, callerJson } from '../../types/caller.ts'
import type { Acl } from './acl.ts'

export const CALLER_ROUTE: RouteOf<Acl> = route(`GET ${CALLER_PATH}`, {
  name: 'caller',
  forEdges: true,
  // Any role may call this route, but only directly at an agent (`operatorsOnly`) or from the web
  // page (`forPage`).
  permission: 'keys',
  operatorsOnly: true,
  forPage: true,
  tag: 'acl',
  summary: 'Show what the sender of this request may do, given its token and its address.',
  reply: { description: 'The rights according to this node.', schema: callerJson },
  responses: THROUGH_GATEWAY,
  examples: [{ name: 'without a token', status: 200 }],
  handle: describeCaller,
})

function describeCaller(acl: Acl, request: Request): CallerJson | Refusal {
  const { api, incoming, caller } = request
  const rights = caller.rights()
  if (isRefusal(rights)) return rights
  const { accessor, role, scopes } = rights

  // The web page that a gateway serves is read-only, unless the token has the role admin.
  // `isTreatedAsOperator` is true for the requests of that page.
  const isReadOnly = isTreatedAsOperator(incoming) && role !== 'admin'
  const keyRules = rights.unrestricted
    ? [{ prefix: '', access: 'write' } as const]
    : rights.rules.list
  const isRefused = accessor === null && needsTokenToForward(api)
  const isOperator = !isReadOnly && !isRefused && checkOperator(api, { incoming, caller }) === null

  return {
    accessor,
    name: acl.tokens.find(token => token.accessor === accessor)?.name ?? '',
    role,
    allow: [...scopes.list],
    rules: keyRules.map(rule =>
      isReadOnly && rule.access === 'write' ? { ...rule, access: 'read' } : rule,
    ),
    mayOperate: isOperator,
    mayAddMembers: isOperator && role === 'admin',
    reserved: deniedReservedPrefix(request),
  }
}

/**
 * Tells whether the leader refuses a request without a token if this node forwards it. It does
 * so for an edge, and for a replica.
 */
function needsTokenToForward({ node }: Request['api']): boolean {
  const { id, members, edge } = node.status()
  const isReplica = members.some(member => member.id === id && member.role === 'edge')
  // The status has the field `edge` only on an edge.
  return edge !== undefined || isReplica
}

/**
 * Returns the prefix of the reserved keys, in which config sync stores nginx's files, if the caller
 * may not use those keys. Otherwise it returns null.
 */
function deniedReservedPrefix(request: Request): string | null {
  const bytes = request.api.reservedPrefix
  if (bytes === null) return null
  const refusal = checkReservedKeys(request.api, request, [{ kind: 'prefix', bytes }])
  return refusal && Buffer.from(bytes).toString()
}
