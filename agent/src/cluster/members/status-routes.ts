/**
 * Serves a node's status and health routes: `/status`, `/raft`, `/livez`, `/readyz` and `/metrics`.
 * Operators, load balancers and nginx itself call them. Features add their own fields to `/status`
 * and their own checks to `/readyz`.
 *
 * A node is quarantined if its data differs from that of the majority.
 */

import { z } from 'zod'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { askAgent, type MemberFailed } from '../../platform/gather/members.ts'
import {
  type Api,
  type Exchange,
  type Handler,
  statusOrNull,
} from '../../platform/http/exchange.ts'
import { index, jsonContent, query, TEXT, THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { checkPermission, TOKEN_NEEDED } from '../../platform/http/permissions.ts'
import { maxStaleOf } from '../../platform/http/read-write.ts'
import {
  contentReply,
  healthReply,
  noStore,
  type Reply,
  refuse,
} from '../../platform/http/reply.ts'
import { FOR_MONITORS, type RouteOf, route } from '../../platform/http/route.ts'
import { visibleReport } from '../../platform/http/visible-report.ts'
import type { NodeId } from '../../raft/types.ts'
import { ALONE } from '../../server/http/fast/pipelining.ts'
import { UNFIT_HEADER } from '../../server/site-manager/watch.ts'
import type { MemberStatus, NodeStatus } from '../../store/api/node-api.ts'
import { memberJson } from './member-routes.ts'
import { getMetrics } from './metrics.ts'

/** `GET /livez`: 200 while the process answers at all, even without a leader or before the node has started. */
const getLivez: Handler = async (api, { target }) =>
  healthReply(target.query.has('verbose') ? '[+]process' : 'ok', true, statusOrNull(api))

/**
 * `GET /readyz`: 200 if this node knows a leader, has caught up with it, and every feature is
 * ready. Otherwise 503.
 *
 * - With `?noleader`, a node without a leader is ready too.
 * - With `?max_stale`, the data must not be older than the given duration.
 * - An edge is ready as long as it has data. Otherwise the loss of the voters would take all edges
 *   out of their load balancers.
 */
const getReadyz: Handler = async (api, { target }) => {
  const status = statusOrNull(api)
  if (status === null) return healthReply('[-]node: not started yet', false, null)
  const noleader = target.query.has('noleader')
  const isServing = status.quarantine === null && !status.engine?.withheld && !status.isOldCopy
  const maxStaleMs = maxStaleOf(target.query)

  // For an invalid duration, `maxStaleOf` returns the error response, which is an object.
  if (maxStaleMs !== null && typeof maxStaleMs === 'object') return maxStaleMs

  // An edge that still needs a snapshot has no data yet.
  const isNodeReady = status.edge
    ? !status.needsSnapshot
    : status.ready || (noleader && isServing && status.leader === null)
  const checks = api.features.flatMap(feature => feature.readiness() ?? [])
  if (maxStaleMs !== null) checks.push(ageCheck(status, maxStaleMs))
  const failed = checks.find(check => !check.ready)
  const ready = isNodeReady && failed === undefined

  if (target.query.has('verbose')) {
    const lines = checks.map(
      check => `\n[${check.ready ? '+' : '-'}]${check.name}: ${check.detail}`,
    )
    return healthReply(nodeChecks(status, noleader) + lines.join(''), ready, status)
  }
  const reply = healthReply(isNodeReady ? (failed?.detail ?? 'ok') : status.notReady, ready, status)
  if (!api.mayLead()) reply.headers[UNFIT_HEADER] = '1'
  return reply
}

function ageCheck({ stalenessMs }: NodeStatus, maxStaleMs: number) {
  const age = stalenessMs === null ? 'of unknown age' : `at most ${Math.ceil(stalenessMs)} ms old`
  const ready = stalenessMs !== null && stalenessMs <= maxStaleMs
  return { name: 'age', ready, detail: `the data is ${age}; max_stale allows ${maxStaleMs} ms` }
}

/**
 * Returns the node's own lines for `/readyz?verbose`: `[+]` for a passed check, `[-]` for a failed
 * one.
 */
function nodeChecks(status: NodeStatus, noleader: boolean): string {
  if (status.edge) return `[+]process\n${status.needsSnapshot ? '[-]data: none yet' : '[+]data'}`

  const hasLeader = status.leader !== null
  const isSkipped = noleader && !status.isOldCopy
  // In a quarantine, `notReady` describes the quarantine, which gets its own line.
  const why = status.quarantine === null ? status.notReady : 'no leader known'
  const withoutLeader = isSkipped ? '[+]leader: skipped' : `[-]leader: ${why}`
  const leader = hasLeader ? '[+]leader' : withoutLeader
  // The check `caught-up` also passes without a leader or in a quarantine, because another line
  // already reports that cause.
  const caughtUp =
    status.ready || !hasLeader || status.quarantine !== null
      ? '[+]caught-up'
      : `[-]caught-up: ${status.notReady}`
  const { quarantine } = status
  const quarantineLine = quarantine === null ? '' : `\n[-]machine: ${quarantine}`
  return `[+]process\n${leader}\n${caughtUp}${quarantineLine}`
}

const STATES = { leader: 'Leader', follower: 'Follower', candidate: 'Candidate' } as const

/** `GET /status`. With `?brief=1` it says only who leads, because gateways ask for that often. So it does without rights. */
const getStatus: Handler = async (api, exchange) => {
  const status = api.node.status()
  if (exchange.target.query.get('brief') === '1') {
    if (exchange.target.query.has('time')) return briefWithTime(status, api.forwardsWrites)
    if (api.refusesWrites) return briefWithoutLeader(status)
    const reply = jsonReply(briefStatus(status, api.forwardsWrites), status)

    // `X-Raft-Relay` tells nginx to send writes to this agent's forwarder.
    if (api.forwardsWrites) reply.headers['X-Raft-Relay'] = 'yes'
    // A reply without a leader must not be cached, or its reader would notice the next leader late.
    return status.leader === null ? noStore(reply) : reply
  }
  const denied = isOpenToSender(api, exchange) ? null : checkPermission(exchange.caller, 'token')
  if (denied === null) return noStore(jsonReply(fullStatus(api, status, exchange), status))
  if (denied !== TOKEN_NEEDED) return denied
  const brief = noStore(jsonReply(briefStatus(status, api.forwardsWrites), status))
  // The header says that a token would get more (RFC 9110, 11.6.1).
  return { ...brief, headers: { ...brief.headers, 'WWW-Authenticate': 'Bearer' } }
}

/** Members ask each other without a token, and a cluster with an attached engine has none. */
function isOpenToSender({ engine, peers }: Api, { incoming: { socket } }: Exchange): boolean {
  return (
    engine !== null || peers.peerOf(socket) !== null || peers.hostOf(socket)?.role === 'replica'
  )
}

/** Adds the cluster's time, unless this agent has only its own clock so far. */
function briefWithTime(status: NodeStatus, forwardsWrites: boolean): Reply {
  const timeMs = clusterClock.isMeasured ? clusterClock.ms() : undefined
  return noStore(jsonReply({ ...briefStatus(status, forwardsWrites), timeMs }, status))
}

/**
 * Returns a brief status that names no leader, for an agent that refuses writes. nginx then sends
 * writes to this agent, which tells the client why they are refused.
 */
function briefWithoutLeader(status: NodeStatus): Reply {
  const reply = jsonReply({ ...briefStatus(status, false), leader: null }, status)
  const { 'X-Raft-Leader': _, ...headers } = reply.headers
  return { ...reply, headers }
}

/** `GET /raft`: `{"State":"Leader","Node":"node0"}`. */
const getRaft: Handler = async api => {
  const status = api.node.status()
  return noStore(jsonReply({ State: STATES[status.role], Node: status.id }, status))
}

/**
 * Builds the full status. Its first fields are compatible with `/status` of hraftd, another Raft
 * store. Like hraftd, it shows an unknown leader with empty strings.
 */
function fullStatus(api: Api, status: NodeStatus, exchange: Exchange): object {
  const { id, members, leader } = status
  return {
    me: { id, address: status.address },
    leader: { id: leader ?? '', address: members.find(({ id }) => id === leader)?.address ?? '' },
    followers: members
      .filter(({ id }) => id !== leader)
      .map(({ id, address }) => ({ id, address })),
    role: status.role,
    term: status.term,
    commitIndex: status.commitIndex,
    appliedIndex: status.appliedIndex,
    lastIndex: status.lastIndex,
    firstIndex: status.firstIndex,
    snapshots: status.snapshots,
    members: members.map(memberJson),
    voters: idsOf(members, 'voter'),
    learners: idsOf(members, 'learner'),
    edges: idsOf(members, 'edge'),
    ready: status.ready,
    notReady: status.notReady,
    quarantine: status.quarantine,
    check: status.check,
    stalenessMs: status.stalenessMs,
    links: status.links,
    ...(status.unmetVoters?.length && { unmetVoters: status.unmetVoters }),
    version: api.version,
    featureLevel: status.featureLevel,
    uptimeMs: status.uptimeMs,
    chain: status.chain,
    reservedPrefix: api.reservedPrefix && Buffer.from(api.reservedPrefix).toString(),
    ...Object.fromEntries(
      api.features.flatMap(({ status: part }) => (part ? [[part.field, part.of(exchange)]] : [])),
    ),
  }
}

function briefStatus(status: NodeStatus, forwardsWrites: boolean): object {
  const leader = status.members.find(member => member.id === status.leader)
  // The clients of an edge may be unable to reach the leader's gateway. So its URL is left out, and
  // nginx proxies their writes to the leader, even if it is configured to redirect writes.
  const gateway = status.edge ? null : leader?.gateway
  return {
    me: { id: status.id },
    leader: leader === undefined ? null : { id: leader.id, http: leader.address, gateway },
    term: status.term,
    relay: forwardsWrites,
  }
}

function idsOf(members: readonly MemberStatus[], role: MemberStatus['role']): readonly NodeId[] {
  return members.filter(member => member.role === role).map(member => member.id)
}

function jsonReply(value: object, status: NodeStatus): Reply {
  return contentReply({ type: 'application/json', text: JSON.stringify(value) }, status)
}

const ID_AND_ADDRESS = z.looseObject({ id: z.string(), address: z.string() })

const statusSchema = z.looseObject({
  me: ID_AND_ADDRESS,
  leader: ID_AND_ADDRESS.describe('Empty strings while no leader is known.'),
  followers: z.array(ID_AND_ADDRESS),
  role: z.enum(['leader', 'follower', 'candidate']),
  term: index,
  commitIndex: index,
  appliedIndex: index,
  lastIndex: index,
  firstIndex: index.describe('Lowest index in the log; older entries were removed.'),
  snapshots: z
    .object({
      stored: index.nullable().describe('Log index of the newest snapshot on this node.'),
      sending: index
        .nullable()
        .describe('Log index of a snapshot that is being sent to another node.'),
      installing: z
        .boolean()
        .describe('A snapshot is replacing the log and the data of this node.'),
    })
    .describe('A node gets a snapshot if it needs log entries that were already removed.'),
  members: z.array(z.looseObject({ id: z.string(), address: z.string(), raftBind: z.string() })),
  ready: z.boolean(),
  notReady: z.string().describe('Why the node is not ready; else empty.'),
  stalenessMs: z.number().nullable(),
  reservedPrefix: z
    .string()
    .nullable()
    .describe('The prefix of the keys of config sync; null if config sync is off.'),
  links: z.array(z.looseObject({ peer: z.string(), connected: z.boolean() })),
  unmetVoters: z
    .array(z.string())
    .optional()
    .describe(
      'Voters in the setting `nodes` that were never connected to this voter. Missing if there are none.',
    ),
  version: z.string(),
  featureLevel: z
    .int()
    .describe('Decides which formats the log may have. It rises after an upgrade of all nodes.'),
  uptimeMs: z.number(),
  chain: z
    .object({ index, hash: z.string() })
    .describe(
      'Hash over all entries that this node has applied up to the index. Equal on all nodes with the same index.',
    ),
})

const briefSchema = z
  .strictObject({
    me: z.strictObject({ id: z.string() }),
    leader: z
      .strictObject({ id: z.string(), http: z.string(), gateway: z.string().nullable() })
      .nullable(),
    term: index,
    relay: z
      .boolean()
      .describe('Whether this agent forwards the writes of its nginx to the leader, encrypted.'),
    timeMs: z.number().optional().describe("With `time`: the cluster's time in Unix ms."),
  })
  .meta({ id: 'BriefStatus' })

const UNREADY = { description: 'Not ready; the body says why.', content: TEXT }

/**
 * In these routes, a `raw` handler builds the whole reply itself. `fast: ALONE` lets the server's
 * fast path (server/http/fast) serve the route, but never together with other pipelined requests.
 */
export const STATUS_ROUTES: readonly RouteOf<unknown>[] = [
  route('GET /status', {
    name: 'status',
    // The handler decides between the whole status and the brief one.
    permission: 'open',
    forPeers: true,
    forPage: true,
    tag: 'health',
    summary: 'The status of this node and of its cluster. Without rights, only who leads.',
    parameters: [
      query('brief', 'With the value 1, the response says only who leads.', z.literal('1')),
      query('time', "Adds the cluster's time to a brief response. Has no value."),
    ],
    responses: fields => ({
      200: {
        description: 'The status, as this node knows it.',
        content: jsonContent(
          z.union([statusSchema.extend(fields).meta({ id: 'Status' }), briefSchema]),
        ),
      },
    }),
    examples: [
      { name: 'the whole status', status: 200 },
      { name: 'who leads', target: '/status?brief=1', status: 200 },
    ],
    fast: ALONE,
    raw: getStatus,
  }),
  // The next three routes are open, because load balancers and gateways have no token.
  route('GET /raft', {
    name: 'raft',
    permission: 'open',
    tag: 'health',
    summary: 'The Raft role of this node.',
    responses: {
      200: {
        description: 'The role and the id of this node.',
        content: jsonContent(
          z.strictObject({ State: z.enum(['Leader', 'Follower', 'Candidate']), Node: z.string() }),
        ),
      },
    },
    examples: [{ name: 'the role', status: 200 }],
    fast: ALONE,
    raw: getRaft,
  }),
  route('GET /livez', {
    name: 'livez',
    permission: 'open',
    tag: 'health',
    summary: 'Whether the process answers; needs no leader and no majority.',
    parameters: [query('verbose', 'List the checks. Has no value.')],
    responses: { 200: { description: 'The process answers.', content: TEXT } },
    examples: [{ name: 'alive', status: 200 }],
    fast: ALONE,
    raw: getLivez,
  }),
  route('GET /readyz', {
    name: 'readyz',
    permission: 'open',
    tag: 'health',
    summary:
      'Whether this node knows a leader and has caught up with it; on an edge, whether it has data.',
    parameters: [
      query('verbose', 'List the checks. Has no value.'),
      query('noleader', 'Ready even without a leader. Has no value.'),
      query('max_stale', 'Not ready if the data may be older than this duration, such as 30s.'),
    ],
    responses: {
      200: { description: 'Ready.', content: TEXT },
      400: { description: 'max_stale is not a duration.' },
      503: UNREADY,
    },
    examples: [
      { name: 'ready', status: 200 },
      { name: 'with the list of checks', target: '/readyz?verbose', status: 200 },
      { name: 'an invalid duration', target: '/readyz?max_stale=soon', status: 400 },
      { name: 'ready even without a leader', target: '/readyz?noleader', status: 200 },
    ],
    fast: ALONE,
    raw: getReadyz,
  }),
  route('GET /metrics', {
    ...FOR_MONITORS,
    name: 'metrics',
    tag: 'health',
    summary: "Metrics for Prometheus. Served on the agent's own port only.",
    responses: {
      200: {
        description: "Prometheus' text format, version 0.0.4.",
        content: { type: 'text/plain; version=0.0.4; charset=utf-8', schema: z.string() },
      },
      ...THROUGH_GATEWAY,
    },
    examples: [
      { name: 'a scrape', status: 200 },
      { name: 'not through a gateway', headers: { 'X-Raft-Hop': '1' }, status: 403 },
    ],
    raw: getMetrics,
  }),
]

// Serves `GET /v1/cluster/status?member=NAME`: this agent fetches `/status` from another member and
// passes it on. That is for clients that can reach only one agent, such as the web page, or
// `raft-nginx status` over TLS.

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

    // A member does not pass the caller's token on, since it might travel in plain HTTP. An edge
    // has no rights of its own, so it must pass the token on. That is safe, because an edge's
    // connection is encrypted.
    const token = api.node.status().edge ? head.token : null
    const request = { path: '/status', timeoutMs: STATUS_MS, token, parse }
    return askAgent(api.peers.send, member, request).catch(({ message }: MemberFailed) =>
      refuse(409, 'MEMBER_SILENT', `${member.id} does not answer: ${message}`),
    )
  },
})
