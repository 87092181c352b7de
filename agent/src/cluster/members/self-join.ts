/**
 * Decides whether a node may add itself to the cluster (`POST /join`, in member-routes.ts). A node
 * with `join` in its configuration sends that request, with its certificate as the only proof.
 *
 * Only a node that has removed itself to repair its log may do so, for one hour, and a replica not
 * as a voter. The ledger (the cluster's records about hosts) has a `Return` record for such a node.
 * All other nodes must be added by an operator or with a join token.
 */

import type { LedgerEdit } from '../../raft/ledger.ts'
import type { NodeId } from '../../raft/types.ts'
import type { NodeStatus } from '../../store/api/node-api.ts'
import { type HostRole, hostRoleOf } from '../../store/peers/credentials.ts'
import {
  keysOf,
  type Lines,
  type Proof,
  type Return,
  returnsEdit,
  returnsIn,
} from '../../store/peers/member-keys.ts'
import { doubtAboutNewcomer } from '../../store/peers/trust.ts'

/** How long a node may return after it has left for a repair. */
const REPAIR_MS = 3_600_000

export interface SelfJoinState {
  /** The entries of the ledger, the cluster's records about hosts. */
  readonly lines: Lines
  /** The current time in Unix ms. */
  readonly nowMs: number
}

/**
 * Returns why the holder of a certificate, who is not a member, may not add itself in this role, or
 * null if it may. `proof` is what the certificate says: the node's name, its role and its key.
 */
export function selfJoinProblem(
  proof: Proof,
  wantedRole: HostRole,
  state: SelfJoinState,
): string | null {
  const returnRight = returnsIn(state.lines).find(
    ({ node, keys, until }) =>
      node === proof.node && keys.includes(proof.key) && state.nowMs < (until ?? 0),
  )
  if (returnRight === undefined)
    return doubtAboutNewcomer(proof, state.lines) ?? 'a node cannot join by itself'
  return wantedRole === 'voter' && returnRight.role === 'replica'
    ? `${proof.node} is a replica, and cannot make itself a voter`
    : null
}

/**
 * Returns the ledger edits to commit with a member's removal, which record whether it may return.
 * @param isRepair whether the member has requested its own removal, in order to repair its log
 */
export function returnRightEdits(
  { members }: Pick<NodeStatus, 'members'>,
  node: NodeId,
  isRepair: boolean,
  { lines: ledger, nowMs }: SelfJoinState,
): LedgerEdit[] {
  const returns = returnsIn(ledger)
  const member = members.find(({ id }) => id === node)
  if (member === undefined) {
    // The node is not a member, but it may have removed itself for a repair and still have the
    // right to return. If an operator removes it now, that right is deleted.
    const kept = returns.filter(other => isRepair || other.node !== node)
    return kept.length === returns.length ? [] : [returnsEdit(ledger, kept)]
  }

  const keys = keysOf(ledger, node)
  if (keys.length === 0 || !isRepair) return []

  const returnRight: Return = { node, role: hostRoleOf(member), keys, until: nowMs + REPAIR_MS }
  return [returnsEdit(ledger, [...returns.filter(other => other.node !== node), returnRight])]
}
