/** Adds nodes to a running local cluster and removes them. */

import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../agent/src/lib/pure/error-message.ts'
import { clusterCommand } from './advice.ts'
import {
  agentPid,
  agentServer,
  agentStatus,
  hasData,
  startAgent,
  writeAgentConfig,
} from './agent-server.ts'
import { compilerServer, startCompiler } from './compiler-server.ts'
import { gatewayPid, gatewayServer, renderGateway, startGateway } from './gateway-server.ts'
import {
  hostsOf,
  type NodePlace,
  nodeOf,
  nodePlace,
  type Place,
  placeOf,
  type Shape,
  savePlace,
} from './layout.ts'
import { tailOf } from './log-tail.ts'
import { checkPorts, GRACE_MS, reloadGateway } from './operations.ts'
import { operate } from './operator.ts'
import { Patience } from './patience.ts'
import { endServer } from './processes.ts'
import { type Awaited, awaitReady } from './ready.ts'
import { relayServer, startRelay } from './relay-server.ts'

const POLL_MS = 50
const DEADLINE_MS = 30_000
const NUMBER_MAX = 99

export interface AddOptions {
  /** the node receives the log and serves reads, but never votes */
  readonly edge?: boolean
  /** settings of the agent that are added or override the defaults */
  readonly settings?: Readonly<Record<string, unknown>>
}

/**
 * Starts a node, lets it join, and waits until it votes or, as a replica, receives the log. The
 * other gateways are rendered again, so that they know the new node.
 * @returns the cluster with the new node
 * @throws Error with the reason; the processes that were started are stopped then
 */
export async function add(place: Place, id: string, options: AddOptions = {}): Promise<Place> {
  const { edge = false, settings = {} } = options
  const number = numberOf(id)
  const { directory, shape } = place
  if (place.edges.some(node => node.id === id)) throw new Error(`${id} is an edge of the cluster`)
  if (place.nodes.some(node => node.id === id)) {
    const command = clusterCommand(directory, `remove ${id}`)
    throw new Error(
      `${id} is already a member; if its data was wiped, remove it first with "${command}"`,
    )
  }
  const joined = [...shape.joined, { number, edge }]
  const next = placeOf(directory, { ...shape, joined })
  const node = nodeOf(next, id)
  if (hasData(node)) {
    const command = clusterCommand(directory, `wipe ${id}`)
    throw new Error(`${id} still has data from an earlier membership: delete it with "${command}"`)
  }
  await checkPorts([node], shape.nginx ? [node] : [])
  writeAgentConfig(next, node, settings)
  const begun: Awaited[] = []
  try {
    // With certificates, a node cannot add itself.
    if (shape.peers === 'tls') await askToAdd(place, node, edge)
    begun.push({ node, part: 'agent', started: await startAgent(node) })
    if (shape.nginx) {
      await renderGateway(next, node)
      begun.push({ node, part: 'nginx', started: await startGateway(node) })
    }
    await awaitReady(next, { begun, only: node, signal: null })
    await Promise.all([startRelay(next, node), startCompiler(next, node)])
    await hasRole(next, node, edge ? 'edge' : 'voter')
  } catch (error) {
    await endNode(node)
    await askOnceToRemove(place, node)
    throw error
  }
  savePlace(next)
  await reloadOthers(next, node)
  return next
}

/**
 * Removes a node from the cluster and stops its processes. Its data stays.
 * @returns the cluster without the node
 */
export async function remove(place: Place, id: string): Promise<Place> {
  const node = nodeOf(place, id)
  const number = numberOf(id)
  const { directory, shape } = place
  await askToRemove(place, node)
  const next = placeOf(directory, {
    ...shape,
    joined: shape.joined.filter(each => each.number !== number),
    left: node.entry === 'founder' ? [...shape.left, number] : shape.left,
  })
  await endNode(node)
  savePlace(next)
  await reloadOthers(next, node)
  return next
}

/** The layout of any node of this cluster, also of a removed one. */
export function anyNodeOf(place: Place, id: string): NodePlace {
  const present = hostsOf(place).find(node => node.id === id)
  return present ?? nodePlace(place.directory, place.shape, numberOf(id))
}

