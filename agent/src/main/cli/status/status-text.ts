/**
 * Lays out the text of `raft-nginx status`, with the most urgent part first:
 *
 *     sites: served by all 3 gateways
 *     leader: gw1 (according to gw0); 3 voters, 3 ready; survives 1 failure
 *     problem: …
 *
 * Each problem is followed by its remedy. If there are no problems, the third line is "nothing
 * needs attention". Then come the edges (gateways that are not Raft members), a table of the
 * members with their Raft indexes, and the rules on each gateway.
 *
 * A status has `tree.parent` only on an edge, and `tree.problem` if that edge does not follow the
 * log. Its field `structure` is the state of config sync.
 */
import { formatTable, joinLines } from '../../../cli/context.ts'
import { configSyncText } from '../../../cli/member-statuses.ts'
import { type EdgeFleet, edgeSummaryLines } from '../../../sites/status/commands.ts'
import type { Tolerance } from '../../../types/tolerance.ts'
import { ownEdgeLines } from './edge-status.ts'
import { rulesText } from './rules-text.ts'
import { sitesLine } from './sites-line.ts'
import { isCutOffEdge, isReadyOrExplained, type MemberStatus, type Status } from './statuses.ts'

export interface ClusterView {
  /** The status of the agent that was asked. */
  readonly first: Status
  readonly nodes: readonly MemberStatus[]
  readonly edges: EdgeFleet | null
  /** How many more voters may fail before the cluster loses its majority. */
  readonly tolerance: Tolerance
  /** The problems with their remedies, as lines. */
  readonly problems: readonly string[]
}

const COLUMNS = [
  'node',
  'role',
  'term',
  'commit',
  'applied',
  'staleness',
  'ready',
  'version',
  'level',
]

export function statusText(view: ClusterView): string {
  const { first, nodes, edges } = view
  // Leave out the voters that have no nginx.
  const gateways = nodes.filter(
    ({ id }) => !first.members.some(member => member.id === id && member.withoutNginx),
  )
  const sections = [
    summaryLines(view, gateways),
    edges ? edgeSummaryLines(edges) : [],
    membersTable(nodes).split('\n'),
    rulesText(gateways),
  ]
  return sections
    .filter(lines => lines.length > 0)
    .map(joinLines)
    .join('\n\n')
}

function summaryLines(view: ClusterView, gateways: readonly MemberStatus[]): string[] {
  const { first, nodes, edges, tolerance, problems } = view
  const edgeIntro = ownEdgeLines(first)
  const isEdge = edgeIntro.length > 0

  // An edge that reaches no member can only report on itself.
  if (isCutOffEdge(first, nodes)) {
    const own = gateways.filter(({ id }) => id === first.me.id)
    return [...edgeIntro, sitesLine(own, null), ...problems]
  }

  const attention = [...problems, ...warningLines(view)]
  // If the agent that was asked is an edge, it is both in `gateways` and in `edges`. Count it only
  // once.
  const counted = gateways.filter(({ id }) => !(isEdge && edges && id === first.me.id))
  return [
    ...edgeIntro,
    sitesLine(counted, edges),
    `leader: ${first.leader.id || 'unknown'} (according to ${first.me.id}); ${votersText(first, nodes)}; ${tolerance.text}`,
    ...(attention.length > 0 || first.tree?.problem ? attention : ['nothing needs attention']),
  ]
}

function warningLines({ first, nodes, edges, tolerance }: ClusterView): string[] {
  const lines = nodes.flatMap(memberWarning)
  if (tolerance.remedy !== '')
    lines.unshift(`warning: the cluster ${tolerance.text}`, `  ${tolerance.remedy}`)
  // `failure` says why the edges could not be asked. `off` counts the edges that do not respond,
  // and `troubled` those that respond but have a problem.
  if (edges && (edges.failure !== '' || edges.off + edges.troubled > 0))
    lines.push('warning: not all edges are healthy; see below')
  return [
    ...lines,
    ...refusedLinks(nodes, first.leader.id),
    ...unmetVoters(nodes),
    ...mixedSqlite(nodes),
  ]
}

/** Only the nodes of the SQL engine report a version. */
function mixedSqlite(nodes: readonly MemberStatus[]): string[] {
  const byVersion = new Map<string, string[]>()
  for (const { id, status } of nodes) {
    const version = status?.sqlite?.version
    if (version !== undefined) byVersion.set(version, [...(byVersion.get(version) ?? []), id])
  }
  if (byVersion.size < 2) return []
  const groups = Array.from(byVersion, ([version, ids]) => `${version} on ${ids.join(', ')}`)
  return [
    `warning: the nodes have different versions of SQLite: ${groups.join('; ')}`,
    '  Writes are slower, and a node that computes another result is quarantined. Install raft-nginx in the same way on all nodes.',
  ]
}

/** Names each pair of voters once, whether one of them reports it or both. */
function unmetVoters(nodes: readonly MemberStatus[]): string[] {
  const pairs = nodes.flatMap(({ id, status }) =>
    (status?.unmetVoters ?? []).map(other => [id, other].sort().join(' and ')),
  )
  if (pairs.length === 0) return []
  return [
    ...[...new Set(pairs)].map(pair => `warning: the voters ${pair} have never met`),
    '  Until they have, the loss of one disk can lose acknowledged writes. Run both at the same time, and check the network between them.',
  ]
}

function memberWarning({ id, status, isForeign }: MemberStatus): string[] {
  // That is in the list of problems.
  if (isForeign) return []
  if (status === null)
    return [
      `warning: the agent of ${id} does not respond`,
      `  On ${id}, run "systemctl status raft-nginx". If the agent runs, check the network.`,
    ]
  // No warning is needed if the node is ready, or if a listed problem already gives the cause.
  if (isReadyOrExplained(status)) return []
  return [`warning: ${id} is not ready: ${status.notReady}`]
}

/**
 * Reports the members that refuse the leader's connection. This is read from the leader's status,
 * because the refusing member's own status would only say that it knows no leader.
 */
function refusedLinks(nodes: readonly MemberStatus[], leader: string): string[] {
  const { links = [] } = nodes.find(({ id }) => id === leader)?.status ?? {}
  return links
    .filter(({ refused }) => refused)
    .map(({ peer, lastError }) => `warning: link from ${leader} to ${peer}: ${lastError}`)
}

/** Returns a text such as `3 voters, 2 ready`. */
function votersText({ members }: Status, nodes: readonly MemberStatus[]): string {
  const voters = members.filter(({ role }) => role === 'voter').map(({ id }) => id)
  const ready = nodes.filter(({ id, status }) => voters.includes(id) && status?.ready)
  return `${voters.length} ${voters.length === 1 ? 'voter' : 'voters'}, ${ready.length} ready`
}

function membersTable(nodes: readonly MemberStatus[]): string {
  const hasConfigSync = nodes.some(({ status }) => status?.structure)
  return formatTable([[...COLUMNS, hasConfigSync ? 'config-sync' : ''], ...nodes.map(memberRow)])
}

function memberRow({ id, status, isForeign }: MemberStatus): string[] {
  if (status === null) return [id, isForeign ? 'foreign' : 'silent']
  return [
    id,
    status.tree?.parent === undefined ? status.role : 'edge',
    String(status.term),
    String(status.commitIndex),
    String(status.appliedIndex),
    status.stalenessMs === null ? '-' : `${status.stalenessMs} ms`,
    status.ready ? 'yes' : 'no',
    status.version,
    String(status.featureLevel ?? '-'),
    configSyncText(status.structure),
  ]
}
