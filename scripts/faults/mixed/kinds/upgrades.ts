/** Upgrades nodes from another build to this one: the agent and the configuration of its nginx. */

import { buildOf, useBuild } from '../../../lib/builds.ts'
import { gatewayPid } from '../../../lib/gateway-server.ts'
import { type NodePlace, ROOT } from '../../../lib/layout.ts'
import { reloadGateway } from '../../../lib/operations.ts'
import type { FaultTargets, StartFault } from '../fault-targets.ts'
import { agentUsage } from '../resources.ts'

const READY_MS = 10_000
/** Probability of upgrading only one node, so that two versions run together for a long time. */
const ONE = 0.7
/** Two faults may start at once. An upgrade waits for the one before it, so that only one node is down. */
const latestUpgrades = new WeakMap<FaultTargets, Promise<void>>()

/**
 * Follows agent/docs/topics/upgrade.md for each node: stop the old agent, start the new one, wait until
 * it is ready, render and reload nginx.
 */
export const upgrade: StartFault = async targets => {
  const old = targets.free.filter(node => buildOf(node) !== ROOT)
  const nodes = targets.chance.happens(ONE) ? old.slice(0, 1) : old
  if (nodes.length === 0) return null
  const releases = nodes.map(node => targets.take(node))
  const previous = latestUpgrades.get(targets)
  const done = (async () => {
    await previous
    for (const [at, node] of nodes.entries()) {
      await upgradeOne(targets, node)
      releases[at]?.()
    }
  })()
  // The error is reported by `heal`.
  const ended = done.catch(() => undefined)
  latestUpgrades.set(targets, ended)
  return { what: `upgrade of ${nodes.map(({ id }) => id).join(' ')}`, heal: () => done }
}

async function upgradeOne(targets: FaultTargets, node: NodePlace): Promise<void> {
  const { agents } = targets
  await agents.stop(node)
  useBuild(node, ROOT)
  await agents.start(node)
  await agents.becomesReady(node, READY_MS)
  // Builds differ in their number of processes.
  targets.firstUsages = new Map([...targets.firstUsages, ...agentUsage(node)])
  if (gatewayPid(node) !== null) await reloadGateway(agents.cluster.place, node)
}
