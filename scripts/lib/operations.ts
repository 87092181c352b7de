/**
 * Operations on a local cluster. Each resolves when it has taken effect, or throws with the reason.
 */

import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { alreadyRunning, clusterCommand } from './advice.ts'
import {
  agentPid,
  agentServer,
  hasData,
  startAgent,
  wipeAgentData,
  writeAgentConfig,
} from './agent-server.ts'
import { compilerServer, lacksCompiler, loadCompiled, startCompiler } from './compiler-server.ts'
import { gatewayPid, gatewayServer, renderGateway, startGateway } from './gateway-server.ts'
import {
  hostsOf,
  type NodePlace,
  type Place,
  savedPlace,
  savePlace,
  seenBy,
  shapeFile,
  votersOf,
} from './layout.ts'
import { certificateDirectory } from './peers.ts'
import { type PortUser, portTakenBy } from './ports.ts'
import {
  commandLine,
  endServer,
  groupEnds,
  isPaused,
  killServer,
  processesUsing,
  signalGroup,
  signalIfAlive,
} from './processes.ts'
import { type Awaited, awaitReady, type Refused } from './ready.ts'
import { lacksRelay, relayServer, startRelay } from './relay-server.ts'

/** A clean shutdown takes less than 2 s. */
export const GRACE_MS = 4_000
/** Before that, an agent may wait this long for the visitors of its state machines. */
const DRAIN_MS = 8_000

/** The same settings for all nodes, or a function of the node. */
export type Settings =
  Readonly<Record<string, unknown>> | ((node: NodePlace) => Readonly<Record<string, unknown>>)

export interface UpOptions {
  /** settings of the agents that are added or override the defaults */
  readonly settings?: Settings
  /** options of node for the agents */
  readonly nodeArgs?: readonly string[]
  /** aborted when the user stops waiting */
  readonly signal?: AbortSignal
}

export interface Up {
  /** whether anything was started */
  readonly began: boolean
  /** nodes that run but may not take part */
  readonly refused: readonly Refused[]
}

/** Starts everything that does not run. If that fails, stops what it has started. */
export async function up(place: Place, options: UpOptions = {}): Promise<Up> {
  checkSameCluster(place)
  checkNotPaused(place)
  const hosts = hostsOf(place)
  const idle = hosts.filter(node => agentPid(node) === null)
  const closed = hosts.filter(node => seenBy(place, node).shape.nginx && gatewayPid(node) === null)
  await checkPorts(idle, closed)
  mkdirSync(place.directory, { recursive: true })
  savePlace(place)
  const { settings = {} } = options
  const extra = (node: NodePlace) => (typeof settings === 'function' ? settings(node) : settings)
  for (const node of idle) writeAgentConfig(seenBy(place, node), node, extra(node))
  await Promise.all(closed.map(node => renderGateway(seenBy(place, node), node)))
  const begun: Awaited[] = []
  const relays = place.nodes.filter(node => lacksRelay(place, node))
  const compilers = hosts.filter(node => lacksCompiler(seenBy(place, node), node))
  try {
    for (const node of idle)
      begun.push({ node, part: 'agent', started: await startAgent(node, {}, options.nodeArgs) })
    for (const node of closed)
      begun.push({ node, part: 'nginx', started: await startGateway(node) })
    const refused = await awaitReady(place, { begun, signal: options.signal ?? null })
    const serving = compilers.filter(node => !refused.some(each => each.node === node))
    await Promise.all([
      ...relays.map(node => startRelay(place, node)),
      ...serving.map(node => startCompiler(seenBy(place, node), node)),
    ])
    return { began: begun.length + relays.length + serving.length > 0, refused }
  } catch (error) {
    await Promise.all(compilers.map(node => endServer(compilerServer(node), GRACE_MS)))
    await Promise.all(begun.map(({ node, part }) => endServer(serverOf(node, part), GRACE_MS)))
    await Promise.all(relays.map(node => endServer(relayServer(node), GRACE_MS)))
    throw error
  }
}

/** Like `up`, but returns after the first reload, which closes idle connections and could fail a client's next request. */
export async function upWithRules(place: Place, options: UpOptions): Promise<Up> {
  const reloading = place.shape.compiler === 'auto' ? hostsOf(place) : []
  const fresh = reloading.filter(node => lacksCompiler(seenBy(place, node), node))
  const result = await up(place, options)
  const serving = fresh.filter(node => !result.refused.some(each => each.node === node))
  await Promise.all(serving.map(loadCompiled))
  return result
}

