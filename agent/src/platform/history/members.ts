/**
 * Notes who has proposed a change of the cluster's members, so that the history can name the
 * author. Such a change is a Raft configuration entry and cannot carry a history record. So the
 * proposer first stores the change's origin (its author and message) here. The current leader later
 * compares the members with `KNOWN_MEMBERS`, and records each difference with its origin
 * (cluster/members/member-history.ts). So a change is also recorded if the leader that proposed it
 * has removed itself or has failed.
 */

import type { MemberStatus, MembershipChange, NodeStatus } from '../../store/api/node-api.ts'
import type { Origin } from '../../types/changes.ts'
import { commit, type RecordNode, Records } from '../records.ts'

/** The members by ID. `raftBind` is the address of a member's Raft port. */
export type KnownMembers = Readonly<
  Record<string, { readonly role: string; readonly raftBind: string }>
>

/**
 * The members as last recorded in the history. The record is missing before the first membership
 * change.
 */
export const KNOWN_MEMBERS = new Records<KnownMembers>('history-members')
/** The origins of proposed membership changes, by `VERB/ID`, such as `removed/gw2`. */
export const MEMBER_ORIGINS = new Records<Origin>('history-member-origins/')

/**
 * A stored origin expires after this time, so that it does not stay in the store if the membership
 * change is refused.
 */
const ORIGIN_TTL_MS = 60_000

/**
 * Stores the origin of a membership change. Call it directly before `changeMembership`. The
 * function does not wait until the origin is committed: the cluster may have no majority, and the
 * membership change may be needed to restore it.
 */
export function noteMemberChange(
  node: Pick<RecordNode, 'propose'> & { status(): NodeStatus },
  change: MembershipChange,
  origin: Origin,
): void {
  const { role, members } = node.status()
  const ids = originIdsOf(change, members)
  if (role !== 'leader' || ids.length === 0) return

  // `ifIndex: 0` stores the current members only if they have never been recorded.
  const initialMembers = KNOWN_MEMBERS.set('', knownMembersOf(members), { ifIndex: 0 })
  const origins = ids.map(id => MEMBER_ORIGINS.set(id, origin, { ttlMs: ORIGIN_TTL_MS }))
  // If these writes fail, the change is recorded without its author.
  for (const operations of [[initialMembers], origins]) commit(node, operations).catch(() => false)
}

/** Returns the members as the history records them. Raft's role `edge` is a replica. */
export function knownMembersOf(members: readonly MemberStatus[]): KnownMembers {
  return Object.fromEntries(
    members.map(({ id, role, raftBind }) => [
      id,
      { role: role === 'edge' ? 'replica' : role, raftBind },
    ]),
  )
}

/** Returns the ids in `MEMBER_ORIGINS` (`VERB/ID`) of the differences that a change may cause. */
function originIdsOf(change: MembershipChange, members: readonly MemberStatus[]): string[] {
  if (change.kind === 'reconfigure') {
    // A voter that is missing from the new list of voters may be demoted or removed.
    const affected = members.filter(
      ({ id, role }) => (role === 'voter') !== change.voters.includes(id),
    )
    return affected.flatMap(({ id, role }) => [
      `changed/${id}`,
      ...(role === 'voter' ? [`removed/${id}`] : []),
    ])
  }

  if (change.kind !== 'add' && change.kind !== 'remove' && change.kind !== 'promote') return []
  const member = members.find(({ id }) => id === change.id)
  if (member === undefined) return change.kind === 'add' ? [`added/${change.id}`] : []
  if (change.kind === 'remove') return [`removed/${change.id}`]
  const isSame = change.kind === 'add' && change.raftBind === member.raftBind
  return isSame ? [] : [`changed/${change.id}`]
}
