import type { NodePlace } from '../../../scripts/lib/layout.ts'
import { start, stop } from '../../../scripts/lib/operations.ts'
import { startRelay } from '../../../scripts/lib/relay-server.ts'
import { until } from '../../../scripts/lib/until.ts'
import { VisitorSocket } from '../../src/lib/os/visitor-socket.ts'
import type { TestCluster } from './harness.ts'

/**
 * Stops the agent of a member during `use`, so that all requests to its nginx go through its relay. Starts a relay if the
 * member has none. Commands need a majority of the voters without it.
 */
export async function throughRelay<Result>(
  cluster: TestCluster,
  node: NodePlace,
  use: () => Promise<Result>,
): Promise<Result> {
  const { place } = cluster
  await startRelay({ ...place, shape: { ...place.shape, relay: true } }, node)
  await stop(node)
  try {
    return await use()
  } finally {
    await start(place, node)
    await untilAgentHasVisitors(node)
  }
}

export async function untilAgentHasVisitors(node: NodePlace): Promise<void> {
  const socket = new VisitorSocket(node.socket)
  await until(`the agent of ${node.id} has its visitors`, () => socket.linkedAt === null, 60_000)
}
