/**
 * The spare snapshot (rule F8). The leader stores one when a state machine falls idle, and before it stops. It becomes the snapshot only
 * if no node can repeat the batches: a `snapshot` may forget a part of the state, which a replay brings back.
 */
import type { Agent } from '../../../server/feature.ts'
import { Claim, type Current, type MachineRecords } from '../records.ts'

/** Whether the last commands are only in batches. */
export function lacksSpare({ head, snapshot }: Current): boolean {
  return head.commands > (snapshot.spare ?? snapshot).commands
}

/** Works on the leader only. @throws WriteFailed | Overtaken */
export async function promoteSpare(
  node: Agent['node'],
  { records, current }: { readonly records: MachineRecords; current(): Current | null },
): Promise<void> {
  const claim = await Claim.take(node, records)
  const spare = current()?.snapshot.spare
  if (spare !== undefined) await claim.commit([records.snapshot.set('', spare)])
}
