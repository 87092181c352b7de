/**
 * Connects the view of the fleet to the agent: the routes below `/v1/fleet`, the files of the web
 * page, the metrics of edges and client requests, and two fields of `/status`. `fleet-view.ts` has
 * the overview.
 */
import type { Config } from '../../../store/config/config.ts'
import type { Feature } from '../../../store/features/feature.ts'
import { cameThroughGateway } from '../../../store/http/access.ts'
import type { Metrics } from '../../../store/platform/metrics.ts'
import type { RequestTally } from '../../../store/features/recorder/client-requests.ts'
import { registerEdgeStatus, registerEdges } from './edge-metrics.ts'
import { treeStatus } from './edge-types.ts'
import { ownHealth } from './fleet-types.ts'
import { type FleetOptions, FleetView } from './fleet-view.ts'
import { FLEET_ROUTES } from './routes.ts'

export { adviceFor, isUrgent, problemSortKey } from './advice.ts'
export type { AlertName, Fleet, FleetProblem } from './fleet-types.ts'
export type { FleetView }

export const FLEET = {
  routes: FLEET_ROUTES,
  start(agent, parts): FleetView {
    const { config, machine, node, version, gather } = agent
    const tree = { tree: agent.tree, roster: agent.roster }
    // The view reports the names of the cluster and of its state machine. The key-value store has
    // the kind `keys`, and is reported as `kv`.
    const names = {
      cluster: config.clusterName,
      machine: machine.kind === 'keys' ? 'kv' : machine.name,
    }
    const fleet = new FleetView({ ...names, ...parts, node, version, gather, tree })
    // The recorder tracks this node's alerts and request counts. `hourFile` keeps the counts of the
    // last hour across a restart.
    fleet.recorder.start({
      hourFile: fileBesideSocket(config, 'hour'),
      directories: { data: config.raftDir, log: config.log.dir },
    })
    return fleet
  },
  close: ({ recorder }) => recorder.stop(),
  status: {
    // The field describes the tree of edges. `edgeStatus` is set only if this node is an edge.
    field: 'tree',
    schema: treeStatus,
    of: ({ edges, edgeStatus }) => ({ edges: edges.total, ...edgeStatus }),
  },
  metrics({ recorder: { requests }, edges, edgeStatus }, metrics) {
    if (edgeStatus) registerEdgeStatus(metrics, edgeStatus)
    else if (edges.total > 0) registerEdges(metrics, edges)
    registerRequests(metrics, 'gateway', requests.gateways.byName)
    registerRequests(metrics, 'host', requests.hosts.byName)
  },
} satisfies Feature<
  FleetView,
  Pick<FleetOptions, 'edgeCache' | 'configSync' | 'rules' | 'groups' | 'features' | 'visitors'>
>

/**
 * Adds the field `health` to `/status`: this node's problems with its disk, data, certificate and
 * config sync. A feature can add only one field to `/status`, and `FLEET` already adds `tree`. So
 * `health` needs a second feature.
 */
export const HEALTH = {
  routes: [],
  start: (_agent, fleet) => fleet,
  status: {
    field: 'health',
    schema: ownHealth,
    of: ({ recorder }, { incoming }) => ({
      // A request through nginx may come from any client, so the response lists no problems.
      problems: cameThroughGateway(incoming) ? [] : recorder.healthProblems(),
    }),
  },
} satisfies Feature<FleetView, FleetView>

/**
 * Returns the path for a file that should outlive a restart of the agent, or null if there is no
 * place for one. The file lies beside the agent's socket, which is in a memory file system on an
 * installed host. The data directory is never used, because a new node refuses to start if that
 * directory has an unknown file.
 */
export function fileBesideSocket(config: Config, extension: string): string | null {
  const { server, raftDir, inMemory } = config
  const isUsable = server.socket !== null && !inMemory && !server.socket.startsWith(`${raftDir}/`)
  return isUsable ? `${server.socket}.${extension}` : null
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
