/**
 * A staged change: writes of rules that only some gateways apply so far. The stored rules change when it is committed, so
 * dropping it restores them everywhere. There is one at a time: traffic could not tell which of two has done harm.
 * features/rules stores it and applies it; the `Stager` decides what is staged, and how far it goes.
 */
import type { Operation } from '../../machine/kv/transaction.ts'
import type { CommonFields, RulesChanged } from '../../model/rules/api-types.ts'

/** by `kind/id`; null deletes */
export type RuleWriteMap = ReadonlyMap<string, CommonFields | null>

export interface StagedChange {
  /** of its rollout */
  readonly id: number
  /** The members that apply it. */
  readonly gateways: readonly string[]
  /** All its rules are limited to this group, before and after. Null: it may concern every gateway. */
  readonly group: string | null
  readonly counts: RulesChanged
  /** `kind/id` of its bans and purges that a later write has overtaken. They are no longer part of it. */
  readonly skipped: readonly string[]
}

export interface StagedWrite<Author> {
  readonly writes: RuleWriteMap
  /** The stored rule with this `kind/id`. */
  before(name: string): CommonFields | null
  /** As `StagedChange.group`. */
  readonly group: string | null
  readonly author: Author
}

export interface RolloutStart {
  readonly id: number
  readonly gateways: readonly string[]
  /** They are executed in the transaction that stores the change. */
  readonly operations: readonly Operation[]
}

/** Both run on the leader. */
export interface Stager<Author> {
  /** Null: the write takes effect at once. It must store nothing itself. @throws BadRule */
  begin(write: StagedWrite<Author>): Promise<RolloutStart | null>
  /** An undo or rollback drops the change. @returns further operations of that transaction */
  overtaken(change: StagedChange, why: string): Promise<readonly Operation[]>
}
