import { isIPv4, isIPv6 } from 'node:net'
import { parseHostPort } from '../../lib/os/sockets.ts'
import { type Fault, show } from './faults.ts'
import { isObject } from './overrides.ts'
import type { Settings } from './settings.ts'

/**
 * Checks settings that depend on each other.
 * @param settings only those that are valid by themselves
 * @param rawNodes `nodes` as given, so that an error in one entry does not hide duplicates among the others
 */
export function crossFaults(settings: Partial<Settings>, rawNodes: unknown): readonly Fault[] {
  return [
    ...duplicateFaults(rawNodes),
    ...idFaults(settings),
    ...unreachableAddressFaults(settings),
    ...joinFaults(settings),
    ...timeFaults(settings),
    ...limitFaults(settings),
    ...siteFaults(settings),
    ...peerFaults(settings),
    ...edgeFaults(settings),
  ]
}

/** Two nodes, or two services of one node, with the same name, port or URL. */
function duplicateFaults(rawNodes: unknown): readonly Fault[] {
  const rows = Array.isArray(rawNodes) ? rawNodes.map(row => (isObject(row) ? row : {})) : []
  const seen = new Map<string, string>()
  const faults: Fault[] = []
  for (const [at, row] of rows.entries()) {
    for (const key of ['id', 'address', 'raft_bind', 'gateway'] as const) {
      const value = row[key]
      if (typeof value !== 'string') continue
      const what = `${key === 'address' || key === 'raft_bind' ? 'port' : key} ${value}`
      const where = seen.get(what)
      if (where === undefined) seen.set(what, `nodes[${at}].${key}`)
      else {
        const problem = `is ${show(value)}, which is already used by ${where}`
        faults.push({ path: ['nodes', at, key], problem })
      }
    }
  }
  return faults
}

function idFaults(settings: Partial<Settings>): readonly Fault[] {
  const { node_id, nodes = [] } = settings
  const path = ['node_id']
  const ids = nodes.map(node => node.id)
  if (ids.length === 0 || !Object.hasOwn(settings, 'node_id')) return []
  if (node_id === undefined) {
    if (ids.length === 1) return []
    const problem = `is missing: set it to the node that this agent runs, one of ${ids.join(', ')}`
    return [{ path, problem }]
  }
  if (ids.includes(node_id)) return []
  return [{ path, problem: `must be one of ${ids.join(', ')}, but is ${show(node_id)}` }]
}

function joinFaults(settings: Partial<Settings>): readonly Fault[] {
  const { join, voter, node_id, nodes = [] } = settings
  if (join === undefined) {
    if (voter !== false) return []
    const problem =
      'can be false only together with `join`, because all `nodes` of a new cluster are voters'
    return [{ path: ['voter'], problem }]
  }
  const own = nodes.find(node => node.id === node_id) ?? nodes[0]
  const at = join.indexOf(own?.address ?? '')
  if (at === -1) return []
  const problem = `is ${show(join[at])}, the address of this node: name another member of the cluster`
  return [{ path: ['join', at], problem }]
}

/** `0.0.0.0` and `::` can be listened on, but no other host can connect to them. */
function unreachableAddressFaults({ nodes = [], join }: Partial<Settings>): readonly Fault[] {
  if (nodes.length < 2 && join === undefined) return []
  const faults: Fault[] = []
  for (const [at, node] of nodes.entries()) {
    for (const key of ['address', 'raft_bind'] as const) {
      const host = parseHostPort(node[key] ?? '')?.host ?? ''
      if (!['0.0.0.0', '::'].includes(host)) continue
      const listen = key === 'address' ? 'server.address' : 'transport.address'
      const problem = `must be an address that the other nodes can connect to, but is ${show(node[key])}; to listen on all interfaces set ${listen}`
      faults.push({ path: ['nodes', at, key], problem })
    }
  }
  return faults
}

