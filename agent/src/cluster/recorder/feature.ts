/**
 * Connects the recorder to the agent: the route at which other agents fetch this node's report, its
 * metrics, and its fields of `/status`. None of them waits for the site manager.
 */

import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import { cameThroughGateway } from '../../platform/http/access.ts'
import { query } from '../../platform/http/operation.ts'
import { refuse } from '../../platform/http/reply.ts'
import { FOR_MONITORS, type RouteOf, route } from '../../platform/http/route.ts'
import type { Metrics } from '../../platform/metrics.ts'
import { fileBesideSocket } from '../../platform/settings/config.ts'
import type { Feature } from '../../server/feature.ts'
import { parseWholeNumber } from '../../server/http/values.ts'
import type { EdgeStatus } from '../../store/api/node-api.ts'
import { nodeProblem } from '../../types/problems.ts'
import { SELF_PATH } from '../../types/recording.ts'
import type { RequestTally } from './client-requests.ts'
import { Recorder, type RecorderOptions } from './recorder.ts'

export type { Recorder }

const count = z.int().min(0)

/** The field `health` of `/status`. */
const ownHealth = z.object({
  problems: z
    .array(nodeProblem)
    .describe(
      "The problems of this node's disk, data, certificate and config sync. Empty if the request came through a gateway.",
    ),
})

/** The field `tree` of `/status`. */
const treeStatus = z.object({
  edges: count.describe('The number of edges in the cluster.'),
  parent: z
    .string()
    .nullable()
    .optional()
    .describe('The node from which this edge gets the log, or null. Missing on a member.'),
  depth: count
    .optional()
    .describe('The level of this edge in the tree: 1 if its parent is a voter.'),
  children: count.optional(),
  problem: z
    .object({ kind: z.string(), message: z.string(), since: z.number() })
    .nullable()
    .optional()
    .describe('Why this edge does not follow the log.'),
})

/** The field `fleet` of `/status`. */
const siteManagerState = z
  .object({
    state: z.string().describe('starting, running, stalled (it does not respond) or down.'),
    since: z.number().describe('Since when it is in this state, Unix ms.'),
    restarts: count.describe('How often this agent has started it again.'),
    lastFailure: z
      .string()
      .nullable()
      .optional()
      .describe('Why it last ended. Missing if the request came through a gateway.'),
  })
  .describe(
    'The site manager, which is the process for sites and rules. Unless it is running, the fields about them are out of date, or null.',
  )

export type TreeStatus = Json<typeof treeStatus>

/** @param reportSchema documents the report, a part of which comes from the site manager */
export function recorderFeature(reportSchema: z.ZodType) {
  return {
    routes: [reportRoute(reportSchema)],
    start({ config, node, version, siteManager, roster }, needs): Recorder {
      const parts = { node, version, siteManager, roster, listed: config.nodes }
      const recorder = new Recorder({ ...needs, ...parts })
      const directories = { data: config.raftDir, log: config.log.dir }
      recorder.start(fileBesideSocket(config, 'hour'), directories)
      return recorder
    },
    close: recorder => recorder.stop(),
    status: { field: 'tree', schema: treeStatus, of: recorder => recorder.tree() },
    metrics(recorder, metrics) {
      const { requests, edgeStatus } = recorder
      const { state, restarts } = recorder.siteManagerState
      metrics.gauge(
        'copy_problems',
        'Above 0 if this node has gone back in time, sees two agents under the name of one member, or a restore has left several clusters.',
        recorder.copyProblems().length,
      )
      metrics.gauge(
        'fleet_up',
        '1 while the site manager, the process for sites and rules, runs.',
        Number(state === 'running'),
      )
      metrics.counter('fleet_restarts_total', 'Restarts of that process by this agent.', restarts)
      if (edgeStatus) registerEdgeStatus(metrics, edgeStatus)
      registerRequests(metrics, 'gateway', requests.gateways.byName)
      registerRequests(metrics, 'host', requests.hosts.byName)
    },
  } satisfies Feature<Recorder, Pick<RecorderOptions, 'edgeCache' | 'problems'>>
}

