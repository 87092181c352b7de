/** Upgrades one node of a test cluster. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { useBuild } from '../../../scripts/lib/builds.ts'
import {
  compilerServer,
  loadCompiled,
  startCompiler,
  wantsCompiler,
} from '../../../scripts/lib/compiler-server.ts'
import { type NodePlace, seenBy } from '../../../scripts/lib/layout.ts'
import { nginxProgram } from '../../../scripts/lib/matrix.ts'
import { GRACE_MS, reloadGateway, start, stop } from '../../../scripts/lib/operations.ts'
import { endServer } from '../../../scripts/lib/processes.ts'
import { relayServer } from '../../../scripts/lib/relay-server.ts'
import { NginxControl } from '../../src/nginx/nginx-control.ts'
import { FEATURE_LEVEL } from '../../src/raft/configuration.ts'
import type { TestCluster } from '../whole-cluster/harness.ts'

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
  // As in host/gateway.ts: a reload by the running compiler would read files of both builds.
  await controlOf(node).exclusively(() => reloadGateway(own, node))
  const stoppedAt = performance.now()
  await stop(node)
  await start(own, node)
  const downMs = performance.now() - stoppedAt
  if (!wantsCompiler(own, node)) return downMs
  await endServer(compilerServer(node), GRACE_MS)
  await startCompiler(own, node)
  await loadCompiled(node)
  return downMs
}

export function hasRaisedLevel(node: NodePlace): boolean {
  return hasRaisedTo(node, FEATURE_LEVEL)
}

export function hasRaisedTo({ agentLog }: NodePlace, level: number): boolean {
  const line = `"featureLevel":${level},"msg":"raising the feature level"`
  return readFileSync(agentLog, 'utf8').includes(line)
}

/** With the compiler's pid file, beside which the lock is. */
function controlOf({ prefix }: NodePlace): NginxControl {
  const mainFile = join(prefix, 'nginx.conf')
  const pidFile = join(prefix, 'run/nginx.pid')
  return new NginxControl({ binary: nginxProgram(), mainFile, prefix, pidFile })
}