function timeFaults(settings: Partial<Settings>): readonly Fault[] {
  const { election_timeout_ms: election, heartbeat_interval_ms: heartbeat } = settings
  if (election === undefined || heartbeat === undefined || heartbeat * 3 <= election) return []
  const problem = `must be at most a third of election_timeout_ms (${election}), but is ${heartbeat}`
  return [{ path: ['heartbeat_interval_ms'], problem }]
}

function limitFaults({ limits }: Partial<Settings>): readonly Fault[] {
  if (limits === undefined || limits.value_bytes_max <= limits.body_bytes_max) return []
  const problem = `must be at most limits.body_bytes_max (${limits.body_bytes_max}), but is ${limits.value_bytes_max}`
  return [{ path: ['limits', 'value_bytes_max'], problem }]
}

function siteFaults({ sites }: Partial<Settings>): readonly Fault[] {
  if (sites === undefined || sites.http !== sites.https) return []
  return [{ path: ['sites', 'https'], problem: `must differ from sites.http (${sites.http})` }]
}

/** Agents need exactly one way to authenticate each other, unless they listen on a loopback address only. */
function peerFaults(settings: Partial<Settings>): readonly Fault[] {
  const { peer_tls, peer_secret_file, peer_insecure = false, nodes = [], node_id } = settings
  const given = { peer_tls, peer_secret_file, peer_insecure: peer_insecure || undefined }
  const names = Object.entries(given).flatMap(([name, value]) => (value === undefined ? [] : name))
  const [first, second] = names
  if (first !== undefined && second !== undefined) {
    return [{ path: [second], problem: `cannot be combined with ${first}: remove one of the two` }]
  }
  const own = nodes.findIndex(node => node_id === undefined || node.id === node_id)
  const bind = nodes[own]?.raft_bind
  if (first !== undefined || bind === undefined || !Object.hasOwn(settings, 'transport')) return []
  const address = settings.transport?.address
  const listened = address ?? bind
  if (isLoopback(parseHostPort(listened)?.host ?? '')) return []
  const path = address === undefined ? ['nodes', own, 'raft_bind'] : ['transport', 'address']
  const problem = `is ${show(listened)}, which other hosts can reach, but no authentication between agents is configured. Set peer_tls (certificates, made by \`raft-nginx tls init\`) or peer_secret_file (a shared secret). On a network that only agents can reach, peer_insecure: true is enough`
  return [{ path, problem }]
}

/** An edge is no member, so it has none of the settings by which members find and trust each other. */
function edgeFaults(settings: Partial<Settings>): readonly Fault[] {
  const { tree, nodes = [] } = settings
  if (tree?.voters === undefined) {
    const problem = 'can be false only on an edge, and this node is a member'
    return tree?.writes === false ? [{ path: ['tree', 'writes'], problem }] : []
  }
  const problem =
    'is only for members, but tree.voters makes this node an edge: remove this setting'
  const faults: Fault[] = (['join', 'peer_tls', 'peer_secret_file', 'peer_insecure'] as const)
    .filter(key => settings[key])
    .map(key => ({ path: [key], problem }))
  if (nodes[0]?.raft_bind !== undefined) faults.push({ path: ['nodes', 0, 'raft_bind'], problem })
  if (nodes.length > 1) faults.push({ path: ['nodes'], problem: 'must list only this edge' })
  if (tree.listen !== undefined && tree.address === undefined) {
    faults.push({
      path: ['tree', 'listen'],
      problem: 'needs tree.address too: the address at which other edges reach this node',
    })
  }
  return faults
}

/** Whether only this host can connect to `host`. A host name other than localhost could resolve to anything. */
export function isLoopback(host: string): boolean {
  if (host === 'localhost') return true
  if (isIPv4(host)) return host.startsWith('127.')
  return isIPv6(host) && /^(?:0{0,4}:){2,7}0{0,3}1$/.test(host)
}
