/**
 * Defines the routes below `/v1/traffic`. `top`, `site logs` and the web page call three of them:
 * the overview of all sites or pools, the detail of a single one, and a site's recent requests. To
 * answer these, an agent calls the `/self` routes of the other members. Before a change of a site,
 * the leader calls `/usage` to learn which requests work at present. `fleet-traffic.ts` explains
 * the whole feature.
 *
 * A token's *scopes*, such as `site:shop.example`, limit what its caller may see. A route with
 * `forPage` is called by the web page, and one with `forPeers` by other agents without a token. The type `Query` is a query for the overview or a detail.
 */

import { z } from 'zod'
import { messageOf } from '../../lib/pure/error-message.ts'
import { forwardToLeader } from '../../platform/http/leader-forwarding.ts'
import { query as parameter, THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import {
  contentReply,
  isRefusal,
  noStore,
  type Refusal,
  type Reply,
  refuse,
} from '../../platform/http/reply.ts'
import {
  FOR_MONITORS,
  firstFault,
  parseQuery,
  type Request,
  type RouteOf,
  route,
} from '../../platform/http/route.ts'
import {
  BREAKDOWNS,
  RANGES,
  TRAFFIC_DETAIL_PATH,
  TRAFFIC_PATH,
  trafficDetail,
  trafficOverview,
} from '../model/traffic/api-types.ts'
import {
  REQUESTS_DEFAULT,
  REQUESTS_MAX,
  REQUESTS_PATH,
  requestsPart,
  siteRequests,
} from '../model/traffic/requests.ts'
import { type FleetTraffic, TRAFFIC_QUERIES_MAX } from './fleet-traffic.ts'
import { gatewayPartSchema, PART_PATH } from './part.ts'
import { filters, OWN_REQUESTS_PATH, REQUEST_QUERIES_MAX } from './requests/fleet-requests.ts'
import { USAGE_PATH, USAGE_SITES_MAX, usage, usageSites } from './usage.ts'
import { type Query, SUBJECT_FIELDS, type Subject, scopesOf } from './view.ts'

const oneOf = <const Words extends readonly string[]>(words: Words) =>
  z.enum(words, `must be one of ${words.join(', ')}`)
const range = oneOf(RANGES).default('1h')
const overviewQuery = z.object({ range, by: oneOf(BREAKDOWNS).default('site') })
const detailQuery = z.object({ range, ...SUBJECT_FIELDS })
/** A *part* is one member's contribution to the overview or to a detail. */
const partQuery = detailQuery.extend({
  by: oneOf(BREAKDOWNS).optional(),
  scopes: z.string().optional(),
  now: z.coerce.number().default(0),
})
const ownRequestsQuery = filters.extend({ scopes: z.string().optional() })

const usageQuery = z.object({
  sites: z
    .string()
    .default('')
    .transform(text => text.split(',').filter(Boolean))
    .pipe(usageSites),
})

const RANGE = parameter('range', 'How far back to look. Default: 1h.', z.enum(RANGES))
const BY = parameter('by', 'What each row stands for. Default: site.', z.enum(BREAKDOWNS))
/** The parameters that say what a detail is about. */
const SUBJECT = [
  parameter('site', 'The first name of a site, or of a server block with traffic.conf.'),
  parameter('pool', 'The name of a pool. The figures cover the whole pool, even with `site`.'),
  parameter(
    'server',
    'A backend: IP:PORT or unix:/PATH. The figures count attempts on that backend.',
  ),
  parameter('gateway', 'Only the requests of this member or edge.'),
  parameter('group', 'Only the requests of the gateways in this group.'),
]
const FILTERS = [
  parameter(
    'site',
    'Required. Any name of a site, or the first name of a server block with traffic.conf.',
  ),
  parameter('status', 'A list of statuses, of classes such as 5xx, and of `errors` and `refused`.'),
  parameter('path', 'Only the requests whose path begins with this text.'),
  parameter('client', 'Only the requests from this address.'),
  parameter('backend', 'Only the requests whose last attempt went to this IP:PORT or unix:/PATH.'),
  parameter('gateway', 'Only the requests of this member or edge.'),
  parameter(
    'seconds',
    'Only the requests that were counted within this many seconds. For polling.',
  ),
  parameter(
    'limit',
    `How many of the newest requests to return, up to ${REQUESTS_MAX}. Default: ${REQUESTS_DEFAULT}.`,
  ),
]
const SCOPES = parameter('scopes', 'Only what a token with these scopes may see.')
/**
 * `operatorsOnly` makes a route refuse the requests that come through nginx, except those of the
 * web page.
 */
const COMMON = { permission: 'viewer', operatorsOnly: true, tag: 'health' } as const
const BAD_QUERY = { 400: { description: 'A parameter is not valid.' } }
const BUSY = { 429: { description: 'This agent is already answering too many different queries.' } }

export const TRAFFIC_ROUTES: readonly RouteOf<FleetTraffic>[] = [
  route(`GET ${TRAFFIC_PATH}`, {
    ...COMMON,
    name: 'traffic',
    forEdges: true,
    forPage: true,
    summary:
      'Traffic and health of all sites, pools, backends, gateways or groups. Needs no leader.',
    parameters: [BY, RANGE],
    reply: { description: 'The figures, summed over the fleet.', schema: trafficOverview },
    responses: { ...BAD_QUERY, ...BUSY },
    examples: [
      { name: 'the last hour of all sites', status: 200 },
      { name: 'backends', target: `${TRAFFIC_PATH}?by=server&range=5m`, status: 200 },
      { name: 'an unknown range', target: `${TRAFFIC_PATH}?range=1y`, status: 400 },
    ],
    handle: (traffic, request) => replyWithTraffic(traffic, request, overviewQuery),
  }),
  route(`GET ${TRAFFIC_DETAIL_PATH}`, {
    ...COMMON,
    name: 'traffic-detail',
    forEdges: true,
    forPage: true,
    summary: 'Detailed traffic of one site, pool, backend, gateway or group, or of the fleet.',
    parameters: [...SUBJECT, RANGE],
    reply: {
      description: 'The figures, summed over the fleet. An unknown name has no requests.',
      schema: trafficDetail,
    },
    responses: {
      ...BAD_QUERY,
      404: { description: 'There is no such gateway or group.' },
      ...BUSY,
    },
    examples: [
      { name: 'a site', target: `${TRAFFIC_DETAIL_PATH}?site=shop.example`, status: 200 },
      { name: 'no member', target: `${TRAFFIC_DETAIL_PATH}?gateway=nobody`, status: 404 },
    ],
    handle: (traffic, request) => replyWithTraffic(traffic, request, detailQuery),
  }),
  route(`GET ${PART_PATH}`, {
    ...COMMON,
    name: 'traffic-self',
    forPeers: true,
    summary: 'The traffic of this member alone. Other agents call this route.',
    parameters: [
      ...[BY, ...SUBJECT, RANGE],
      SCOPES,
      parameter('now', 'The time of the calling agent, in Unix ms.'),
    ],
    reply: {
      description: 'Arrays of counters, in the order of sites/traffic/sums.ts.',
      schema: gatewayPartSchema,
    },
    responses: { ...BAD_QUERY, 409: { description: 'The traffic history cannot be read now.' } },
    examples: [{ name: 'the last hour', status: 200 }],
    async handle(traffic, request) {
      const query = await scopedQuery(traffic, request, partQuery)
      if (isRefusal(query)) return query
      return traffic
        .ownPart(query, query.now)
        .catch((error: unknown) => refuse(409, 'NOT_SERVING', messageOf(error)))
    },
  }),
  route(`GET ${REQUESTS_PATH}`, {
    ...COMMON,
    name: 'traffic-requests',
    forEdges: true,
    forPage: true,
    summary: 'Recent requests of one site on all gateways, and why they failed. Needs no leader.',
    parameters: FILTERS,
    reply: {
      description: 'A sample of the requests. Errors are kept longest.',
      schema: siteRequests,
    },
    responses: { ...BAD_QUERY, ...BUSY },
    examples: [
      { name: 'errors', target: `${REQUESTS_PATH}?site=shop.example&status=5xx`, status: 200 },
      { name: 'no site', target: REQUESTS_PATH, status: 400 },
    ],
    async handle(traffic, request) {
      const query = await scopedQuery(traffic, request, filters, { takesAlias: true })
      if (isRefusal(query)) return query
      const fault = await traffic.unknownSubjectError({ gateway: query.gateway })
      if (fault !== null) return refuse(400, 'BAD_QUERY', fault)
      const forwarded = await forwardFromEdge(request)
      if (forwarded !== null) return forwarded
      const found = await traffic.requests.reply(query, request.head.token)
      return found === null ? busy(REQUEST_QUERIES_MAX) : jsonReply(JSON.stringify(found), request)
    },
  }),
  route(`GET ${OWN_REQUESTS_PATH}`, {
    ...COMMON,
    name: 'traffic-requests-self',
    forPeers: true,
    summary: 'Recent requests of one site on this member alone. Other agents call this route.',
    parameters: [...FILTERS, SCOPES],
    reply: { description: 'The requests of this gateway.', schema: requestsPart },
    responses: BAD_QUERY,
    examples: [{ name: 'a site', target: `${OWN_REQUESTS_PATH}?site=shop.example`, status: 200 }],
    async handle(traffic, request) {
      const query = await scopedQuery(traffic, request, ownRequestsQuery, { takesAlias: true })
      return isRefusal(query) ? query : traffic.requests.ownPart(query)
    },
  }),
  route(`GET ${USAGE_PATH}`, {
    ...FOR_MONITORS,
    name: 'traffic-usage',
    tag: COMMON.tag,
    forPeers: true,
    summary: 'The names and paths that this member served in the last hour, for the leader.',
    parameters: [parameter('sites', `Up to ${USAGE_SITES_MAX} site names, separated by commas.`)],
    reply: { description: 'The names and paths, the most frequent first.', schema: usage },
    responses: { ...BAD_QUERY, ...THROUGH_GATEWAY },
    examples: [{ name: 'one site', target: `${USAGE_PATH}?sites=shop.example`, status: 200 }],
    handle(traffic: FleetTraffic, { target }) {
      const { data, error } = parseQuery(usageQuery, target.query)
      return data ? traffic.ownUsage(data.sites) : refuse(400, 'BAD_QUERY', firstFault(error))
    },
  }),
]

type QuerySchema<Fields> = z.ZodType<Fields> & z.ZodObject
/**
 * Parses the query and adds the caller's scopes, or refuses a site or pool that the caller may not see. An
 * agent that asks on behalf of a limited token passes that token's scopes in the parameter
 * `scopes`. The parameter is ignored unless the caller may see everything, so a token cannot widen
 * its own scopes.
 * @param takesAlias the query may name a site by an alias, which is replaced by the site's first name
 */
async function scopedQuery<Fields extends Subject & { readonly scopes?: string | undefined }>(
  traffic: FleetTraffic,
  { target, caller }: Request,
  schema: QuerySchema<Fields>,
  { takesAlias = false } = {},
): Promise<(Omit<Fields, 'scopes'> & Pick<Query, 'scopes'>) | Refusal> {
  const parsed = parseQuery(schema, target.query)
  if (!parsed.success) return refuse(400, 'BAD_QUERY', firstFault(parsed.error))
  const fields: Fields = parsed.data
  if (takesAlias && fields.site)
    Object.assign(fields, { site: await traffic.requests.siteOf(fields.site) })
  const rights = caller.rights()
  const callerScopes = isRefusal(rights) ? [] : scopesOf(rights)
  const query = { ...fields, scopes: callerScopes ?? fields.scopes?.split(' ') ?? null }
  const view = await traffic.viewOf(query.scopes)
  // A limited token without any site or pool scope may see nothing. For all other callers, `view`
  // decides.
  const missingScope =
    callerScopes?.length === 0 ? 'the scope of a site or of a pool' : view.missingScopeFor(fields)
  if (missingScope === null) return query
  return isRefusal(rights) ? rights : refuse(403, 'FORBIDDEN', rights.scopes.lacking(missingScope))
}

/** Handles a request for the overview or for a detail. */
async function replyWithTraffic(
  traffic: FleetTraffic,
  request: Request,
  schema: QuerySchema<Omit<Query, 'scopes'>>,
): Promise<Reply | Refusal> {
  const query = await scopedQuery(traffic, request, schema)
  if (isRefusal(query)) return query
  const fault = await traffic.unknownSubjectError(query)
  if (fault !== null) return refuse(404, 'NOT_FOUND', fault)
  const forwarded = await forwardFromEdge(request)
  if (forwarded !== null) return forwarded
  const text = await traffic.reply(query, request.head.token)
  return text === null ? busy(TRAFFIC_QUERIES_MAX) : jsonReply(text, request)
}

/**
 * Forwards an edge's query to the leader, because only a member may query all gateways. Returns
 * null if this agent should answer the query itself: either it is a member, or it is an edge that
 * cannot reach the leader. Such an edge shows only its own requests.
 */
async function forwardFromEdge(request: Request): Promise<Reply | Refusal | null> {
  const hasParent = Boolean(request.api.node.status().edge?.parent)
  const forwarded = hasParent ? await forwardToLeader(request.api, request, '') : null
  return forwarded !== null && forwarded.status < 500 ? forwarded : null
}

function jsonReply(text: string, { api }: Request): Reply {
  return noStore(contentReply({ type: 'application/json', text }, api.node.status()))
}

function busy(queriesMax: number): Refusal {
  const detail = `this agent is answering ${queriesMax} other questions about traffic; try again`
  return refuse(429, 'OVERLOADED', detail)
}
