/**
 * The routes under `/v1/pools` that change nothing; backend-routes.ts has the others. Clients use
 * them to list the pools, to wait for a drained backend, and to check backends once. Agents also
 * use them to ask each other for open requests and for health checks.
 *
 * Schemas named `…Question` are request bodies, and those named `…Answer` are response bodies.
 */

import { z } from 'zod'
import type { Tree } from '../../platform/gather/tree.ts'
import { leaderReply } from '../../platform/http/leader-forwarding.ts'
import { query, THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { checkPermission } from '../../platform/http/permissions.ts'
import { isRefusal, refuse } from '../../platform/http/reply.ts'
import { FOR_ADMINS, type Request, type RouteOf, route } from '../../platform/http/route.ts'
import { dependentsByRequiredRule } from '../changes/plan/change-plan.ts'
import { authorOf } from '../changes/requests.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import {
  BACKENDS_MAX,
  openRequests,
  POOLS_PATH,
  poolList,
  REQUESTS_PATH,
  requestsQuestion,
} from '../model/pools/api-types.ts'
import type { CommonFields } from '../model/rules/api-types.ts'
import { GROUP_NAME } from '../model/rules/kind.ts'
import { BACKEND_ADDRESS } from './addresses.ts'
import { POOL } from './kinds.ts'
import { type EveryGateway, LOCAL_PATH, localAnswer, localQuestion } from './local/every-gateway.ts'
import type { OpenRequestCounter } from './open-requests.ts'
import { ROUND_PATH, type Rounds, roundAnswer, roundQuestion } from './rounds.ts'
import { PROBE_PATH, probeAnswer, siteCheckSchema } from './schema.ts'
import { poolStatus } from './status.ts'

/** If no leader responds within this time, a node uses the rules that it has. */
const LEADER_WAIT_MS = 1_000

const probeQuestion = z.strictObject({
  servers: z.array(BACKEND_ADDRESS).max(BACKENDS_MAX),
  check: siteCheckSchema
    .optional()
    .describe('Without a check, a backend passes if it accepts a connection.'),
  group: GROUP_NAME.optional().describe(
    'Run the check on a gateway of this group, if one is reachable.',
  ),
})

/** Returns a function that tells whether the caller may read a pool. */
function readPermissionOf(request: Request<unknown>): (id: string, rule: CommonFields) => boolean {
  const { caller } = request
  const callerRights = caller.rights()
  if (isRefusal(callerRights)) return () => false
  // The route has already checked the caller's permission. Scopes, such as `pool:shop`, limit a
  // token to certain rules. A caller that has passed that check without any scopes must be an agent
  // or have the role `monitor` or `admin`, and so may read all pools. `checkPermission` returns
  // null if the caller has the role.
  if (callerRights.scopes.list.length === 0 || checkPermission(caller, 'monitor') === null)
    return () => true
  // These rights tell which rules the token's scopes cover.
  const rights = authorOf(request).rights()
  return (id, rule) => rights?.mayRead(POOL, id, rule) ?? true
}

/**
 * The options of a route that also accepts a token with the role `monitor`, or with scopes.
 * `forPage` lets the web page call the route.
 * `THROUGH_GATEWAY` documents the 403 for a request that has come through nginx.
 */
const FOR_VIEWERS = {
  ...FOR_ADMINS,
  permission: 'viewer',
  needsKeys: true,
  forPage: true,
  tag: 'cluster',
  responses: THROUGH_GATEWAY,
} as const

/** The options of a route that admins may call, and other agents without a token. */
const FOR_AGENTS = {
  ...FOR_ADMINS,
  needsKeys: true,
  forPeers: true,
  tag: 'cluster',
  responses: THROUGH_GATEWAY,
} as const

export interface PoolServices {
  readonly book: RuleBook
  /** Tells whether the requests to a drained backend have ended. */
  readonly requests: OpenRequestCounter
  /** Runs rounds of health checks. A round checks each backend of one pool once. */
  readonly rounds: Rounds
  /** Asks all gateways about their own sockets, ports and directories. */
  readonly everyGateway: EveryGateway
  /** Sends requests down the tree of edges. */
  readonly tree: Tree
}

