/** The command `status`. */
import { Client } from '../../../cli/client.ts'
import { type Context, formatTable, printResult } from '../../../cli/context.ts'
import { parseEndpoint } from '../../../cli/endpoint.ts'
import { localAddress, requireConfig } from '../../../cli/local-agent.ts'
import { isEdge } from '../../../config/tree.ts'
import { type Tolerance, toleranceOf } from '../../../model/tolerance.ts'
import { detailLines, type EdgeFleet, edgeLines } from '../../fleet/commands.ts'
import { problemsOf, problemsText } from '../../secure/commands.ts'
import { servingProblems } from '../../traffic/commands.ts'
import {
  asMembers,
  fetchEdge,
  fetchEdges,
  ownEdgeLines,
  problemsOfEdges,
  withoutToken,
} from './edge-status.ts'
import {
  type ConfigSyncState,
  fetchMemberStatuses,
  type MemberStatus,
  type Status,
} from './member-statuses.ts'
import { blockedReloads, rulesText } from './rules-text.ts'

export async function status(
  context: Context,
  edge: string | undefined,
  { config }: { readonly config?: string },
): Promise<void> {
  const local = config === undefined ? context.installed : requireConfig(config)
  const { token, timeoutMs } = context.client
  const endpoints =
    local === null
      ? context.client.endpoints
      : [parseEndpoint(localAddress(local.server.listen), token)]
  const client = new Client({ endpoints, timeoutMs })
  if (edge !== undefined) {
    const detail = await fetchEdge(client, local, edge)
    return printResult(context, detail, detailLines(detail).join('\n'))
  }
  let edges: Promise<EdgeFleet | null> | null = null
  const { first, nodes } = await fetchMemberStatuses(client, local, {
    onFirst(own) {
      edges = fetchEdges(client, local, own)
    },
  }).catch(async (error: unknown) => {
    if (local !== null && isEdge(local) && !context.json)
      context.stdout.write(await withoutToken(client, error))
    throw error
  })
  printStatus(context, first, nodes, await edges)
}

/** The problem of an edge names several hosts, and has a line of its own above the table. */
function readyText({ ready, notReady, tree }: Status): string {
  if (ready) return 'yes'
  return notReady === tree?.problem?.message ? 'no' : `no: ${notReady}`
}

function printStatus(
  context: Context,
  first: Status,
  members: readonly MemberStatus[],
  edges: EdgeFleet | null,
): void {
  const ofEdge = ownEdgeLines(first)
  const nodes = ofEdge.length > 0 ? [...members, { id: first.me.id, status: first }] : members
  // Its members are silent, but it cannot tell whether they are down.
  const isCutOff = ofEdge.length > 0 && members.every(({ status }) => status === null)
  const leader = first.leader.id === '' ? null : first.leader.id
  const rows = nodes.map(({ id, status }) =>
    status === null
      ? [id, 'silent']
      : [
          id,
          status.tree?.parent === undefined ? status.role : 'edge',
          String(status.term),
          String(status.commitIndex),
          String(status.appliedIndex),
          status.stalenessMs === null ? '-' : `${status.stalenessMs} ms`,
          readyText(status),
          status.version,
          configSyncText(status.structure),
        ],
  )
  const columns = ['node', 'role', 'term', 'commit', 'applied', 'staleness', 'ready', 'version']
  const hasConfigSync = nodes.some(({ status }) => status?.structure)
  const header = [...columns, hasConfigSync ? 'config-sync' : '']
  const tolerance = toleranceNow(first, nodes)
  const title = `leader: ${leader ?? 'unknown'} (according to ${first.me.id}); ${votersText(first, nodes)}; ${tolerance.text}`
  const openings = problemsOf(nodes.map(({ status }) => status?.openings))
  const secrets = problemsOf(nodes.map(({ status }) => status?.secrets))
  const backups = problemsOf(nodes.map(({ status }) => status?.backups))
  const rollouts = problemsOf(nodes.map(({ status }) => status?.rollouts))
  const takeover = problemsOf(nodes.map(({ status }) => status?.takeover))
  const callers = problemsOf(nodes.map(({ status }) => status?.operators))
  const serving = [...servingProblems([...nodes, ...asMembers(edges)]), ...rollouts, ...backups]
  const problems = [
    ...takeover,
    ...openings,
    ...secrets,
    ...callers,
    ...serving,
    ...blockedReloads(nodes),
    ...problemsOfEdges(first, edges),
  ]
  const lines = [
    ...ofEdge,
    ...(isCutOff ? [] : [title]),
    formatTable([header, ...rows]),
    // First: nothing else matters as much as a second cluster.
    ...takeover.flatMap(problemLines),
    ...(tolerance.remedy === '' || isCutOff
      ? []
      : [`warning: the cluster ${tolerance.text}`, `  ${tolerance.remedy}`]),
    ...refusalsText(nodes, leader),
    ...rulesText(
      nodes.filter(({ id }) => !first.members.some(one => one.id === id && one.withoutNginx)),
    ),
    ...(edges ? ['', ...edgeLines(edges)] : []),
    ...problemsText(openings),
    ...[...secrets, ...callers, ...serving].flatMap(problemLines),
  ]
  printResult(
    context,
    { asked: first.me.id, leader, nodes, tolerance, problems, ...(edges && { edges }) },
    lines.join('\n'),
  )
}

function problemLines({ risk, remedy }: Record<'risk' | 'remedy', string>): string[] {
  return [`problem: ${risk}`, `  ${remedy}`]
}

/** A member that refuses the leader only says that it knows none. */
function refusalsText(nodes: readonly MemberStatus[], leader: string | null): string[] {
  const { links = [] } = nodes.find(({ id }) => id === leader)?.status ?? {}
  return links
    .filter(({ refused }) => refused)
    .map(({ peer, lastError }) =>
      `link from ${leader} to ${peer}: ${lastError}`.replace(/\p{Cc}+/gu, ' '),
    )
}

function toleranceNow({ members, takeover }: Status, nodes: readonly MemberStatus[]): Tolerance {
  // Its members are those of the past, and its problem names the remedy.
  if (takeover?.problems.some(({ name }) => name === 'superseded')) return toleranceOf([], false)
  const voters = nodes.filter(({ id }) =>
    members.some(one => one.id === id && one.role === 'voter'),
  )
  return toleranceOf(
    voters,
    nodes.some(({ status }) => status?.leader.id),
  )
}

/** Such as `3 voters, 2 ready`. */
function votersText({ members }: Status, nodes: readonly MemberStatus[]): string {
  const voters = members.filter(({ role }) => role === 'voter').map(({ id }) => id)
  const ready = nodes.filter(({ id, status }) => voters.includes(id) && status?.ready)
  return `${voters.length} ${voters.length === 1 ? 'voter' : 'voters'}, ${ready.length} ready`
}

/**
 * Such as `ok 340`, or `rejected 341, running 340`. The numbers are log indexes of the configuration keys; empty if
 * config sync is off.
 */
export function configSyncText(status: ConfigSyncState | null | undefined): string {
  if (status === null || status === undefined) return ''
  const { state, index, tried } = status
  if (index === tried) return index === null ? state : `${state} ${index}`
  return `${state} ${tried ?? '-'}, running ${index ?? 'none'}`
}
