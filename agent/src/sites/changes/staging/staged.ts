/**
 * Defines the types for staged changes. A staged change is a set of rule writes that a rollout has
 * given to only some gateways so far. The stored rules change only when it is committed, so
 * dropping it restores them everywhere. There is only one staged change at a time: if errors rose
 * during two rollouts, nobody could tell which of them is the cause.
 *
 * staged-writer.ts stores the change. The rollout feature provides the `Stager`, which decides
 * which writes are staged, and for which gateways.
 */
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { CommonFields, RulesChanged } from '../../model/rules/api-types.ts'

/** Rules by `kind/id`. Null deletes a rule. */
export type RuleWriteMap = ReadonlyMap<string, CommonFields | null>

export interface StagedChange {
  /** The id of the change's rollout. */
  readonly id: number
  /** The members that apply the change. */
  readonly gateways: readonly string[]
  /**
   * The group to which all changed rules are limited, both before and after the change. Null means
   * that the change may concern every gateway.
   */
  readonly group: string | null
  readonly counts: RulesChanged
  /**
   * The `kind/id` of each ban or purge that a later write has replaced. These rules are no longer
   * part of the change.
   */
  readonly skipped: readonly string[]
}

/** A write that the stager may decide to stage. */
export interface StagedWrite<Author> {
  readonly writes: RuleWriteMap
  /** The stored rule with this `kind/id`. */
  before(name: string): CommonFields | null
  /** See `StagedChange.group`. */
  readonly group: string | null
  readonly author: Author
}

/** A new rollout: its id, and the gateways of its first stage. */
export interface RolloutStart {
  readonly id: number
  readonly gateways: readonly string[]
  /** Further operations for the transaction that stores the change. */
  readonly operations: readonly Operation[]
}

/** Decides which writes are staged. Both methods run on the leader. */
export interface Stager<Author> {
  /**
   * Returns the start of a rollout, or null if the write should take effect at once. The method
   * must store nothing, because it also runs for a preview.
   * @throws BadRule
   */
  begin(write: StagedWrite<Author>): Promise<RolloutStart | null>
  /**
   * Called when a later write, such as an undo or rollback, drops the staged change.
   * @returns further operations for that transaction
   */
  overtaken(change: StagedChange, why: string): Promise<readonly Operation[]>
}
