/**
 * Writes the staged change on the leader. A staged change is a set of rule writes that a rollout
 * has given to only some gateways so far (staged.ts). The rollout calls `widen`, `commit` and
 * `drop`. rule-writer.ts calls `stageIfWanted` and `resolveOverlap`, which decide what happens to
 * other writes:
 *
 * - If the stager (the rollout feature) wants a rollout for a write, the write becomes the staged
 *   change. The write is refused if a staged change already exists.
 * - A ban, purge, label or health result is stored at once. If the same rule is also staged, it is
 *   taken out of the staged change.
 * - Any other write that changes or breaks a staged rule is refused. Only an undo or rollback is
 *   accepted in that case, and drops the staged change.
 * - All remaining writes are stored as usual.
 *
 * `author.reverts` is set if the write is an undo or rollback, and `author.commits` is set if it is
 * the write that ends a rollout.
 */

import { createHash } from 'node:crypto'
import { finishInTurns, forEachInTurns } from '../../../lib/os/turns.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { catchUp, commit, type RecordNode } from '../../../platform/records.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import { GATEWAY_KIND, GROUP_KIND } from '../../../types/rules/groups.ts'
import type { CommonFields, RuleChange, RulesChanged } from '../../model/rules/api-types.ts'
import type { RuleSet } from '../active/rule-set.ts'
import { ChangePlan } from '../plan/change-plan.ts'
import { BadRule, kindNamed, parseId, RolloutRunning, splitName } from '../plan/validation.ts'
import { storedRule } from '../recording/recording.ts'
import {
  type Author,
  type CheckedWrite,
  CLUSTER_AUTHOR,
  CONFLICT,
  errorToWriteResult,
  type RuleWriteResult,
  type RuleWriterOptions,
  type RunInWriteQueue,
  type StagingHooks,
} from '../rule-writer.ts'
import { inBatches } from '../store/batches.ts'
import { headOperations } from '../store/storage.ts'
import { PART_RULES_MAX, type RuleWrites } from '../store/stored-import.ts'
import {
  type LoadedStagedChange,
  type RolloutStart,
  type RuleWriteMap,
  STAGED,
  STAGED_PARTS,
  type StagedRecord,
  type Stager,
} from './staged.ts'

/**
 * A write is never staged if all its rules are of these kinds: the results of health checks, the
 * backends that have registered themselves, purges, and labels. Purges are among them, because
 * aborting the rollout of a purge would bring the purged pages back.
 */
const NEVER_STAGED: readonly string[] = ['health', 'registered', 'purge', GATEWAY_KIND]
/**
 * Rules of these kinds do not depend on each other, so a later write can take one out of a staged
 * change.
 */
const INDEPENDENT_KINDS: readonly string[] = ['deny', 'allow', ...NEVER_STAGED]
/** If more rules than this are taken out of a staged change, the change is dropped. */
const SKIPPED_MAX = 1_000
const NO_WRITES: RuleWriteMap = new Map()

interface StagedWriterOptions extends Pick<RuleWriterOptions, 'node' | 'rules' | 'read'> {
  /** Runs a step while no other write of rules is running. */
  readonly inTurn: RunInWriteQueue
  import(changes: readonly RuleChange[], author: Author): Promise<RuleWriteResult>
}

export class StagedWriter implements StagingHooks {
  /** The stager decides which writes are staged. While it is null, no write is staged. */
  stager: Stager<Author> | null = null
  readonly #options: StagedWriterOptions
  #isStarting = false
  /** Caches the results of `idsOf` for the current staged writes. */
  #idsCache: { readonly writes: RuleWriteMap; readonly byKind: Map<string, string[]> } | null = null

  constructor(options: StagedWriterOptions) {
    this.#options = options
  }

  /** The staged change as this member has read it, with the log index of its last update. */
  get current(): (StagedRecord & { readonly index: number }) | null {
    const { staged } = this.#options.rules
    return staged && { ...staged.change, index: staged.record.index }
  }

  get writes(): RuleWriteMap {
    return this.#options.rules.staged?.writes ?? NO_WRITES
  }