export function numberOf(id: string): Shape['nodes'] {
  const number = Number(/^node(0|[1-9][0-9]?)$/.exec(id)?.[1] ?? Number.NaN)
  if (number <= NUMBER_MAX) return number
  throw new Error(`${id} is not a valid node name: use node0 to node${NUMBER_MAX}`)
}

export async function endNode(node: NodePlace): Promise<void> {
  await endServer(compilerServer(node), GRACE_MS)
  // nginx stops before the agent, so that no client reaches a gateway without its agent.
  await endServer(gatewayServer(node), GRACE_MS)
  await endServer(relayServer(node), GRACE_MS)
  await endServer(agentServer(node), GRACE_MS)
}

async function hasRole(place: Place, node: NodePlace, wanted: string): Promise<void> {
  const patience = new Patience(place.nodes)
  for (;;) {
    const status = await agentStatus(node)
    const role = status?.members.find(member => member.id === node.id)?.role
    if (role === wanted) return
    const what = `${node.id} to become ${wanted}: it is ${role ?? 'not a member'}`
    if (!(await patience.lasts(node, what))) {
      throw new Error(`${patience.problem(what)}\n${tailOf(node.agentLog)}`)
    }
    await sleep(POLL_MS)
  }
}

/**
 * Asks the other agents until one has removed the node. If the node is the leader, it first
 * transfers its leadership, and the request must be repeated.
 */
async function askToRemove(place: Place, node: NodePlace): Promise<void> {
  const deadline = performance.now() + DEADLINE_MS
  let reason = 'no other agent is running'
  for (;;) {
    for (const other of place.nodes) {
      if (other === node || agentPid(other) === null) continue
      const answer = await requestRemoval(other, node)
      if (answer.status === 200) return
      if (answer.status === 409) throw new Error(`cannot remove ${node.id}: ${answer.reason}`)
      reason = answer.reason
    }
    if (performance.now() > deadline)
      throw new Error(`could not remove ${node.id} within ${DEADLINE_MS / 1000} s: ${reason}`)
    await sleep(POLL_MS)
  }
}

/** The removal of a node revokes its key, so it cannot join again by itself. */
export async function askToAdd({ nodes }: Place, node: NodePlace, edge: boolean): Promise<void> {
  const addr = `${node.host}:${node.raftPort}`
  const body = JSON.stringify({ id: node.id, addr, voter: !edge })
  const request = { method: 'POST', body, timeoutMs: DEADLINE_MS }
  for (const deadline = performance.now() + DEADLINE_MS; performance.now() < deadline;) {
    for (const other of nodes.filter(each => agentPid(each) !== null)) {
      const answer = await operate(other, '/v1/cluster/members', request).catch(() => null)
      if (answer?.status === 200) return
    }
    await sleep(POLL_MS)
  }
  throw new Error(`could not add ${node.id} within ${DEADLINE_MS / 1000} s`)
}

/** Removes a node that failed to join, so that it does not stay or become a member later. */
async function askOnceToRemove(place: Place, node: NodePlace): Promise<void> {
  for (const other of place.nodes) {
    if (agentPid(other) === null) continue
    if ((await requestRemoval(other, node)).status === 200) return
  }
}

async function requestRemoval(
  via: NodePlace,
  node: NodePlace,
): Promise<{ readonly status: number; readonly reason: string }> {
  try {
    const request = { method: 'DELETE', timeoutMs: DEADLINE_MS }
    const { status, body } = await operate(via, `/v1/cluster/members/${node.id}`, request)
    const { detail } = JSON.parse(body) as { readonly detail?: string }
    return { status, reason: `${via.id} answered ${status}: ${detail}` }
  } catch (error) {
    return { status: 0, reason: messageOf(error) }
  }
}

async function reloadOthers(place: Place, but: NodePlace): Promise<void> {
  const running = place.nodes.filter(node => node.id !== but.id && gatewayPid(node) !== null)
  await Promise.all(running.map(node => reloadGateway(place, node)))
}
