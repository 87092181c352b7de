/**
 * Serves `GET /v1/cluster/status?member=NAME`: this agent fetches `/status` from another member and
 * passes it on. That is for clients that can reach only one agent, such as the web page, or
 * `raft-nginx status` over TLS.
 */
import { z } from 'zod'
import { askAgent, type MemberFailed } from '../../platform/gather/members.ts'
import { query } from '../../platform/http/operation.ts'
import { checkPermission } from '../../platform/http/permissions.ts'
import { refuse } from '../../platform/http/reply.ts'
import { type RouteOf, route } from '../../platform/http/route.ts'
import { visibleReport } from '../../platform/http/visible-report.ts'

const STATUS_MS = 1500
/** They name sites, certificates, state machines and the clients that were refused. */
const FOR_MONITORS_ONLY = Object.fromEntries(
  ['serving', 'certificates', 'rollouts', 'machines', 'operators'].map(field => [field, null]),
)
const anyStatus = z.looseObject({
  me: z.looseObject({ id: z.string() }),
  rules: z.unknown().optional(),
})
/** The part of a gateway's report that names sites. */
const siteNames = z.looseObject({
  siteProblems: z.array(z.looseObject({ sites: z.array(z.string()) })).optional(),
}) as z.ZodType<Parameters<typeof visibleReport>[0]>

export const MEMBER_STATUS_ROUTE: RouteOf<unknown> = route('GET /v1/cluster/status', {
  name: 'member-status',
  forEdges: true,
  // Any valid token may call the route, and so may the web page. `operatorsOnly` refuses requests
  // that came through a gateway.
  permission: 'token',
  operatorsOnly: true,
  forPage: true,
  tag: 'health',
  summary: 'The status of another member, for clients that can reach only this node.',
  parameters: [query('member', 'The node_id of the member.', z.string())],
  reply: { description: 'What `/status` of that member says.', schema: anyStatus },
  responses: {
    404: { description: 'There is no such member.' },
    409: { description: 'The member does not answer this node.' },
  },
  examples: [{ name: 'no member', target: '/v1/cluster/status?member=nobody', status: 404 }],
  handle(_service, { api, target, caller, head }) {
    const member = api.node.status().members.find(({ id }) => id === target.query.get('member'))
    if (member === undefined) return refuse(404, 'NOT_FOUND', '?member= must name a member')

    // The other member answers this agent with the problems of all sites, which the caller may have
    // no right to see. So for a caller without the permission `monitor`, remove the fields of
    // `FOR_MONITORS_ONLY`, and reduce the gateway's report (`rules`) to what the caller may see.
    // `checkPermission` returns null if the caller has the permission.
    const redactedFields = checkPermission(caller, 'monitor') && FOR_MONITORS_ONLY
    const parse = (json: unknown) => {
      const status = anyStatus.parse(json)
      const rules = redactedFields && siteNames.safeParse(status.rules).data
      return { ...status, ...redactedFields, ...(rules && { rules: visibleReport(rules, caller) }) }
    }

    // A member does not pass the caller's token on, since it might travel in plain HTTP. An edge (a
    // gateway that is not a Raft member) has no rights of its own, so it must pass the token on.
    // That is safe, because an edge's connection is encrypted.
    const token = api.node.status().edge ? head.token : null
    const request = { path: '/status', timeoutMs: STATUS_MS, token, parse }
    return askAgent(api.peers.send, member, request).catch(({ message }: MemberFailed) =>
      refuse(409, 'MEMBER_SILENT', `${member.id} does not answer: ${message}`),
    )
  },
})