  /** The stored rule with this `kind/id`. */
  readonly before = (name: string): CommonFields | null =>
    storedRule(this.#options.rules, ...splitName(name))?.rule ?? null

  /** Returns the ids of the staged rules of a kind, including removals. */
  idsOf(kind: string): readonly string[] {
    const { writes } = this
    if (this.#idsCache?.writes !== writes) this.#idsCache = { writes, byKind: new Map() }
    const ids =
      this.#idsCache.byKind.get(kind) ??
      [...writes.keys()].filter(name => name.startsWith(`${kind}/`)).map(name => splitName(name)[1])
    this.#idsCache.byKind.set(kind, ids)
    return ids
  }

  /**
   * Extends the staged change to more gateways.
   * @param gateways all gateways that apply it from now on
   */
  widen(
    id: number,
    gateways: readonly string[],
    extraOperations: readonly Operation[],
  ): Promise<RuleWriteResult> {
    return this.#updateStaged(id, ({ change, record }) => [
      ...extraOperations,
      STAGED.set('', { ...change, gateways }, { ifIndex: record.index }),
    ])
  }

  /** Drops the staged change of rollout `id`, so that all gateways apply the stored rules again. */
  drop(id: number, extraOperations: readonly Operation[]): Promise<RuleWriteResult> {
    return this.#updateStaged(id, staged => [...extraOperations, ...removalOperations(staged)])
  }

  /**
   * Ends a rollout by storing its staged rules, unchanged, for all gateways. The history shows them
   * as one change by their original author. The rules are checked again.
   */
  async commit(id: number, extraOperations: readonly Operation[]): Promise<RuleWriteResult> {
    try {
      const staged = await this.#read(id)
      if (staged === null) return CONFLICT
      const changes = Array.from(staged.writes, ([name, rule]) => {
        const [kind, ruleId] = splitName(name)
        return { kind, id: ruleId, rule: rule as RuleChange['rule'] }
      })
      const commits = [...extraOperations, ...removalOperations(staged)]
      // The write has no token (`accessor`) and unlimited rights. The history names the original
      // author.
      const author = { accessor: null, origin: staged.change.origin, rights: () => null, commits }
      return await this.#options.import(changes, author)
    } catch (error) {
      return errorToWriteResult(error)
    }
  }

