/**
 * Defines and reads the staged change. A staged change is a set of rule writes that a rollout has
 * given to only some gateways so far. The stored rules change only when it is committed, so
 * dropping it restores them everywhere. There is only one staged change at a time: if errors rose
 * during two rollouts, nobody could tell which of them is the cause.
 *
 * staged-writer.ts stores the change. The rollout feature provides the `Stager`, which decides
 * which writes are staged, and for which gateways. The writes are split into parts, one record
 * each:
 *
 *     \0rules-staged            {"id":7,"gateways":["node2"],"parts":1,…}
 *     \0rules-staged-parts/0    {"id":7,"rules":[[name, rule], …]}
 *
 * Each write of `rules-staged` also raises the version of the rules (their head record). So
 * gateways notice a staged change like any other change of rules, and report when it is active.
 */

import { setImmediate as nextTurn } from 'node:timers/promises'
import { forEachInTurns } from '../../../lib/os/turns.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { type RecordReader, Records, type Stored } from '../../../platform/records.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { Origin } from '../../../types/changes.ts'
import type { CommonFields, RulesChanged } from '../../model/rules/api-types.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import { kindNamed, parseRule, splitName } from '../plan/validation.ts'
import type { RuleWrites } from '../store/stored-import.ts'

/** Rules by `kind/id`. Null deletes a rule. */
export type RuleWriteMap = ReadonlyMap<string, CommonFields | null>

interface StagedChange {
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

/** Writes of rules, with the rules that they replace. */
export interface RuleEdits {
  readonly writes: RuleWriteMap
  /** The stored rule with this `kind/id`. */
  before(name: string): CommonFields | null
}

/** A write that the stager may decide to stage. */
interface StagedWrite<Author> extends RuleEdits {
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

export interface StagedRecord extends StagedChange {
  /** The number of parts. */
  readonly parts: number
  /** The digest of the request, to recognize it if it is sent again. */
  readonly digest: string
  /** Who has made the change and why, for the history. */
  readonly origin: Origin
}

export const STAGED = new Records<StagedRecord>('rules-staged')
export const STAGED_PARTS = new Records<{ id: number; rules: RuleWrites }>('rules-staged-parts/')

export interface LoadedStagedChange {
  readonly record: Stored<StagedRecord>
  readonly change: StagedRecord
  /** The staged writes, without the rules that later writes have replaced (`change.skipped`). */
  readonly writes: RuleWriteMap
}

/**
 * Reads the staged change, or returns null if there is none.
 * @param known the result of the previous call. If it is for the same rollout, the parts are not
 * read again
 */
export async function readStaged(
  node: RecordReader,
  kinds: readonly RuleKind[],
  known: LoadedStagedChange | null,
): Promise<LoadedStagedChange | null> {
  const record = await STAGED.get(node)
  if (record === null) return null
  if (record.index === known?.record.index) return known

  // If the record was only updated, it is still the same rollout, and its parts have not changed.
  const change = record.json()
  // `createIndex` is the log index at which the record was created.
  const isSameRollout = known?.record.createIndex === record.createIndex
  const allWrites = isSameRollout ? known.writes : await readWrites(node, kinds, change)
  if (allWrites === null) return null

  if (!change.skipped.some(name => allWrites.has(name)))
    return { record, change, writes: allWrites }
  const writes = new Map(allWrites)
  for (const name of change.skipped) writes.delete(name)
  return { record, change, writes }
}

/** Reads the parts of a staged change. Returns null if the change has ended meanwhile. */
async function readWrites(
  node: RecordReader,
  kinds: readonly RuleKind[],
  { id, parts }: StagedRecord,
): Promise<RuleWriteMap | null> {
  const writes = new Map<string, CommonFields | null>()
  for (let number = 0; number < parts; number++) {
    const part = (await STAGED_PARTS.get(node, `${number}`))?.json()
    if (part?.id !== id) return null
    // On an edge a query does not leave the thread, so `nextTurn` lets other work run.
    await forEachInTurns(part.rules, ([name, rule]) => {
      const [kind, ruleId] = splitName(name)
      // A rule that this version cannot read is not applied.
      writes.set(name, rule && parsedOrNull(() => parseRule(kindNamed(kinds, kind), ruleId, rule)))
    })
    await nextTurn()
  }
  return writes
}
