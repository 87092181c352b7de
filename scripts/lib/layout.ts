/** Layout of a local cluster: its directories, files and ports. */

import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, realpathSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { decodeText, replaceDurablySync } from '../../agent/src/lib/os/files.ts'
import { parsedOrNull } from '../../agent/src/lib/pure/parsed-or-null.ts'

export const ROOT = fileURLToPath(new URL('../..', import.meta.url)).replace(/\/$/, '')

/** A unix socket path may have 107 bytes. The rest is left for a suffix. */
const SOCKET_BYTES_MAX = 100

/**
 * Options with which a cluster was created. They are saved in its directory, so that later commands
 * need not repeat them.
 */
export interface Shape {
  /** number of nodes at its creation */
  readonly nodes: number
  /** nodes that were added later */
  readonly joined: readonly Joined[]
  /** numbers of original nodes that were removed later */
  readonly left: readonly number[]
  readonly edges: readonly (EdgeShape & { readonly number: number })[]
  readonly basePort: number
  /** each node takes 4 ports instead of a range of 100: for benchmarks with many nodes */
  readonly packedPorts?: true
  /** The paths of sockets have as few directories as on a host: for benchmarks, in which each request looks for a marker there. */
  readonly shortSockets?: true
  /** of each nginx; default: 1 */
  readonly workers?: number
  /** how long nginx waits for its agent and for a forwarded write; default: what users get */
  readonly waitMs?: number
  readonly writeMode: WriteMode
  readonly inMemory: boolean
  readonly nginx: boolean
  /** whether each nginx has a relay, which asks other agents while its own is down */
  readonly relay: boolean
  /** whether each nginx has a compiler, and the setting `rules.reload` for it */
  readonly compiler: 'auto' | 'manual' | 'none'
  /** name of a built-in engine, or absolute path of an engine's file */
  readonly machine: string
  /** a restored cluster gets a new name */
  readonly clusterName: string
  /**
   * first three numbers of the IP addresses if each node has a network namespace of its own
   * (`scripts/net/hosts.ts`); null: all nodes use loopback
   */
  readonly network: string | null
  /** how agents authenticate each other; `open`: not at all */
  readonly peers: 'open' | 'secret' | 'tls'
}

interface EdgeShape {
  readonly nginx: boolean
  /** whether it may feed other edges */
  readonly feeds: boolean
}

/** `edge`: a replica, which never votes. */
export interface Joined {
  readonly number: number
  readonly edge: boolean
}

/** `mixed`: every second gateway redirects */
type WriteMode = 'proxy' | 'redirect' | 'mixed'

export const DEFAULT_SHAPE: Shape = {
  nodes: 3,
  joined: [],
  left: [],
  edges: [],
  basePort: 8100,
  writeMode: 'proxy',
  inMemory: false,
  nginx: true,
  relay: true,
  compiler: 'auto',
  machine: 'sqlite-kv',
  clusterName: 'raft-nginx',
  network: null,
  peers: 'open',
}

/** Files, addresses and ports of one node. */
export interface NodePlace {
  readonly id: string
  /** part of the original cluster, or added later */
  readonly entry: 'founder' | 'voter' | 'edge'
  /** Only of an edge. Its `entry` means nothing. */
  readonly edge?: EdgeShape
  /** IP address */
  readonly host: string
  /** network namespace of its processes; null: that of this process */
  readonly namespace: string | null
  readonly writeMode: 'proxy' | 'redirect'
  readonly directory: string
  readonly configFile: string
  readonly dataDirectory: string
  readonly agentLog: string
  readonly agentPidFile: string
  /** nginx's prefix directory */
  readonly prefix: string
  readonly nginxLog: string
  readonly nginxPidFile: string
  readonly socket: string
  /**
   * socket through which the agent fills nginx's cache; its access is restricted, because whoever
   * can write here controls what nginx answers
   */
  readonly edgeSocket: string
  readonly gatewayPort: number
  readonly httpPort: number
  readonly raftPort: number
  /** where its nginx serves sites; null: the nodes' ports are packed, and leave no room */
  readonly sitePorts: { readonly http: number; readonly https: number } | null
}