  /**
   * Stages the write if the stager wants a rollout for it, and otherwise returns null.
   * @param lastStep runs the final step in the queue of writes; null in a preview
   */
  async stageIfWanted(
    write: CheckedWrite,
    conditions: readonly Operation[],
    lastStep: RunInWriteQueue | null,
  ): Promise<RuleWriteResult | null> {
    const { plan, counts, changes, author } = write
    const { rules } = this.#options
    if (this.stager === null || !mayBeStaged(write)) return null

    const { before } = this
    const group = commonGroup(plan.writes, before)
    const start = await this.stager.begin({ writes: plan.writes, before, group, author })
    if (start === null) return null

    // A repeated request gets the result of the rollout that it has already started.
    const digest = await digestOf(changes)
    const running = rules.staged?.change
    if (running?.digest === digest)
      return { kind: 'changed', counts: { ...running.counts, rollout: running.id } }
    const why = 'is running, and only one staged change can run at a time'
    if (running || this.#isStarting) throw new RolloutRunning(running?.id, why)
    if (lastStep === null) return { kind: 'changed', counts }

    this.#isStarting = true
    try {
      const operations = [...conditions, ...start.operations]
      return await this.#start(write, { ...start, operations }, { group, digest }, lastStep)
    } finally {
      this.#isStarting = false
    }
  }

  /**
   * Handles an ordinary write that may touch the same rules as the staged change. Returns the
   * operations that take those rules out of the staged change, or that drop it.
   * @throws RolloutRunning if the write conflicts with the staged change
   */
  async resolveOverlap(write: CheckedWrite): Promise<readonly Operation[]> {
    const { author, changes } = write
    const { rules } = this.#options
    const { staged } = rules
    if (author.commits || staged === null) return author.commits ?? []

    const { change, record } = staged
    const shared = await overlappingRuleNames(rules, changes, staged.writes)
    const blockedName = shared.find(name => !INDEPENDENT_KINDS.includes(splitName(name)[0]))
    const conflict = blockedName
      ? `changes the ${splitName(blockedName).join(' ')} too`
      : await conflictWithStaged(rules, write.plan.writes, staged.writes)
    if (conflict === null && shared.length === 0) return []
    if (conflict !== null && !author.reverts) throw new RolloutRunning(change.id, conflict)

    // Take the shared rules out of the staged change if it can go on without them. Otherwise drop
    // it.
    const skipped = [...change.skipped, ...shared]
    const canContinue = skipped.length <= SKIPPED_MAX && shared.length < staged.writes.size
    if (conflict === null && canContinue && !author.reverts)
      return [STAGED.set('', { ...change, skipped }, { ifIndex: record.index })]
    const cause = author.reverts
      ? `it was superseded by an undo or rollback, which ${conflict ?? 'changes the same rules'}`
      : 'a later write has changed the same rules'
    // `overtaken` tells the rollout that its change is dropped.
    return [...((await this.stager?.overtaken(change, cause)) ?? []), ...removalOperations(staged)]
  }

  /**
   * Returns the write's counts. If the write removes a rule that exists only in the staged change,
   * the plan has counted that as unchanged. This method counts it as removed.
   */
  countsOf({ changes, counts, plan }: CheckedWrite): RulesChanged {
    const names = changes.flatMap(change =>
      change.rule ? [] : normalizedRuleName(this.#options.rules, change),
    )
    const count = names.filter(name => this.writes.get(name) && !plan.writes.has(name)).length
    return { ...counts, removed: counts.removed + count, unchanged: counts.unchanged - count }
  }

  /**
   * Stores a staged change. A large change has several parts. Only the last part goes through the
   * queue of writes, so that a ban never has to wait for all of them.
   */
  async #start(
    { plan, counts, author, node }: CheckedWrite,
    { id, gateways, operations }: RolloutStart,
    facts: Pick<StagedRecord, 'group' | 'digest'>,
    lastStep: RunInWriteQueue,
  ): Promise<RuleWriteResult> {
    let parts = 0
    let lastPart: RuleWrites = []
    for (const rules of inBatches(plan.writes, PART_RULES_MAX)) {
      if (parts > 0) await commit(node, [STAGED_PARTS.set(`${parts - 1}`, { id, rules: lastPart })])
      lastPart = rules
      parts++
    }

    const { origin } = author
    const change = { id, gateways, counts, parts, skipped: [], origin, ...facts }
    return lastStep(async () => {
      const all = [
        ...operations,
        STAGED_PARTS.set(`${parts - 1}`, { id, rules: lastPart }),
        STAGED.set('', change, { ifIndex: 0 }),
      ]
      const isStored = await this.#commitAndNotify(node, all, plan.serial)
      return isStored ? { kind: 'changed', counts: { ...counts, rollout: id } } : CONFLICT
    })
  }

  /**
   * Commits the operations for the staged change of rollout `id`, or returns a conflict if it has
   * ended.
   */
  #updateStaged(
    id: number,
    operationsFor: (staged: LoadedStagedChange) => Operation[],
  ): Promise<RuleWriteResult> {
    const { node, inTurn } = this.#options
    return inTurn(async (): Promise<RuleWriteResult> => {
      const staged = await this.#read(id)
      if (staged === null || !(await this.#commitAndNotify(node, operationsFor(staged))))
        return CONFLICT
      return { kind: 'changed', counts: staged.change.counts }
    }).catch(errorToWriteResult)
  }

  /**
   * Reads the staged change, or returns null unless it has this id.
   * @throws WriteFailed
   */
  async #read(id: number): Promise<LoadedStagedChange | null> {
    const { node, read, rules } = this.#options
    await catchUp(node)
    await read()
    return rules.staged?.change.id === id ? rules.staged : null
  }

  /**
   * Commits the operations, and raises the version of the rules in the same transaction. That makes
   * all members read the staged change again.
   */
  async #commitAndNotify(node: RecordNode, operations: Operation[], serial = 0): Promise<boolean> {
    const head = await this.#options.read()
    // The head is the record that holds the version of the rules, and the serial number for the
    // next changed rule.
    const next = headOperations({ ...head, serial: Math.max(head.serial, serial) }, { names: [] })
    if (!(await commit(node, [...operations, ...next]))) return false
    await this.#options.read()
    return true
  }
}

