/** Process faults: agents and gateways that are killed, paused, restarted or reloaded. */

import { agentPid } from '../../../lib/agent-server.ts'
import { gatewayPid } from '../../../lib/gateway-server.ts'
import { type NodePlace, seenBy } from '../../../lib/layout.ts'
import { killGateway, reloadGateway, startNginx } from '../../../lib/operations.ts'
import { operate } from '../../../lib/operator.ts'
import { childrenOf, signalGroup } from '../../../lib/processes.ts'
import type { Fault, FaultTargets, StartFault } from '../fault-targets.ts'

const READY_MS = 10_000
const TRANSFER_MS = 5_000

const NOTHING_LEFT = async () => undefined

export const killAgent: StartFault = async targets => {
  const node = await targets.victim()
  if (node === null) return null
  const release = targets.take(node)
  await targets.agents.kill(node)
  return started(targets, [node], `kill -9 of ${node.id}`, [release])
}

/** All hosts, or all members, or all edges. */
export const killAll: StartFault = async targets => {
  const { free, freeHosts, chance } = targets
  const edges = freeHosts.filter(({ edge }) => edge)
  const nodes = edges.length === 0 ? free : chance.oneOf([freeHosts, free, edges])
  if (nodes.length === 0) return null
  const releases = nodes.map(node => targets.take(node))
  await Promise.all(nodes.map(node => targets.agents.kill(node)))
  return started(targets, nodes, `kill -9 of ${namesOf(nodes)}`, releases)
}

export const pauseAgent: StartFault = async targets => {
  const node = await targets.victim()
  const pid = node === null ? null : agentPid(node)
  if (node === null || pid === null) return null
  const release = targets.take(node)
  signalGroup(pid, 'SIGSTOP')
  return {
    what: `SIGSTOP of ${node.id}`,
    heal: async () => {
      signalGroup(pid, 'SIGCONT')
      release()
    },
  }
}

export const transfer: StartFault = async targets => {
  const nodes = targets.free
  if (nodes.length < 2) return null
  const target = targets.chance.oneOf(nodes)
  const body = JSON.stringify({ id: target.id })
  const request = { method: 'POST', body, timeoutMs: TRANSFER_MS }
  const asked = operate(targets.chance.oneOf(nodes), '/v1/cluster/leader', request)
  const answer = await asked.catch(() => null)
  if (answer?.status === 401) throw new Error(`a request for operators was refused: ${answer.body}`)
  return {
    what: `leadership transfer to ${target.id}: ${answer?.status ?? 'no response'}`,
    heal: NOTHING_LEFT,
  }
}

/** Restarts one agent after the other, as an upgrade does. Each must be ready before the next. */
export const rollingRestart: StartFault = async targets => {
  const nodes = targets.freeHosts
  if (nodes.length === 0) return null
  const releases = nodes.map(node => targets.take(node))
  const done = (async () => {
    for (const [at, node] of nodes.entries()) {
      await targets.agents.stop(node)
      await targets.agents.start(node)
      await targets.agents.becomesReady(node, READY_MS)
      releases[at]?.()
    }
  })()
  // The error is reported by `heal`.
  done.catch(() => undefined)
  return { what: `restart of ${namesOf(nodes)}, one after the other`, heal: () => done }
}

export const reloadNginx: StartFault = async targets => {
  const nodes = targets.agents.hosts.filter(node => gatewayPid(node) !== null)
  if (nodes.length === 0) return null
  const node = targets.chance.oneOf(nodes)
  try {
    await reloadGateway(seenBy(targets.agents.cluster.place, node), node)
  } catch (error) {
    // The node was just removed, which stops its nginx.
    if (gatewayPid(node) === null) return null
    throw error
  }
  return { what: `reload of the nginx of ${node.id}`, heal: NOTHING_LEFT }
}

export const killNginx: StartFault = async targets => {
  const nodes = targets.freeHosts.filter(node => gatewayPid(node) !== null)
  if (nodes.length === 0) return null
  const node = targets.chance.oneOf(nodes)
  const master = gatewayPid(node)
  const [worker] = master === null ? [] : childrenOf(master)
  if (worker !== undefined && targets.chance.happens(0.5)) {
    process.kill(worker, 'SIGKILL')
    return { what: `kill -9 of a worker of the nginx of ${node.id}`, heal: NOTHING_LEFT }
  }
  const release = targets.take(node)
  await killGateway(node)
  return {
    what: `kill -9 of the nginx of ${node.id}`,
    heal: async () => {
      await startNginx(seenBy(targets.agents.cluster.place, node), node)
      release()
    },
  }
}

function started(
  targets: FaultTargets,
  nodes: readonly NodePlace[],
  what: string,
  releases: readonly (() => void)[],
): Fault {
  return {
    what,
    heal: async () => {
      for (const node of nodes) await targets.agents.start(node)
      for (const release of releases) release()
    },
  }
}

function namesOf(nodes: readonly NodePlace[]): string {
  return nodes.map(({ id }) => id).join(' ')
}