export const POOL_ROUTES: readonly RouteOf<PoolServices>[] = [
  route(`GET ${POOLS_PATH}`, {
    ...FOR_VIEWERS,
    name: 'pools',
    forEdges: true,
    summary: 'List the pools, with a row for each backend: its state, share and health.',
    parameters: [query('pool', 'Only the pool with this name.')],
    reply: { description: 'Sorted by name.', schema: poolList },
    examples: [{ name: 'all pools', status: 200 }],
    async handle({ book }, request) {
      await request.api.node.readBarrier(LEADER_WAIT_MS)
      const rules = await book.current()
      const onlyPool = request.target.query.get('pool')
      const mayRead = readPermissionOf(request)
      const rights = authorOf(request).rights()
      const dependents = dependentsByRequiredRule(book.kinds, book)
      const pools = (onlyPool === undefined ? rules.sortedIds(POOL) : [onlyPool]).flatMap(name => {
        const stored = rules.stored(POOL).get(name)
        if (!stored || !mayRead(name, stored.rule)) return []
        const status = poolStatus(book, name, stored, rights)
        return { ...status, isInUse: status.canary !== null || dependents.has(`pool/${name}`) }
      })
      return { pools }
    },
  }),
  route(`POST ${REQUESTS_PATH}`, {
    ...FOR_VIEWERS,
    name: 'pools-requests',
    // Other agents may call this route without a token.
    forPeers: true,
    summary: 'Ask every gateway whether its requests to some backends have ended.',
    body: {
      schema: requestsQuestion.extend({
        servers: z.array(BACKEND_ADDRESS).min(1).max(BACKENDS_MAX),
      }),
    },
    reply: {
      description: 'The open requests of each gateway at this moment.',
      schema: openRequests,
    },
    examples: [
      { name: 'a backend', body: { pool: 'shop', servers: ['192.0.2.8:80'] }, status: 200 },
    ],
    async handle({ book, requests, tree }, request) {
      const { api, head, body } = request

      // Only a request from another agent has an `index`. A request without it comes from a client,
      // and asks about all gateways. An edge cannot reach all gateways, so it forwards a client's
      // request to the leader.
      const needsLeader = tree.isEdge && body.index === undefined
      const fromLeader = needsLeader ? await leaderReply(api, request, JSON.stringify(body)) : null
      if (fromLeader !== null) return fromLeader

      if (body.index === undefined) await api.node.readBarrier(LEADER_WAIT_MS)
      const stored = (await book.current()).stored(POOL).get(body.pool)
      if (!readPermissionOf(request)(body.pool, stored?.rule ?? {}))
        return refuse(403, 'FORBIDDEN', `Permission denied: this token lacks pool:${body.pool}`)
      return requests.ask(body, head.token)
    },
  }),
  route(`POST ${PROBE_PATH}`, {
    ...FOR_AGENTS,
    name: 'pools-probe',
    forPage: true,
    summary: 'Check backends once, from this member. Nothing is stored.',
    body: { schema: probeQuestion },
    reply: { description: 'The results, in the order of the request.', schema: probeAnswer },
    examples: [{ name: 'a closed port', body: { servers: ['127.0.0.1:1'] }, status: 200 }],
    async handle({ book, rounds, tree }, request) {
      const { servers, check, group } = request.body
      const { id, members } = request.api.node.status()

      // If this node is outside the group, the group's edges may have to run the check. Only a
      // voter can send requests to those edges. So any other node forwards the request to the
      // leader.
      const canProbeHere =
        book.groups.isIn(id, group) ||
        members.some(member => member.id === id && member.role === 'voter')
      const needsLeader = !canProbeHere && tree.hasEdges()
      const body = JSON.stringify(request.body)
      const fromLeader = needsLeader ? await leaderReply(request.api, request, body) : null
      return fromLeader ?? { servers: await rounds.probeFromGroup(servers, check, group) }
    },
  }),
  route(`POST ${LOCAL_PATH}`, {
    ...FOR_AGENTS,
    name: 'pools-local',
    summary: "Between agents: check this gateway's own sockets, loopback ports and directories.",
    body: { schema: localQuestion },
    reply: { description: 'The results, in the order of the request.', schema: localAnswer },
    examples: [
      {
        name: 'a closed port',
        body: { servers: ['127.0.0.1:1'], check: { path: 'tcp' }, directories: [] },
        status: 200,
      },
    ],
    handle: ({ everyGateway }, { body }) => everyGateway.answer(body),
  }),
  route(`POST ${ROUND_PATH}`, {
    ...FOR_AGENTS,
    name: 'pools-round',
    summary: 'Between agents: check all backends of a pool once, from this gateway.',
    body: { schema: roundQuestion },
    reply: {
      description: 'The results of the checks. The calling agent stores them.',
      schema: roundAnswer,
    },
    examples: [
      { name: 'no such pool', body: { pool: 'none', isStaged: false, index: 0 }, status: 200 },
    ],
    handle: ({ rounds }, { body }) => rounds.answer(body),
  }),
]