/**
 * Stops every process of the cluster, also paused ones.
 * @returns the number of stopped processes
 */
export async function down(directory: string): Promise<number> {
  const place = savedPlace(directory)
  const nodes = place === null ? [] : hostsOf(place)
  const compilers = await Promise.all(nodes.map(node => endServer(compilerServer(node), GRACE_MS)))
  // nginx stops before the agent, so that no client reaches a gateway without its agent.
  const gateways = await Promise.all(nodes.map(node => endServer(gatewayServer(node), GRACE_MS)))
  const relays = await Promise.all(nodes.map(node => endServer(relayServer(node), GRACE_MS)))
  const agents = await Promise.all(nodes.map(node => endServer(agentServer(node), GRACE_MS)))
  const strays = processesUsing(directory).filter(pid => isOurs(commandLine(pid)))
  for (const pid of strays) signalIfAlive(pid, 'SIGKILL')
  for (const pid of strays) await groupEnds(pid, GRACE_MS)
  const ends = [...compilers, ...gateways, ...relays, ...agents]
  return ends.filter(end => end !== 'none').length + strays.length
}

/**
 * Deletes all data of a stopped cluster, and its saved options. Other files in its directory stay,
 * because `--data` may name a directory that is used for more.
 */
export function deleteCluster(place: Place): void {
  const { directory } = place
  const own = readdirSync(directory).filter(name => /^node[0-9]+$/.test(name))
  const shared = [certificateDirectory(place), join(directory, 'peer-secret'), shapeFile(directory)]
  // beside the sockets, which may be outside the directory
  const notes = hostsOf(place).flatMap(({ socket }) => [`${socket}.hour`, `${socket}.noted`])
  for (const path of [...own.map(name => join(directory, name)), ...shared, ...notes]) {
    rmSync(path, { recursive: true, force: true })
  }
}

/**
 * Sends SIGKILL.
 * @returns false if the agent did not run
 */
export function kill(node: NodePlace): Promise<boolean> {
  return killServer(agentServer(node))
}

/** Sends SIGTERM, and SIGKILL if the agent does not exit in time. */
export function stop(node: NodePlace): Promise<'ended' | 'killed' | 'none'> {
  return endServer(agentServer(node), DRAIN_MS + GRACE_MS)
}

/**
 * Starts the agent of a node. Without a majority of running agents it cannot become ready, so only
 * its first response is awaited.
 */
export async function start(place: Place, node: NodePlace): Promise<'ready' | 'no quorum' | 'ran'> {
  if (agentPid(node) !== null) return 'ran'
  await checkPorts([node], [])
  const begun: Awaited = { node, part: 'agent', started: await startAgent(node) }
  const voters = votersOf(place)
  const running = voters.filter(other => {
    const pid = agentPid(other)
    return pid !== null && !isPaused(pid)
  })
  const quorum = running.length > voters.length / 2
  await awaitReady(place, { begun: [begun], only: node, merelyAlive: !quorum, signal: null })
  return quorum ? 'ready' : 'no quorum'
}

/** Sends SIGSTOP: the agent keeps its connections but does nothing. */
export function pause(node: NodePlace): void {
  signalGroup(pidOr(agentPid(node), `the agent of ${node.id}`), 'SIGSTOP')
}

export function resume(node: NodePlace): void {
  signalGroup(pidOr(agentPid(node), `the agent of ${node.id}`), 'SIGCONT')
}

/** Stops the agent and deletes its data. The other members will refuse it when it starts again. */
export async function wipe(node: NodePlace): Promise<void> {
  await stop(node)
  wipeAgentData(node)
}

/**
 * Sends SIGKILL to nginx and its workers.
 * @returns false if nginx did not run
 */
export function killGateway(node: NodePlace): Promise<boolean> {
  return killServer(gatewayServer(node))
}

/** @returns false if nginx was running already */
export async function startNginx(place: Place, node: NodePlace): Promise<boolean> {
  if (gatewayPid(node) !== null) return false
  await checkPorts([], [node])
  await Promise.all([renderGateway(place, node), startRelay(place, node)])
  const begun: Awaited = { node, part: 'nginx', started: await startGateway(node) }
  await awaitReady(place, { begun: [begun], only: node, merelyAlive: true, signal: null })
  return true
}

/** Renders and tests the configuration, then reloads nginx. Open requests are not interrupted. */
export async function reloadGateway(place: Place, node: NodePlace): Promise<void> {
  const pid = pidOr(gatewayPid(node), `the nginx of ${node.id}`)
  await Promise.all([renderGateway(place, node), startRelay(place, node)])
  process.kill(pid, 'SIGHUP')
  // nginx does not report the end of a reload. Another reload right away would pile up worker
  // processes.
  await sleep(200)
}