/** Returns the operations that delete the staged change, unless it was updated meanwhile. */
function removalOperations({ record }: LoadedStagedChange): Operation[] {
  return [STAGED.check(record), STAGED.delete(''), STAGED_PARTS.deleteAll()]
}

function mayBeStaged({ author, plan }: CheckedWrite): boolean {
  if (author === CLUSTER_AUTHOR || author.reverts || author.commits) return false
  const kinds = new Set(Array.from(plan.writes.keys(), name => splitName(name)[0]))
  // A backend's self-registration is never staged, even if it also creates the pool. The backend
  // soon renews its registration, and needs the stored pool for that.
  return !kinds.has('registered') && [...kinds].some(kind => !NEVER_STAGED.includes(kind))
}

/**
 * Returns the group to which all written rules are limited, both before and after the write.
 * Returns null if there is no such single group.
 */
function commonGroup(
  writes: RuleWriteMap,
  before: (name: string) => CommonFields | null,
): string | null {
  const groups = new Set<string | null>()
  for (const [name, after] of writes) {
    for (const rule of [before(name), after]) if (rule) groups.add(rule.group ?? null)
    if (groups.has(null) || groups.size > 1) return null
  }
  return [...groups][0] ?? null
}

async function digestOf(changes: readonly RuleChange[]): Promise<string> {
  const digest = createHash('sha256')
  await forEachInTurns(changes, change => digest.update(JSON.stringify(change)))
  return digest.digest('base64url')
}

function normalizedRuleName({ kinds }: RuleSet, { kind, id }: RuleChange): string {
  return `${kind}/${parsedOrNull(() => parseId(kindNamed(kinds, kind), id)) ?? id}`
}

/**
 * Returns the staged rules that the changes also name. A change counts even if it equals the stored
 * rule, and so would write nothing. Otherwise its author would believe that the stored version is
 * active everywhere, while some gateways apply the staged version.
 */
async function overlappingRuleNames(
  rules: RuleSet,
  changes: readonly RuleChange[],
  staged: RuleWriteMap,
): Promise<string[]> {
  const names = new Set<string>()
  await forEachInTurns(changes, change => {
    const name = normalizedRuleName(rules, change)
    if (staged.has(name)) names.add(name)
  })
  return [...names]
}

/**
 * Returns why the staged rules would conflict with the stored ones after these writes, or null if
 * they would not.
 */
async function conflictWithStaged(
  rules: RuleSet,
  writes: RuleWriteMap,
  staged: RuleWriteMap,
): Promise<string | null> {
  // Only rules that can depend on other rules, or on a group, can conflict.
  const dependentKinds = rules.kinds.filter(kind => kind.conflict ?? kind.requires)
  const kindNames = [GROUP_KIND, ...dependentKinds.map(({ name }) => name)]
  const isOfDependentKind = (name: string): boolean => kindNames.includes(splitName(name)[0])
  const matters = ([name, rule]: readonly [string, CommonFields | null]): boolean =>
    isOfDependentKind(name) || rule?.group !== undefined
  const relevantWrites = [...writes].filter(matters)

  if (relevantWrites.length === 0) return null
  const hasGroups = [...writes.keys()].some(name => splitName(name)[0] === GROUP_KIND)
  const relevantStaged = [...staged].filter(
    hasGroups ? matters : ([name]) => isOfDependentKind(name),
  )
  if (relevantStaged.length === 0) return null

  // Plan both sets of writes together, and see whether the plan refuses them.
  const plan = new ChangePlan(rules, 0, 0)
  try {
    for (const [name, rule] of [...relevantWrites, ...relevantStaged]) plan.addAsIs(name, rule)
    await finishInTurns(plan.finish())
    return null
  } catch (error) {
    if (error instanceof BadRule) return `conflicts with this change (${error.message})`
    throw error
  }
}
