/**
 * Keeps a node out of its cluster once the core has found that it runs on an old copy of its data (`raft/old-copy.ts`).
 * The agent goes on running, so that `status` can say why. The same record keeps a node out whose committed entries conflict
 * with its leader's (`raft/conflict.ts`).
 *
 * The node does not replace itself, as one with a damaged log does. It cannot tell whether it is a clone, and a clone would
 * have its original removed.
 */

import type { ConflictingLeader } from '../../raft/conflict.ts'
import type { MemberStatus } from '../api/node-api.ts'
import { type CopyProblem, conflictProblem, oldCopyProblem } from './copy-problems.ts'
import type { NodeOptions } from './node-options.ts'
import type { OldCopy, OldCopyRecord } from './old-copy-store.ts'

/** Why the node is not ready. */
export const GONE_BACK =
  'it has gone back in time: its data directory is an old copy, so it does not vote until it is replaced'

export const IN_CONFLICT =
  "its committed entries conflict with the leader's, so it neither votes nor serves until an operator has chosen which data to keep"

export class OldCopyGuard {
  readonly #options: NodeOptions<never, unknown>
  readonly #members: () => readonly MemberStatus[]
  #record: OldCopyRecord | null = null
  #stored: Promise<void> = Promise.resolve()

  constructor(options: NodeOptions<never, unknown>, members: () => readonly MemberStatus[]) {
    this.#options = options
    this.#members = members
  }

  get isInConflict(): boolean {
    return this.#record !== 'unreadable' && this.#record?.conflict === true
  }

  /** Null unless this node is kept out. */
  get problem(): CopyProblem | null {
    if (this.#record === null) return null
    const { identity, addresses, takesJoinTokens = false } = this.#options
    const describe = this.isInConflict ? conflictProblem : oldCopyProblem
    return describe({
      id: identity.nodeId,
      raftBind: addresses.raftBind,
      found: this.#record === 'unreadable' ? null : this.#record,
      members: this.#members(),
      takesJoinTokens,
    })
  }

  /** Call it before the transport starts. @param record what an earlier process has stored */
  start(record: OldCopyRecord | null): void {
    if (record !== null) this.#withdraw(record)
  }

  /** @param fail stops the node, which must not go on if it would vote again after a restart */
  onFound(found: OldCopy, fail: (error: unknown) => void): void {
    const { oldCopyStore } = this.#options
    const stored = oldCopyStore?.write(found) ?? Promise.resolve()
    this.#stored = stored.then(
      () => this.#withdraw(found),
      cause => fail(new Error(`${GONE_BACK}. That cannot be recorded on its disk`, { cause })),
    )
  }

  /** Records the conflict for the next start. @param stop ends the node afterwards */
  onConflict(error: ConflictingLeader, stop: (error: unknown) => void): void {
    const { leader, term, index: acknowledged } = error
    const found = { leader, term, acknowledged, conflict: true }
    this.#withdraw(found)
    const stored = this.#options.oldCopyStore?.write(found) ?? Promise.resolve()
    this.#stored = stored.then(
      () => stop(error),
      cause => stop(new Error(`${IN_CONFLICT}. That cannot be recorded on its disk`, { cause })),
    )
  }

  /** Resolves when a finding is on the disk, or its write has failed. */
  drained(): Promise<void> {
    return this.#stored
  }

  #withdraw(record: OldCopyRecord): void {
    const { identity, transport, logger } = this.#options
    this.#record = record
    if (this.isInConflict) this.#options.onQuarantine?.()
    const why = this.isInConflict
      ? `${identity.nodeId} has other committed entries than its leader`
      : `${identity.nodeId} has gone back in time, and must be replaced`
    // If this is a clone, its connections would displace those of the original.
    transport.withdraw(why)
    logger.error({}, `${this.problem?.detail}. ${this.problem?.remedy}`)
  }
}
