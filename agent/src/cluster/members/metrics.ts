/** Serves `GET /metrics`, with the metrics of the node, of the HTTP server and of the features. */
import { Registry, register } from 'prom-client'
import { clockProblems } from '../../platform/conditions.ts'
import { type Api, type Handler, statusOrNull } from '../../platform/http/exchange.ts'
import { contentReply, healthReply, noStore } from '../../platform/http/reply.ts'
import { Metrics } from '../../platform/metrics.ts'
import type { NodeStatus } from '../../store/api/node-api.ts'
import type { NodeMetrics } from '../../store/node/metrics.ts'
import { spareOf } from '../../types/tolerance.ts'

/** Responds in Prometheus' text format. The default metrics of the process come last. */
export const getMetrics: Handler = async api => {
  const metrics = new Metrics(new Registry())
  registerMetrics(metrics, api)
  await Promise.all(api.features.map(feature => feature.metrics(metrics)))
  const text = `${await metrics.text()}${await register.metrics()}`
  const status = statusOrNull(api)

  // The node has not started yet, so the response cannot have the usual Raft headers.
  if (status === null) return healthReply(text.trimEnd(), true, null)
  return noStore(contentReply({ type: 'text/plain; version=0.0.4; charset=utf-8', text }, status))
}

function registerMetrics(into: Metrics, api: Api): void {
  into.gauges(
    {
      name: 'build_info',
      help: 'Versions of the agent and of Node; the value is always 1.',
      labels: ['version', 'node_version'],
    },
    [[1, { version: api.version, node_version: process.version }]],
  )
  const status = statusOrNull(api)
  if (status !== null) {
    const metrics = api.node.metrics()
    registerStatus(into, status)
    registerVoters(into, status)
    registerPeers(into, status, metrics)
    registerWork(into, status, metrics)
    registerSnapshots(into, status, metrics)
  }
  registerHttp(into, api)
}

const ROLES = ['follower', 'candidate', 'leader'] as const
/** The possible results of comparing this node's data with that of the other nodes. */
const VERDICTS = ['open', 'agreed', 'differs', 'undecided'] as const

function registerStatus(into: Metrics, status: NodeStatus): void {
  const { quarantine, check, stalenessMs, clock } = status
  into.states(
    { name: 'role', help: '1 for the Raft role of this node.', labels: ['role'] },
    ROLES,
    status.role,
  )
  into.gauge('term', 'Current Raft term.', status.term)
  into.gauge('leader_known', '1 while this node knows a leader.', status.leader === null ? 0 : 1)
  into.gauge(
    'ready',
    '1 while /readyz answers 200; on an edge, while its data are current.',
    status.ready ? 1 : 0,
  )
  into.gauge(
    'quarantined',
    '1 while this node serves no reads, because its data differs from that of the majority.',
    quarantine === null ? 0 : 1,
  )
  into.states(
    {
      name: 'machine_check',
      help: "1 for the result of the latest comparison of this node's data with the other nodes.",
      labels: ['verdict'],
    },
    VERDICTS,
    check?.verdict,
  )
  if (check !== null) {
    into.gauge('machine_check_index', 'Log index of the latest comparison.', check.index)
  }
  into.gauge('commit_index', 'Highest log index known to be committed.', status.commitIndex)
  into.gauge('applied_index', 'Highest log index applied by this node.', status.appliedIndex)
  into.gauge('last_log_index', 'Highest index in the log of this node.', status.lastIndex)
  into.gauge('first_log_index', 'Lowest index in the log of this node.', status.firstIndex)
  into.gauge('members', 'Members of the cluster known to this node.', status.members.length)
  into.gauge(
    'clock_problems',
    'Above 0 if the clock of this host differs, or the stored time is ahead.',
    clock ? clockProblems(clock).length : 0,
  )
  if (stalenessMs === null) return
  const help = 'Time since this node last heard from a leader: its data can be this old.'
  into.gauge('staleness_seconds', help, stalenessMs / 1000)
}

function registerVoters(into: Metrics, { id, members, links }: NodeStatus): void {
  const voters = members.filter(({ role }) => role === 'voter').map(voter => voter.id)
  if (!voters.includes(id)) return
  const reached = links.filter(({ peer, connected }) => connected && voters.includes(peer))
  into.gauge('voters', 'Voters of the cluster known to this voter.', voters.length)
  into.gauge(
    'spare_voters',
    'How many of the voters that this voter reaches may fail before writes stop; negative without a majority.',
    spareOf(voters.length, reached.length + 1),
  )
}