/**
 * Adds the field `health` to `/status`: this node's problems with its disk, data, certificate and
 * config sync. A feature can add only one field, so this one needs a feature of its own.
 */
export const HEALTH = {
  routes: [],
  start: (_agent, recorder) => recorder,
  status: {
    field: 'health',
    schema: ownHealth,
    of: (recorder, { incoming }) => ({
      // A request through nginx may come from any client, so the response lists no problems.
      problems: cameThroughGateway(incoming) ? [] : recorder.healthProblems(),
    }),
  },
} satisfies Feature<Recorder, Recorder>

/** Adds the field `fleet` to `/status`. */
export const SITE_MANAGER_STATE = {
  ...HEALTH,
  status: {
    field: 'fleet',
    schema: siteManagerState,
    // The cause of a failure may name files and sites.
    of: ({ siteManagerState: { lastFailure, mayLead: _, ...rest } }, { incoming }) =>
      cameThroughGateway(incoming) ? rest : { ...rest, lastFailure },
  },
} satisfies Feature<Recorder, Recorder>

function reportRoute(schema: z.ZodType): RouteOf<Recorder> {
  return route(`GET ${SELF_PATH}`, {
    ...FOR_MONITORS,
    name: 'fleet-self',
    forEdges: true,
    forPeers: true,
    tag: 'health',
    summary: "This member's own state, problems and request counts, for other agents.",
    parameters: [
      query('after', 'Only the steps that began after this time, Unix ms.', z.int().min(0)),
    ],
    reply: { description: "The report. Its times are by this member's clock.", schema },
    responses: { 400: { description: 'The time is not valid.' } },
    examples: [
      { name: 'the whole hour', status: 200 },
      { name: 'an invalid time', target: '/v1/fleet/self?after=x', status: 400 },
    ],
    handle(recorder, { target }) {
      // A report has the request counts in "steps" of 10 seconds.
      const after = parseWholeNumber(target.query.get('after') ?? '0')
      return after === null
        ? refuse(400, 'BAD_QUERY', '?after must be a Unix time in milliseconds')
        : recorder.report(after)
    },
  })
}

/**
 * Adds the latency histograms and error counters of the store's clients. `label` is `gateway` or
 * `host`, and `tallies` has the counts for each gateway or host name.
 */
function registerRequests(
  metrics: Metrics,
  label: string,
  tallies: ReadonlyMap<string, RequestTally>,
): void {
  const help = `Reads and writes of clients that this agent has answered, by ${label}.`
  metrics.histograms(
    { name: `${label}_request_duration_seconds`, help, labels: [label, 'kind'] },
    [...tallies].flatMap(([name, { reads, writes }]) => [
      [reads, { [label]: name, kind: 'read' }] as const,
      [writes, { [label]: name, kind: 'write' }] as const,
    ]),
  )
  metrics.counters(
    {
      name: `${label}_errors_total`,
      help: `Reads and writes with a 5xx status, by ${label}.`,
      labels: [label],
    },
    [...tallies].map(([name, { errors }]) => [errors, { [label]: name }]),
  )
}

/**
 * Adds an edge's own metrics. An edge exports no counts of the other edges. Otherwise, in a fleet
 * of 1,000 edges, each of 1,000 scrapes would query all edges.
 */
export function registerEdgeStatus(
  metrics: Metrics,
  { problem, depth, children }: EdgeStatus,
): void {
  metrics.gauge('tree_following', '1 while this edge follows the log.', Number(problem === null))
  metrics.gauge('tree_depth', '1 if a voter feeds this edge, 2 below it; 0: nobody does.', depth)
  metrics.gauge('tree_children', 'Edges that this edge feeds.', children)
}
