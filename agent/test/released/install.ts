/** Upgrades one node of a test cluster. */
import { useBuild } from '../../../scripts/lib/builds.ts'
import {
  compilerServer,
  loadCompiled,
  startCompiler,
} from '../../../scripts/lib/compiler-server.ts'
import { type NodePlace, seenBy } from '../../../scripts/lib/layout.ts'
import { GRACE_MS, reloadGateway, start, stop } from '../../../scripts/lib/operations.ts'
import { endServer } from '../../../scripts/lib/processes.ts'
import { relayServer } from '../../../scripts/lib/relay-server.ts'
import type { TestCluster } from '../cluster/harness.ts'

/**
 * In the order of host/set-up.ts: relay, nginx, agent, compiler.
 * @returns for how long the agent was down, ms
 */
export async function install(
  { place }: TestCluster,
  node: NodePlace,
  build: string,
): Promise<number> {
  const own = seenBy(place, node)
  useBuild(node, build)
  await endServer(relayServer(node), GRACE_MS)
  await reloadGateway(own, node)
  const stoppedAt = performance.now()
  await stop(node)
  await start(own, node)
  const downMs = performance.now() - stoppedAt
  await endServer(compilerServer(node), GRACE_MS)
  await startCompiler(own, node)
  await loadCompiled(node)
  return downMs
}
