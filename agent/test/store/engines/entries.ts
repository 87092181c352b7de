import { asLogIndex, asNodeId, asTerm, type Identity } from '../../../src/raft/types.ts'
import type { CommittedEntry } from '../../../src/sdk/engine/state-machine.ts'

export const IDENTITY: Identity = {
  clusterId: 'cluster-1',
  nodeId: asNodeId('node0'),
  incarnation: 'first',
}

/** Empty cluster membership, for tests in which it does not matter. */
export const NONE = new Uint8Array(0)

export function entry(index: number, term: number, command: Uint8Array | null): CommittedEntry {
  const position = { index: asLogIndex(index), term: asTerm(term) }
  return { position, command, timeMs: 0, idempotency: null }
}
