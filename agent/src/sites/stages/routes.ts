/**
 * The HTTP routes below `/v1/rollouts`. `raft-nginx rollout` and the web page use them to list,
 * promote and abort rollouts, and to set whether changes are staged by default. During a rollout,
 * the leader requests `SAMPLE_PATH` from the other gateways, to get a "sample" of their state and
 * traffic. `rollouts.ts` has the overview.
 */

import { z } from 'zod'
import { recordChange } from '../../platform/history/record.ts'
import { query, THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { originOf } from '../../platform/http/origin.ts'
import { accessorOf, checkPermission } from '../../platform/http/permissions.ts'
import { refuse } from '../../platform/http/reply.ts'
import {
  FOR_ADMINS,
  FOR_MONITORS,
  firstFault,
  parseQuery,
  type Request,
  type RouteOf,
  route,
} from '../../platform/http/route.ts'
import { catchUp } from '../../platform/records.ts'
import {
  ABORT_PATH,
  abortRequest,
  DEFAULT_PATH,
  PROMOTE_PATH,
  promoteRequest,
  ROLLOUTS_PATH,
  type RolloutList,
  rollout,
  rolloutList,
  STAGE_SECONDS,
  type StagingDefault,
  stagingDefault,
} from '../model/stages/api-types.ts'
import { defaultText } from '../model/stages/words.ts'
import type { Operator, Rollouts } from './rollouts.ts'
import { SAMPLE_PATH, type Span, sample } from './sample.ts'
import { publicRollout, readDefault, STAGING_DEFAULT_RECORD, type StoredRollout } from './store.ts'

/**
 * The fields that most routes share. The routes need the key-value state machine (`needsKeys`), may
 * be called by the web page (`forPage`), and are forwarded to the leader (`on`).
 */
const COMMON = {
  ...FOR_ADMINS,
  needsKeys: true,
  forPage: true,
  tag: 'cluster',
  on: 'leader',
} as const
const NO_LEADER = { 503: { description: 'There is no leader; nothing was changed.' } }
/** The fields that the routes for promote and abort share. */
const PROMOTE_OR_ABORT = {
  ...COMMON,
  // An admin may call these routes, and so may a token that is limited to some sites or rules.
  permission: 'scoped',
  reply: { description: 'The rollout as it is now.', schema: rollout },
  responses: {
    ...THROUGH_GATEWAY,
    404: { description: 'There is no such rollout.' },
    409: { description: 'The rollout has already ended with the opposite result.' },
    ...NO_LEADER,
  },
  examples: [{ name: 'none is under way', body: {}, status: 404 }],
} as const

const sampleQuery = z.object({
  id: z.coerce.number(),
  now: z.coerce.number().default(0),
  probe: z.literal('1').optional(),
  spans: z
    .string()
    .regex(/^(?:\d{1,11}-\d{1,11}(?:,|$)){0,20}$/, 'must be up to 20 times FROM-END')
    .default(''),
})

export const ROLLOUT_ROUTES: readonly RouteOf<Rollouts>[] = [
  route(`GET ${ROLLOUTS_PATH}`, {
    ...COMMON,
    name: 'rollouts',
    forEdges: true,
    // The caller needs the role monitor or admin, or a token with scopes.
    permission: 'viewer',
    summary: 'List the last rollouts, with the traffic figures of a rollout that is under way.',
    reply: {
      description: 'A token with scopes sees only the rollouts that it has started.',
      schema: rolloutList,
    },
    responses: THROUGH_GATEWAY,
    examples: [{ name: 'all', status: 200 }],
    handle: list,
  }),
  route(`POST ${PROMOTE_PATH}`, {
    ...PROMOTE_OR_ABORT,
    name: 'rollouts-promote',
    summary: 'Take a rollout to its next stage, or to all gateways, without a verdict.',
    body: { schema: promoteRequest, required: false },
    handle: async (rollouts: Rollouts, request) =>
      publicRollout(await rollouts.promote(request.body, operatorOf(request))),
  }),
  route(`POST ${ABORT_PATH}`, {
    ...PROMOTE_OR_ABORT,
    name: 'rollouts-abort',
    summary: 'Withdraw a rollout.',
    body: { schema: abortRequest, required: false },
    handle: async (rollouts: Rollouts, request) =>
      publicRollout(await rollouts.abort(request.body.id, operatorOf(request))),
  }),
  route(`PUT ${DEFAULT_PATH}`, {
    ...COMMON,
    name: 'rollouts-default',
    summary: 'Set whether changes of sites, pools and rules go out in stages by default.',
    body: { schema: stagingDefault },
    reply: { description: 'The stored default.', schema: stagingDefault },
    responses: { ...THROUGH_GATEWAY, ...NO_LEADER },
    examples: [{ name: 'at once', body: { staged: false, seconds: STAGE_SECONDS }, status: 200 }],
    handle: (_: Rollouts, request) => setDefault(request),
  }),
  route(`GET ${SAMPLE_PATH}`, {
    ...FOR_MONITORS,
    name: 'rollouts-self',
    needsKeys: true,
    // Other agents may call this route without a token.
    forPeers: true,
    tag: 'health',
    summary: "Report this gateway's state and traffic to the leader during a rollout.",
    parameters: [
      query('id', 'The number of the rollout.'),
      query('spans', 'The periods to report, as FROM-END in Unix seconds, separated by commas.'),
      query('now', 'The current time on the leader, in Unix ms.'),
      query('probe', "Makes an edge send the rollout's probes to its own nginx.", z.literal('1')),
    ],
    reply: { description: 'The state and the request counters of this gateway.', schema: sample },
    responses: {
      400: { description: 'A parameter is not valid.' },
      ...THROUGH_GATEWAY,
      404: { description: 'There is no such rollout.' },
    },
    examples: [{ name: 'an unknown rollout', target: `${SAMPLE_PATH}?id=0`, status: 404 }],
    handle(rollouts: Rollouts, { target }) {
      const { data, error } = parseQuery(sampleQuery, target.query)
      if (data === undefined) return refuse(400, 'BAD_QUERY', firstFault(error))
      const spans = Array.from(
        data.spans.matchAll(/(\d+)-(\d+)/g),
        ([, from, end]): Span => [Number(from), Number(end)],
      )
      return rollouts.sample(data.id, spans, data.now, data.probe !== undefined)
    },
  }),
]

type CallerRequest = Pick<Request, 'api' | 'caller' | 'incoming' | 'target'>

function hasRole({ caller }: CallerRequest, role: 'admin' | 'monitor'): boolean {
  return checkPermission(caller, role) === null
}

/** Whether the caller's token has started the rollout. An accessor is the public id of a token. */
function isStartedBy(request: CallerRequest, { accessor }: StoredRollout): boolean {
  return accessor !== null && accessor === accessorOf(request)
}

/**
 * Describes the caller of promote or abort: the author for the history (`origin`), and a test of
 * whether the caller may control a rollout.
 */
function operatorOf(request: CallerRequest): Operator {
  return {
    origin: originOf(request),
    may: stored => hasRole(request, 'admin') || isStartedBy(request, stored),
  }
}

async function list(rollouts: Rollouts, request: Request): Promise<RolloutList> {
  const seesAll = hasRole(request, 'monitor')
  // Agents that do not authenticate each other give the leader their samples only with a token. The
  // leader has no token of its own, so it remembers the caller's token for that purpose.
  if (seesAll) rollouts.token = request.head.token ?? rollouts.token

  const visible = (await rollouts.all()).filter(stored => seesAll || isStartedBy(request, stored))
  return {
    default: await readDefault(request.api.node),
    rollouts: visible.map(stored => ({
      ...publicRollout(stored),
      progress: stored.endedAt === null ? rollouts.driver.progressOf(stored) : null,
    })),
  }
}

async function setDefault(request: Request<StagingDefault>) {
  const { api, body } = request
  // Wait until this node has applied all committed writes.
  await catchUp(api.node)

  const before = await readDefault(api.node)
  if (before.staged === body.staged && before.seconds === body.seconds) return body

  const objects = [{ kind: 'rollout-default', id: 'cluster', before, after: body }]
  const draft = { origin: originOf(request), objects, summary: `from now on ${defaultText(body)}` }
  // Store the default, together with its entry in the change history.
  await recordChange(api.node, draft, [STAGING_DEFAULT_RECORD.set('', body)])
  return body
}
