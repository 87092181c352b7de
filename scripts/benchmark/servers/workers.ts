import { gatewayPid } from '../../lib/gateway-server.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { childrenOf, commandLine } from '../../lib/processes.ts'

/** The workers of a node's nginx, also old ones. @throws Error if it does not run */
export function workersOf(node: NodePlace): number[] {
  const master = gatewayPid(node)
  if (master === null) throw new Error(`the nginx of ${node.id} does not run`)
  // A cache manager that has just been forked still has its master's title.
  return childrenOf(master).filter(pid => commandLine(pid).includes('worker process'))
}
