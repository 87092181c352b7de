import { SystemClock } from '../../../src/lib/os/clock.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import type { Disk } from '../../../src/store/log/disk.ts'
import { SegmentLogStore } from '../../../src/store/log/segment-log-store.ts'
import { RaftNode } from '../../../src/store/node/node.ts'
import type { NodeOptions } from '../../../src/store/node/node-options.ts'
import { MemoryNetwork } from '../peers/memory-transport.ts'
import { uncompacted } from './uncompacted.ts'

interface Parts<Query, Answer>
  extends Pick<NodeOptions<Query, Answer>, 'machine' | 'onFatal' | 'skippedEntries'> {
  /** directory of the log */
  readonly directory: string
  readonly disk?: Disk
  readonly clock?: SystemClock
}

const id = asNodeId('n1')
const addresses = { id, address: 'n1:8185', raftBind: 'n1:8186', gateway: null }
const identity = { clusterId: 'test', nodeId: id, incarnation: 'n1-1' }
export const SINGLE_NODE = { ...addresses, ...identity }

/** Starts the only node of a cluster. */
export async function startSingleNode<Query, Answer>({
  directory,
  disk,
  ...parts
}: Parts<Query, Answer>): Promise<RaftNode<Query, Answer>> {
  const node = new RaftNode<Query, Answer>({
    identity,
    addresses,
    initialMembers: [addresses],
    log: new SegmentLogStore({ directory, ...(disk && { disk }) }),
    snapshots: uncompacted(),
    transport: new MemoryNetwork().transport({ ...addresses, incarnation: 'n1-1' }),
    clock: new SystemClock(),
    logger: { info: () => {}, warn: () => {}, error: () => {} },
    seed: 1,
    electionTimeoutMs: 200,
    heartbeatIntervalMs: 25,
    commitTimeoutMs: 5_000,
    checkIntervalMs: 0,
    ...parts,
  })
  await node.start()
  return node
}
