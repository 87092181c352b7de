/** The current state of a cluster. */

import { type AgentStatus, agentPid, agentStatus } from './agent-server.ts'
import { gatewayPid } from './gateway-server.ts'
import {
  agentUrl,
  gatewayUrl,
  hostsOf,
  type NodePlace,
  type Place,
  type Shape,
  seenBy,
} from './layout.ts'
import { probe } from './probe.ts'
import { isPaused } from './processes.ts'

/** Longest reason in a table cell. */
const REASON_CHARACTERS = 70

interface NodeView {
  readonly id: string
  readonly agent: 'running' | 'paused' | 'stopped'
  readonly agentPid: number | null
  readonly agentUrl: string
  /** null if the agent does not answer */
  readonly status: AgentStatus | null
  readonly nginx: 'running' | 'stopped' | 'none'
  readonly nginxPid: number | null
  readonly gatewayUrl: string | null
  /** result of `GET /readyz`, through nginx if there is one */
  readonly ready: boolean
}

export interface ClusterView {
  readonly directory: string
  readonly shape: Shape
  /** leader according to the node with the highest term; null if no node knows one */
  readonly leader: string | null
  readonly nodes: readonly NodeView[]
}

export async function viewCluster(place: Place): Promise<ClusterView> {
  const { directory, shape } = place
  const views = await Promise.all(
    hostsOf(place).map(node => viewNode(node, seenBy(place, node).shape)),
  )
  return { directory, shape, leader: leaderOf(views), nodes: views }
}

/** The state as a table. */
export function statusText({ directory, shape, leader, nodes }: ClusterView): string {
  const header = ['node', 'agent', 'role', 'term', 'applied', 'ready', 'nginx', 'gateway']
  const rows = nodes.map(node => [
    node.id,
    node.agentPid === null ? node.agent : `${node.agent} (${node.agentPid})`,
    roleOf(node),
    String(node.status?.term ?? '-'),
    String(node.status?.appliedIndex ?? '-'),
    node.ready ? 'yes' : `no${node.status?.notReady ? `: ${short(node.status.notReady)}` : ''}`,
    node.nginxPid === null ? node.nginx : `${node.nginx} (${node.nginxPid})`,
    node.gatewayUrl ?? '-',
  ])
  const kind = `${nodes.length} nodes, ${shape.inMemory ? 'in memory' : 'durable'}`
  const title = `${directory}: ${kind}, write mode ${shape.writeMode}, leader ${leader ?? 'unknown'}`
  return `${title}\n${table([header, ...rows])}`
}

/** `--json` shows the full text. */
function short(text: string): string {
  return text.length <= REASON_CHARACTERS ? text : `${text.slice(0, REASON_CHARACTERS)}…`
}

/** The Raft role of a voter; for other members their kind; for an edge its parent. */
function roleOf({ id, status }: NodeView): string {
  if (status === null) return '-'
  if (status.tree?.parent !== undefined) return `edge below ${status.tree.parent ?? 'nobody'}`
  const role = status.members.find(member => member.id === id)?.role
  return role === undefined || role === 'voter' ? status.role : role
}

async function viewNode(node: NodePlace, { nginx }: Shape): Promise<NodeView> {
  const pid = agentPid(node)
  const paused = pid !== null && isPaused(pid)
  const nginxPid = gatewayPid(node)
  const asked = pid !== null && !paused
  const [status, ready] = await Promise.all([
    asked ? agentStatus(node) : null,
    asked ? probe(`${nginx ? gatewayUrl(node) : agentUrl(node)}/readyz`) : null,
  ])
  return {
    id: node.id,
    agent: pid === null ? 'stopped' : paused ? 'paused' : 'running',
    agentPid: pid,
    agentUrl: agentUrl(node),
    status,
    nginx: !nginx ? 'none' : nginxPid === null ? 'stopped' : 'running',
    nginxPid,
    gatewayUrl: nginx ? gatewayUrl(node) : null,
    ready: ready?.status === 200,
  }
}

/** An isolated leader may still report itself as leader, so the highest term decides. */
function leaderOf(views: readonly NodeView[]): string | null {
  const known = views.flatMap(({ status }) => (status?.leader.id ? [status] : []))
  known.sort((a, b) => b.term - a.term)
  return known[0]?.leader.id ?? null
}

function table(rows: readonly (readonly string[])[]): string {
  const columns = rows[0]?.length ?? 0
  const widths = Array.from({ length: columns }, (_, at) =>
    Math.max(...rows.map(row => row[at]?.length ?? 0)),
  )
  const line = (row: readonly string[]) =>
    `  ${row.map((cell, at) => cell.padEnd(widths[at] ?? 0)).join('  ')}`.trimEnd()
  return rows.map(line).join('\n')
}
