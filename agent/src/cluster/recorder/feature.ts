/**
 * Connects the recorder to the agent: the route at which other agents fetch this node's report, its
 * metrics, and its fields of `/status`. None of them waits for the fleet.
 */
import { z } from 'zod'
import { cameThroughGateway } from '../../platform/http/access.ts'
import { query } from '../../platform/http/operation.ts'
import { refuse } from '../../platform/http/reply.ts'
import { FOR_MONITORS, type RouteOf, route } from '../../platform/http/route.ts'
import { fileBesideSocket } from '../../platform/settings/config.ts'
import type { Feature } from '../../server/feature.ts'
import { parseWholeNumber } from '../../server/http/values.ts'
import { SELF_PATH } from '../../types/recording.ts'
import { ownHealth, siteManagerState, treeStatus } from './api-types.ts'
import { registerEdgeStatus, registerRequests } from './metrics.ts'
import { Recorder, type RecorderOptions } from './recorder.ts'

export type { TreeStatus } from './api-types.ts'
export type { Recorder }

/** @param reportSchema documents the report, a part of which comes from the fleet */
export function recorderFeature(reportSchema: z.ZodType) {
  return {
    routes: [reportRoute(reportSchema)],
    start({ config, node, version, siteManager, roster }, needs): Recorder {
      const recorder = new Recorder({
        ...needs,
        node,
        version,
        fleet: siteManager,
        roster,
        listed: config.nodes,
      })
      recorder.start({
        hourFile: fileBesideSocket(config, 'hour'),
        directories: { data: config.raftDir, log: config.log.dir },
      })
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
    responses: {
      400: { description: 'The time is not valid.' },
    },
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
