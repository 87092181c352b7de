/**
 * Decides whether this voter may take over (`raft-nginx takeover`), that is, continue as the only
 * voter after the others are lost. It also decides which other members may stay. survivor.ts
 * collects the input and carries out the result.
 */

import { FLOOR_LEVEL } from '../../lib/pure/releases.ts'
import { type Configuration, isVoter, type Member, voterSetsOf } from '../../raft/configuration.ts'
import { asLogIndex, asTerm, type NodeId } from '../../raft/types.ts'
import type { Remains } from '../../store/node/takeover.ts'
import type { StandingReply } from './declarations.ts'

/** A takeover was refused, and nothing was changed. The message is for the operator. */
export class TakeoverRefused extends Error {
  override readonly name = 'TakeoverRefused'
}

export interface TakeoverInput {
  readonly self: NodeId
  /** What this node's log holds: its configurations, oldest first, and its entries. */
  readonly remains: Remains
  /**
   * The reply of each other member. Its `standing` says whether the member has a leader, and which
   * log entry it has applied last. Members that did not respond are missing.
   */
  readonly answers: ReadonlyMap<NodeId, StandingReply>
  /** True if another voter has taken over before, and the operator has given `--force`. */
  readonly isForced: boolean
}

export interface Removals {
  /** Whether this node is certain to have every acknowledged write. */
  readonly isComplete: boolean
  /** The other voters. They are all removed. */
  readonly voters: readonly Member[]
  /** The non-voting members that are removed, because they may have entries that this log lacks. */
  readonly dropped: readonly Member[]
  /** The non-voting members that stay. */
  readonly kept: readonly Member[]
}

/** Returns the other members, according to the newest configuration in the log. */
export function otherMembersInLog({ configurations }: Remains, self: NodeId): Member[] {
  return configurations.at(-1)?.members.filter(({ id }) => id !== self) ?? []
}

/**
 * Checks that a takeover is needed and safe, and returns the members to remove and to keep.
 * @throws TakeoverRefused
 */
export function planRemovals(input: TakeoverInput): Removals {
  const { self, remains: ownLog, answers, isForced } = input
  const { configurations } = ownLog
  const newest = configurations.at(-1)
  if (newest === undefined || !isVoter(newest, self)) {
    throw new TakeoverRefused(`${self} is not a voter, so it cannot take over. Run this on a voter`)
  }

  const others = otherMembersInLog(ownLog, self)
  const voters = others.filter(({ id }) => isVoter(newest, id))
  if (voters.length === 0) {
    throw new TakeoverRefused(
      `${self} is the only voter, so it needs no takeover: see raft-nginx status`,
    )
  }

  const running = voters.find(({ id }) => answers.has(id))
  if (running !== undefined) {
    throw new TakeoverRefused(
      `the voter ${running.id} is still running, so a takeover would make two clusters. "raft-nginx status" says why there is no leader. To take over anyway, first run on ${running.id}: sudo systemctl stop raft-nginx`,
    )
  }

  const follower = others.find(({ id }) => answers.get(id)?.standing?.hasLeader)
  if (follower !== undefined) {
    throw new TakeoverRefused(
      `${follower.id} follows a leader, so a majority exists and ${self} is only cut off from it. Check the network`,
    )
  }

  // A member is ahead if it has applied an entry that this node's log lacks.
  const isAhead = ({ id }: Member): boolean => {
    const applied = answers.get(id)?.standing?.applied
    if (applied === undefined) return false
    return !ownLog.includes({ index: asLogIndex(applied.index), term: asTerm(applied.term) })
  }

  // Normally a voter that is part of every quorum has all committed entries. But its disk may have
  // been restored from an earlier copy. So the log counts as complete only if no other member is
  // ahead of it.
  const isComplete =
    !isForced &&
    !others.some(isAhead) &&
    configurations.every(configuration => isInEveryQuorum(configuration, self))

  // A member that is ahead must be removed, because it has applied entries that the new cluster will never have. A
  // member that has not reported its last applied entry may stay only if three conditions hold: it is a read replica
  // (role `edge`), this node's log is complete, and the cluster is not below `FLOOR_LEVEL`, to which a takeover
  // raises it.
  const mayStay = (member: Member): boolean =>
    answers.get(member.id)?.standing
      ? !isAhead(member)
      : isComplete && member.role === 'edge' && newest.featureLevel >= FLOOR_LEVEL
  const nonVoters = others.filter(member => !voters.includes(member))
  return {
    isComplete,
    voters,
    dropped: nonVoters.filter(member => !mayStay(member)),
    kept: nonVoters.filter(mayStay),
  }
}

/**
 * Whether nothing can be committed without this voter. That holds with one or two voters, because a
 * majority of two needs both.
 */
function isInEveryQuorum(configuration: Configuration, id: NodeId): boolean {
  return voterSetsOf(configuration).some(voters => voters.length <= 2 && voters.includes(id))
}