export function isRunning({ nodes }: Place): boolean {
  return nodes.some(node => agentPid(node) !== null || gatewayPid(node) !== null)
}

function serverOf(node: NodePlace, part: Awaited['part']) {
  return part === 'agent' ? agentServer(node) : gatewayServer(node)
}

/** Editors and "tail -f" may also have files below the directory open. They are left alone. */
function isOurs(commandLine: string): boolean {
  return (
    commandLine.startsWith('nginx: ') ||
    /agent\/dist\/(?:main\.js|relay\.js|cli\/raft-nginx\.js compiler) --config /.test(commandLine)
  )
}

function pidOr(pid: number | null, what: string): number {
  if (pid === null) throw new Error(`${what} is not running`)
  return pid
}

/** The number of original nodes and the kind of state machine cannot change. */
function checkSameCluster(place: Place): void {
  const saved = savedPlace(place.directory)
  if (saved === null) return
  const { shape, directory } = saved
  if (shape.nodes !== place.shape.nodes) {
    const [add, remove] = ['add NODE', 'remove NODE'].map(words => clusterCommand(directory, words))
    const advice = `use "${add}" and "${remove}" to change it, or another --data directory for a new cluster`
    throw new Error(
      `${directory} contains a cluster that was created with ${shape.nodes} nodes: ${advice}`,
    )
  }
  if (isOtherMachine(shape.machine, place.shape.machine) && saved.nodes.some(hasData)) {
    const command = clusterCommand(directory, 'reset')
    throw new Error(
      `${directory} contains a cluster with --machine ${shape.machine}: start over with "${command}", or use another --data directory`,
    )
  }
  const differs = JSON.stringify(shape) !== JSON.stringify(place.shape)
  if (differs && isRunning(saved)) {
    const command = clusterCommand(directory, 'down')
    throw new Error(
      `the cluster in ${directory} is running with other options: stop it first with "${command}"`,
    )
  }
}

/** The path of an engine may change, for example when its file was moved. */
function isOtherMachine(saved: string, wanted: string): boolean {
  return saved !== wanted && !(saved.includes('/') && wanted.includes('/'))
}

function checkNotPaused({ directory, nodes }: Place): void {
  for (const node of nodes) {
    const pid = agentPid(node)
    if (pid !== null && isPaused(pid)) {
      const command = clusterCommand(directory, `resume ${node.id}`)
      throw new Error(`the agent of ${node.id} is paused: run "${command}"`)
    }
  }
}

/** @throws Error that names the other cluster, or else the processes, that use ports of these nodes */
export async function checkPorts(
  idle: readonly NodePlace[],
  closed: readonly NodePlace[],
): Promise<void> {
  // A node in its own network namespace cannot have port conflicts.
  const here = (node: NodePlace) => node.namespace === null
  const wanted = [
    ...closed.filter(here).map(node => ({ port: node.gatewayPort, what: `nginx of ${node.id}` })),
    ...idle.filter(here).flatMap(node => [
      { port: node.httpPort, what: `agent of ${node.id}` },
      { port: node.raftPort, what: `agent of ${node.id}, Raft` },
    ]),
  ]
  const taken = await Promise.all(
    wanted.map(async ({ port, what }) => ({ port, what, by: await portTakenBy(port) })),
  )
  const own = [...idle, ...closed].map(node => dirname(node.directory))
  const others = new Set(taken.map(({ by }) => clusterOf(by)))
  for (const directory of others) {
    if (directory === null || own.includes(directory)) continue
    throw new Error(
      `${alreadyRunning(directory)}. To run both at once, create this one with another --base-port`,
    )
  }
  const faults = taken.flatMap(({ port, what, by }) =>
    by === null ? [] : `port ${port} (${what}) is in use by ${describe(by)}`,
  )
  if (faults.length > 0) throw new Error(faults.join('\n'))
}

/** The directory of the local cluster to which an agent or nginx belongs, or null. */
function clusterOf(user: PortUser | null): string | null {
  const line = user?.process?.commandLine ?? ''
  const directory = / (\/\S+)\/node[0-9]+\/(?:agent\.json|nginx)(?: |$)/.exec(line)?.[1]
  return directory !== undefined && savedPlace(directory) !== null ? directory : null
}

function describe({ process }: PortUser): string {
  if (process === null) return 'a process of another user'
  return `process ${process.pid}: ${process.commandLine.slice(0, 120)}`
}