/**
 * All nodes of a local cluster. `directory` is a real path, because running processes are
 * recognised by it.
 */
export interface Place {
  readonly directory: string
  readonly shape: Shape
  /** the members */
  readonly nodes: readonly NodePlace[]
  readonly edges: readonly NodePlace[]
}

export function defaultDirectory(): string {
  return join(ROOT, '.cluster')
}

/** Characters that need no escaping in nginx's configuration. */
const PLAIN = /^[A-Za-z0-9._/@+,=-]*$/

/**
 * Creates the directory if it is missing.
 * @returns its real path
 */
export function clusterDirectory(given: string): string {
  const directory = resolve(given)
  for (const [path, advice] of [
    [ROOT, 'move this checkout'],
    [directory, 'choose another one with --data'],
  ] as const) {
    if (PLAIN.test(path)) continue
    throw new Error(
      `${path}: the path may only contain A-Z a-z 0-9 . _ / @ + , = - because it appears in nginx's configuration: ${advice}`,
    )
  }
  mkdirSync(directory, { recursive: true })
  return realpathSync(directory)
}

/** @param directory a real path */
export function placeOf(directory: string, shape: Shape): Place {
  const founders = Array.from({ length: shape.nodes }, (_, at) => at)
    .filter(at => !shape.left.includes(at))
    .map(at => nodePlace(directory, shape, at))
  const joined = shape.joined.map(({ number, edge }) =>
    nodePlace(directory, shape, number, edge ? 'edge' : 'voter'),
  )
  const edges = shape.edges.map(({ number, ...edge }) => ({
    ...nodePlace(directory, shape, number, 'edge'),
    edge,
  }))
  return { directory, shape, nodes: [...founders, ...joined], edges }
}

/** Members and edges. */
export function hostsOf({ nodes, edges }: Place): readonly NodePlace[] {
  return [...nodes, ...edges]
}

/** The cluster with the options that hold for this node: an edge may lack nginx, and has no relay. */
export function seenBy(place: Place, { edge }: NodePlace): Place {
  return edge ? { ...place, shape: { ...place.shape, nginx: edge.nginx, relay: false } } : place
}

/** `host:port` on which the node feeds edges, if it does. */
export function feedAddress({ host, raftPort }: NodePlace): string {
  return `${host}:${raftPort + 1}`
}

export function edgeKeyFile({ directory }: NodePlace): string {
  return join(directory, 'edge.key')
}

/** Has the setting `tree.voters` of an edge. */
export function votersFile({ directory }: NodePlace): string {
  return join(directory, 'voters.json')
}

/** All nodes except replicas. */
export function votersOf({ nodes }: Place): readonly NodePlace[] {
  return nodes.filter(node => node.entry !== 'edge')
}

/** The cluster that was created in this directory, or null. */
export function savedPlace(directory: string): Place | null {
  const file = shapeFile(directory)
  if (!existsSync(file)) return null
  const bytes = readFileSync(file)
  const saved = parsedOrNull<Partial<Shape>>(() => JSON.parse(decodeText(bytes)))
  if (saved === null) {
    throw new Error(
      `${file} is damaged: delete it, and start the cluster with the same options as before. Its data stay`,
    )
  }
  const shape: Shape = { ...DEFAULT_SHAPE, ...saved }
  return placeOf(realpathSync(directory), shape)
}

export function savePlace({ directory, shape }: Place): void {
  replaceDurablySync(shapeFile(directory), `${JSON.stringify(shape, null, 2)}\n`, 0o644)
}

/** @throws Error that lists the existing nodes */
export function nodeOf(place: Place, id: string): NodePlace {
  const hosts = hostsOf(place)
  const node = hosts.find(node => node.id === id)
  if (node === undefined) {
    throw new Error(
      `there is no node ${id}; existing nodes: ${hosts.map(node => node.id).join(', ')}`,
    )
  }
  return node
}

