import { workersOf as workersOfMaster } from '../../../agent/src/nginx/nginx-processes.ts'
import { gatewayPid } from '../../lib/gateway-server.ts'
import type { NodePlace } from '../../lib/layout.ts'

/** The workers of a node's nginx, also old ones. @throws Error if it does not run */
export function workersOf(node: NodePlace): number[] {
  const master = gatewayPid(node)
  if (master === null) throw new Error(`the nginx of ${node.id} does not run`)
  return workersOfMaster(master).map(({ pid }) => pid)
}
