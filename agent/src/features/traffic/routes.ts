/** The routes below `/v1/traffic`. See `fleet-traffic.ts`. */
import { z } from 'zod'
import { forwardToLeader } from '../../http/leader-forwarding.ts'
import { query as parameter } from '../../http/operation.ts'
import {
  contentReply,
  isRefusal,
  noStore,
  type Refusal,
  type Reply,
  refuse,
} from '../../http/reply.ts'
import { firstFault, parseQuery, type Request, type RouteOf, route } from '../../http/route.ts'
import { messageOf } from '../../lib/error-message.ts'
import {
  BREAKDOWNS,
  RANGES,
  TRAFFIC_DETAIL_PATH,
  TRAFFIC_PATH,
  trafficDetail,
  trafficOverview,
} from '../../model/traffic/api-types.ts'
import { type FleetTraffic, QUESTIONS_MAX } from './fleet-traffic.ts'
import { PART_PATH, part } from './part.ts'
import { type Query, scopesOf } from './view.ts'

const oneOf = <const Words extends readonly string[]>(words: Words) =>
  z.enum(words, `must be one of ${words.join(', ')}`)
const name = z.string().min(1, 'must not be empty').max(300).optional()
const range = oneOf(RANGES).default('1h')
const overviewQuery = z.object({ range, by: oneOf(BREAKDOWNS).default('site') })
const detailQuery = z.object({
  range,
  site: name,
  pool: name,
  server: name,
  gateway: name,
  group: name,
})
const partQuery = detailQuery.extend({
  by: oneOf(BREAKDOWNS).optional(),
  scopes: z.string().optional(),
  now: z.coerce.number().default(0),
})

const RANGE = parameter('range', 'The time until now. Default: 1h.', z.enum(RANGES))
const BY = parameter('by', 'What gets a row. Default: site.', z.enum(BREAKDOWNS))
const SUBJECT = [
  parameter('site', "A site's first name, or that of a server block with traffic.conf."),
  parameter('pool', 'The name of a pool. The figures are its own, whatever `site` says.'),
  parameter('server', 'IP:PORT or unix:/PATH. The figures are those of attempts on it.'),
  parameter('gateway', 'Only the requests of this member or edge.'),
  parameter('group', 'Only the requests of the gateways in this group.'),
]
const COMMON = { permission: 'viewer', operatorsOnly: true, tag: 'health' } as const
const BAD_QUERY = { 400: { description: 'A parameter is not valid.' } }
const BUSY = { 429: { description: 'This agent answers too many different questions.' } }

export const TRAFFIC_ROUTES: readonly RouteOf<FleetTraffic>[] = [
  route(`GET ${TRAFFIC_PATH}`, {
    ...COMMON,
    name: 'traffic',
    forPage: true,
    summary:
      'Traffic and health of all sites, pools, servers, gateways or groups. Needs no leader.',
    parameters: [BY, RANGE],
    reply: { description: 'Summed over the fleet.', schema: trafficOverview },
    responses: { ...BAD_QUERY, ...BUSY },
    examples: [
      { name: 'the last hour of all sites', status: 200 },
      { name: 'servers', target: `${TRAFFIC_PATH}?by=server&range=5m`, status: 200 },
      { name: 'an unknown range', target: `${TRAFFIC_PATH}?range=1y`, status: 400 },
    ],
    handle: (traffic, request) => reply(traffic, request, overviewQuery),
  }),
  route(`GET ${TRAFFIC_DETAIL_PATH}`, {
    ...COMMON,
    name: 'traffic-detail',
    forPage: true,
    summary: 'The traffic of one site, pool, server, gateway or group, or all of it, in detail.',
    parameters: [...SUBJECT, RANGE],
    reply: {
      description: 'Summed over the fleet. An unknown name has none.',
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
    handle: (traffic, request) => reply(traffic, request, detailQuery),
  }),
  route(`GET ${PART_PATH}`, {
    ...COMMON,
    name: 'traffic-self',
    forPeers: true,
    summary: "This member's own part of the traffic. Agents ask each other for it.",
    parameters: [
      ...[BY, ...SUBJECT, RANGE],
      parameter('scopes', 'Only what a token with these scopes may see.'),
      parameter('now', 'Unix ms by the clock of the agent that asks.'),
    ],
    reply: { description: 'Sums, as features/traffic/sums.ts lists them.', schema: part },
    responses: { ...BAD_QUERY, 409: { description: 'Its history cannot be read now.' } },
    examples: [{ name: 'the last hour', status: 200 }],
    async handle(traffic, request) {
      const query = await queryOf(traffic, request, partQuery)
      if (isRefusal(query)) return query
      return traffic
        .ownPart(query, query.now)
        .catch((error: unknown) => refuse(409, 'NOT_SERVING', messageOf(error)))
    },
  }),
]

type QuerySchema<Fields> = z.ZodType<Fields> & z.ZodObject
type Given = Omit<Query, 'scopes'> & { readonly scopes?: string | undefined }

async function queryOf<Fields extends Given>(
  traffic: FleetTraffic,
  { target, caller }: Request,
  schema: QuerySchema<Fields>,
): Promise<(Omit<Fields, 'scopes'> & Query) | Refusal> {
  const parsed = parseQuery(schema, target.query)
  if (!parsed.success) return refuse(400, 'BAD_QUERY', firstFault(parsed.error))
  const rights = caller.rights()
  const own = isRefusal(rights) ? [] : scopesOf(rights)
  const query = { ...parsed.data, scopes: own ?? parsed.data.scopes?.split(' ') ?? null }
  const view = await traffic.viewOf(query.scopes)
  const lack = own?.length === 0 ? 'the scope of a site or of a pool' : view.lackFor(query)
  if (lack === null) return query
  return isRefusal(rights) ? rights : refuse(403, 'FORBIDDEN', rights.scopes.lacking(lack))
}

async function reply(
  traffic: FleetTraffic,
  request: Request,
  schema: QuerySchema<Omit<Given, 'scopes'>>,
): Promise<Reply | Refusal> {
  const query = await queryOf(traffic, request, schema)
  if (isRefusal(query)) return query
  const fault = await traffic.faultOf(query)
  if (fault !== null) return refuse(404, 'NOT_FOUND', fault)
  // Only a member may ask all gateways. Without the core, an edge shows its own requests.
  const isFed = Boolean(request.api.node.status().edge?.parent)
  const fromCore = isFed ? await forwardToLeader(request.api, request, '') : null
  if (fromCore !== null && fromCore.status < 500) return fromCore
  const text = await traffic.reply(query, request.head.token)
  if (text !== null)
    return noStore(contentReply({ type: 'application/json', text }, request.api.node.status()))
  const detail = `this agent is answering ${QUESTIONS_MAX} other queries about traffic; try again`
  return refuse(429, 'OVERLOADED', detail)
}