/** URL for clients. */
export function gatewayUrl({ host, gatewayPort }: NodePlace): string {
  return `http://${host}:${gatewayPort}`
}

/** URL of the agent's own HTTP port, for operators. */
export function agentUrl({ host, httpPort }: NodePlace): string {
  return `http://${host}:${httpPort}`
}

/**
 * Addresses of all members that this node must know. Other nodes' replicas are left out: they
 * never lead, so nothing is forwarded to them.
 */
export function memberList({ nodes, shape }: Place, node: NodePlace) {
  const members = node.edge
    ? [node]
    : nodes.filter(member => member.entry !== 'edge' || member === node)
  return members.map(member => ({
    id: member.id,
    address: `${member.host}:${member.httpPort}`,
    ...(node.edge ? {} : { raft_bind: `${member.host}:${member.raftPort}` }),
    ...(shape.nginx ? { gateway: gatewayUrl(member) } : {}),
  }))
}

/** Configuration of one agent. */
export function agentSettings(place: Place, node: NodePlace): Record<string, unknown> {
  const others = place.nodes.filter(member => member !== node)
  const join = others.map(({ host, httpPort }) => `${host}:${httpPort}`)
  return {
    cluster_name: place.shape.clusterName,
    node_id: node.id,
    nodes: memberList(place, node),
    ...(node.entry === 'founder' || node.edge ? {} : { join, voter: node.entry === 'voter' }),
    raft_dir: node.dataDirectory,
    machine: place.shape.machine,
    in_memory: place.shape.inMemory,
    server: { socket: node.socket },
  }
}

/** Contains the options with which the cluster was created. */
export function shapeFile(directory: string): string {
  return join(directory, 'cluster.json')
}

export function nodePlace(
  cluster: string,
  {
    basePort,
    packedPorts,
    shortSockets,
    network,
    writeMode,
  }: Pick<Shape, 'basePort' | 'packedPorts' | 'shortSockets' | 'network' | 'writeMode'>,
  at: number,
  entry: NodePlace['entry'] = 'founder',
): NodePlace {
  const id = `node${at}`
  const directory = join(cluster, id)
  const port = basePort + (packedPorts ? 4 : 100) * at
  const httpPort = port + (packedPorts ? 1 : 85)
  return {
    id,
    entry,
    host: network === null ? '127.0.0.1' : `${network}.${at + 1}`,
    namespace: network === null ? null : id,
    writeMode: writeMode === 'mixed' ? (at % 2 === 0 ? 'proxy' : 'redirect') : writeMode,
    directory,
    configFile: join(directory, 'agent.json'),
    dataDirectory: network === null ? join(directory, 'data') : join(directory, 'disk/data'),
    agentLog: join(directory, 'agent.log'),
    agentPidFile: join(directory, 'agent.pid'),
    prefix: join(directory, 'nginx'),
    nginxLog: join(directory, 'nginx.log'),
    nginxPidFile: join(directory, 'nginx.pid'),
    socket: socketOf(cluster, `${id}/agent.sock`, `${id}.sock`, shortSockets),
    edgeSocket: socketOf(cluster, `${id}/nginx/run/edge.sock`, `${id}-edge.sock`, shortSockets),
    gatewayPort: port,
    httpPort,
    raftPort: httpPort + 1,
    sitePorts: packedPorts ? null : { http: port + 80, https: port + 43 },
  }
}

/**
 * Inside the cluster's directory, or in a shorter directory if that path is too long for a socket.
 */
function socketOf(cluster: string, name: string, shortName: string, isShort = false): string {
  const digest = createHash('sha256').update(cluster).digest('hex').slice(0, 12)
  const { XDG_RUNTIME_DIR: runtime } = process.env
  const short = join(`raft-nginx-${digest}`, shortName)
  const choices = [join(cluster, name), ...(runtime ? [join(runtime, short)] : [])]
  const fits = (path: string) => Buffer.byteLength(path) <= SOCKET_BYTES_MAX
  return (isShort ? undefined : choices.find(fits)) ?? join('/tmp', short)
}