function registerPeers(into: Metrics, { links }: NodeStatus, { peers }: NodeMetrics): void {
  into.gauges(
    { name: 'peer_connected', help: '1 while connected to that peer.', labels: ['peer'] },
    links.map(({ peer, connected }) => [connected ? 1 : 0, { peer }]),
  )
  into.gauges(
    {
      name: 'peer_lag_entries',
      help: 'Log entries that the peer has not confirmed. Only the leader has these samples.',
      labels: ['peer'],
    },
    peers.map(({ peer, lag }) => [lag, { peer }]),
  )
}

function registerWork(into: Metrics, status: NodeStatus, metrics: NodeMetrics): void {
  into.histograms(
    {
      name: 'log_persist_duration_seconds',
      help: 'Duration of a write to the log, fsync included.',
      labels: [],
    },
    [[metrics.persistSeconds, {}]],
  )
  into.histograms(
    {
      name: 'apply_duration_seconds',
      help: 'Duration of applying a batch of log entries to the engine.',
      labels: [],
    },
    [[metrics.applySeconds, {}]],
  )

  const campaignsHelp = 'Elections in which this node was a candidate.'
  into.counter('elections_started_total', campaignsHelp, metrics.campaigns)
  const changesHelp = 'How often this node has seen another leader than before.'
  into.counter('leader_changes_total', changesHelp, metrics.leaderChanges)

  const queues = { ...metrics.queued, applies: status.commitIndex - status.appliedIndex }
  into.gauges(
    {
      name: 'queue_length',
      help:
        'Length of a queue. proposals: not yet in the log; uncommitted: in the log, not yet applied; ' +
        'applies: committed entries not yet applied; persists: writes to the log; ' +
        'reads: linearizable reads; indexes: requests with X-Raft-Min-Index.',
      labels: ['queue'],
    },
    Object.entries(queues).map(([queue, length]) => [length, { queue }]),
  )
}

function registerSnapshots(
  into: Metrics,
  { snapshots: current }: NodeStatus,
  { logBytes, compactions, snapshots }: NodeMetrics,
): void {
  into.gauge('log_bytes', 'Approximate size of the log on disk.', logBytes)
  const compactedHelp = 'How often old entries were removed from the log.'
  into.counter('log_compactions_total', compactedHelp, compactions)
  into.gauge('snapshot_index', 'Log index of the newest snapshot on this node.', current.stored)
  const sendingHelp = '1 while this node sends a snapshot to another one.'
  into.gauge('snapshot_sending', sendingHelp, current.sending === null ? 0 : 1)
  const installingHelp = '1 while a snapshot replaces the log and the data of this node.'
  into.gauge('snapshot_installing', installingHelp, current.installing ? 1 : 0)
  into.counter('snapshots_built_total', 'Snapshots built by this node.', snapshots.built)
  into.counter('snapshots_sent_total', 'Snapshots sent completely.', snapshots.sent)
  into.counter('snapshots_received_total', 'Snapshots received completely.', snapshots.received)
  const failedHelp = 'Snapshots whose building, sending or receiving failed.'
  into.counter('snapshot_transfers_failed_total', failedHelp, snapshots.failed)
  const installsHelp = 'How often a snapshot replaced the log and the data of this node.'
  into.counter('snapshots_installed_total', installsHelp, snapshots.installs)
  const sentHelp = 'Bytes of snapshots sent to other nodes.'
  into.counter('snapshot_sent_bytes_total', sentHelp, snapshots.bytesSent)
  const receivedHelp = 'Bytes of snapshots received from other nodes.'
  into.counter('snapshot_received_bytes_total', receivedHelp, snapshots.bytesReceived)
}

function registerHttp(
  into: Metrics,
  api: Pick<Api, 'metrics' | 'bodyBudget' | 'replyBudget'>,
): void {
  const { routes, inFlight, connections, connectionsRefused } = api.metrics
  into.counters(
    {
      name: 'http_requests_total',
      help: 'Requests by route, method and status. 499: the client disconnected before the response.',
      labels: ['route', 'method', 'code'],
    },
    routes.flatMap(({ route, method, codes }) =>
      [...codes].map(([code, count]) => [count, { route, method, code: String(code) }] as const),
    ),
  )
  into.histograms(
    {
      name: 'http_request_duration_seconds',
      help: 'Time from the complete request head to the end of the response.',
      labels: ['route', 'method'],
    },
    routes.map(({ route, method, seconds }) => [seconds, { route, method }]),
  )
  into.gauge('http_requests_in_flight', 'Requests that are being served.', inFlight)
  into.gauge('http_connections', 'Open connections.', connections)
  into.gauge('http_body_bytes', 'Request bodies in memory.', api.bodyBudget.heldBytes)
  const repliesHelp = 'Long response bodies in memory, which clients have not read yet.'
  into.gauge('http_reply_bytes', repliesHelp, api.replyBudget.heldBytes)
  const refusedHelp = 'Connections closed at once, because too many were open.'
  into.counter('http_connections_refused_total', refusedHelp, connectionsRefused)
}
