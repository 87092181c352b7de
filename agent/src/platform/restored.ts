/**
 * How a cluster knows that it was made from a backup. What was written below its first log index was written by the old
 * cluster, whose members are gone.
 */
import type { NodeStatus } from '../store/api/node-api.ts'

/** The line of the ledger with that index. Name and value are stored data. */
export const RESTORED = 'restored'

/** The first log index of this cluster; 0 if it was not restored from a backup. */
export function restoredIndex({ ledger }: Pick<NodeStatus, 'ledger'>): number {
  return Number(ledger?.get(RESTORED) ?? 0)
}
