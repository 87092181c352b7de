/**
 * Decides whether a node may add itself to the cluster (`POST /join`, in member-routes.ts). A node
 * with `join` in its configuration sends that request, with its certificate as the only proof.
 * These nodes may join:
 *
 * - A node that has removed itself to repair its log, for one hour.
 * - While the legacy permission `rejoin` is open: a node that was not connected when it was removed
 *   (for example, because it had lost its disk), and a node whose certificate the cluster has never
 *   seen.
 * - While `voters-return` is open too: a voter that was connected when it was removed.
 *
 * A legacy permission allows something that older releases allowed, and is "open" (enabled) until
 * an operator closes it. If a removed node may come back, the ledger (the cluster's records about
 * hosts) has a `Return` record for that node. A node that was a read replica, or whose certificate
 * says so, cannot join as a voter. All other nodes must be added by an operator or with a join
 * token.
 */
import type { NodeStatus } from '../../../framework/store-api/node-api.ts'
import { type HostRole, hostRoleOf } from '../../peers/credentials.ts'
import {
  keysOf,
  type Lines,
  type Proof,
  type Return,
  returnsEdit,
  returnsIn,
} from '../../peers/member-keys.ts'
import { doubtAboutNewcomer } from '../../peers/trust.ts'
import type { LedgerEdit } from '../../raft/ledger.ts'
import type { NodeId } from '../../raft/types.ts'

/** How long a node may return after it has left for a repair. */
const REPAIR_MS = 3_600_000

export interface SelfJoinState {
  /** The entries of the ledger, the cluster's records about hosts. */
  readonly lines: Lines
  /** Whether the legacy permission `rejoin` is open. */
  readonly isOpen: boolean
  /** Whether the legacy permission `voters-return` is open. */
  readonly votersReturn?: boolean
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
  // Look for a valid right to return. After a repair, the right lasts until its deadline (`until`).
  // Without a deadline, it lasts while the legacy permissions are open.
  const returnRight = returnsIn(state.lines).find(
    ({ node, keys, until, wasRunning }) =>
      node === proof.node &&
      keys.includes(proof.key) &&
      (until === null ? state.isOpen && (!wasRunning || state.votersReturn) : state.nowMs < until),
  )

  // Without a right to return, the node counts as a newcomer, which the cluster may have a reason
  // to distrust, such as a revoked key.
  const objection = returnRight === undefined ? doubtAboutNewcomer(proof, state.lines) : null
  if (objection !== null) return objection
  if (wantedRole === 'voter' && (returnRight ?? proof).role === 'replica') {
    return `${proof.node} is a read replica, and cannot make itself a voter`
  }
  return returnRight !== undefined || state.isOpen
    ? null
    : 'this cluster does not let nodes join by themselves'
}

/**
 * Returns the ledger edits to commit with a member's removal, which record whether it may return.
 * @param isRepair whether the member has requested its own removal, in order to repair its log
 */
export function returnRightEdits(
  { id: ownId, members, links }: Pick<NodeStatus, 'id' | 'members' | 'links'>,
  node: NodeId,
  isRepair: boolean,
  { lines: ledger, isOpen, votersReturn, nowMs }: SelfJoinState,
): LedgerEdit[] {
  const returns = returnsIn(ledger)
  const member = members.find(({ id }) => id === node)
  if (member === undefined) {
    // The node is not a member, but it may have removed itself for a repair and still have the
    // right to return. If an operator removes it now, that right is deleted.
    const kept = returns.filter(other => isRepair || other.node !== node || other.until === null)
    return kept.length === returns.length ? [] : [returnsEdit(ledger, kept)]
  }

  const keys = keysOf(ledger, node)
  const isRunning = node === ownId || links.some(link => link.peer === node && link.connected)
  const role = hostRoleOf(member)
  const mayReturn = isOpen && (!isRunning || (votersReturn && role === 'voter'))
  if (keys.length === 0 || !(isRepair || mayReturn)) return []

  const returnRight: Return = {
    node,
    role,
    keys,
    until: isRepair ? nowMs + REPAIR_MS : null,
    ...(isRunning && { wasRunning: true }),
  }
  return [returnsEdit(ledger, [...returns.filter(other => other.node !== node), returnRight])]
}
