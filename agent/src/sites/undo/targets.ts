/**
 * Works out the *targets* of an undo or a rollback: the objects, such as sites and bans, that must
 * be restored. The history has each object's state `before` and `after` a change, and restoring
 * means writing `before`. This file also finds the later changes that forbid an undo. It writes
 * nothing; reverter.ts does.
 *
 * The history has two lists of changes, called lanes: `people`, and `programs` for automatic
 * changes such as bans.
 *
 * `restorer` compares recorded rules with the stored ones: `matchesSide(rule, 'after')` says
 * whether a rule is still as the change has left it. `foldChanges` combines the effects of several
 * changes on each object into a `NetChange`, whose `by` is the last of these changes.
 */

import { forEachInTurns } from '../../lib/os/turns.ts'
import { firstLines } from '../../lib/pure/format.ts'
import { type Entry, LANES, type RecordedObject } from '../../platform/history/storage.ts'
import { authorText } from '../../types/change-words.ts'
import type { Change, RollbackRequest } from '../../types/changes.ts'
import { CannotRevert, type RuleRestorer, whyNotUndone } from '../changes/recording/restoring.ts'
import { SITE_PART_KINDS, siteOf } from '../model/change-text/object-lines.ts'
import { foldChanges, isChanged, type NetChange, objectKey, reasonOf } from './fold.ts'
import { type History, isAfter } from './reader.ts'

export interface Targets {
  /** The rules to restore. */
  readonly rules: readonly RecordedObject[]
  /**
   * The objects that are not rules and have their own undo, such as nginx files. For these objects,
   * `after` is the current state.
   */
  readonly others: readonly RecordedObject[]
  /** One sentence for each object that stays unchanged, with the reason. */
  readonly left: readonly string[]
}

export interface RevertContext {
  readonly history: History
  readonly restorer: RuleRestorer
  readonly otherKinds: readonly string[]
}

const CONFLICTS_SHOWN = 3

/**
 * Returns the targets for undoing one change.
 * @param objects the objects of the change
 * @throws CannotRevert if nothing can be restored, or if a later change has touched one of the
 * objects
 */
export async function undoTargets(
  context: RevertContext,
  { change }: Entry,
  objects: readonly NetChange[],
): Promise<Targets> {
  const { rules, others, left } = await classifyObjects(context, objects)
  if (objects.length === left.length)
    throw new CannotRevert(
      left.slice(0, CONFLICTS_SHOWN).join('\n') || 'it changed no stored object',
    )

  // An object is a conflict if a later change has edited it. Its current state then equals neither
  // its `after` nor its `before`.
  const editedRules = await filterInTurns(
    rules,
    rule => !context.restorer.matchesSide(rule, 'after'),
  )
  const later = await laterChangesOf(context.history, change, [...editedRules, ...others])
  // An object that is not a rule has no `restorer`, so its current state is taken from the history.
  // `isChanged` compares an object's `before` with its `after`. Below, one of the two is replaced
  // by the current state, to compare that state with the other one.
  const currentStateOf = (object: RecordedObject) => (later.get(objectKey(object)) ?? object).after
  const notYetRestored = others.filter(object =>
    isChanged({ ...object, after: currentStateOf(object) }),
  )
  const conflicts = [
    ...editedRules,
    ...notYetRestored.filter(object => isChanged({ ...object, before: currentStateOf(object) })),
  ]
  if (conflicts.length > 0) throw new CannotRevert(conflictText(change, conflicts, later))

  const laterChangeNotes = await laterSiteChangeNotes(context.history, change, objects, rules)
  return { rules, others: notYetRestored, left: [...left, ...laterChangeNotes] }
}

/**
 * Returns a note for each later change to another part of a restored site, such as the site's pool.
 * The undo keeps these later changes, so the site ends up in a combination that may never have run.
 * @param objects all objects of the change
 * @param restored the objects that the undo writes
 */
async function laterSiteChangeNotes(
  history: History,
  { number }: Change,
  objects: readonly RecordedObject[],
  restored: readonly RecordedObject[],
): Promise<string[]> {
  const sites = new Set(restored.flatMap(object => siteOf(object) ?? []))
  if (sites.size === 0) return []
  const namesInChange = new Set(objects.map(objectKey))
  const later = await foldChanges(history, history.after(['people'], number), {
    kind: kind => SITE_PART_KINDS.includes(kind),
    object: object => sites.has(siteOf(object) ?? '') && !namesInChange.has(objectKey(object)),
  })
  const noteOf = (object: NetChange): string =>
    `the later change ${object.by.number}${reasonOf(object.by)} of site ${siteOf(object)} stays; "raft-nginx undo ${object.by.number}" takes it back`
  const notes = [...later.values()].filter(isChanged).map(noteOf)
  return [...new Set(notes)]
}

/**
 * Returns the targets for going back to the state after the change `number`. Of the automatic
 * changes, only bans (the kind `deny`) are taken back, and only with `withBans`.
 */
export async function rollbackTargets(
  context: RevertContext,
  number: number,
  { withBans = false }: RollbackRequest,
): Promise<Targets> {
  const { history, restorer } = context
  const entries = history.after(withBans ? LANES : ['people'], number)
  const folded = await foldChanges(history, entries, {
    kind: (kind, { automatic }) => !automatic || kind === 'deny',
  })
  if (!withBans)
    for (const name of await liftedProgramBans(history, number, folded)) folded.delete(name)

  // A ban may differ from the state in which the last change by a person left it. A program has
  // then changed the ban since, and the ban is restored only with `withBans`.
  const isTarget = (object: NetChange): boolean => {
    if (context.otherKinds.includes(object.kind)) return true
    if (!restorer.isRule(object)) return isChanged(object)
    return withBans || object.kind !== 'deny' || restorer.matchesSide(object, 'after')
  }

  const targets = await filterInTurns(folded.values(), isTarget)
  const { left, ...rest } = await classifyObjects(context, targets)
  return { ...rest, left: [...(await automaticBansNote(history, number, withBans)), ...left] }
}

/**
 * Returns the bans that a program made after the change `number`, and that a person has lifted
 * since. Undoing the person's change would bring these bans back. But they did not exist at the
 * change `number`, so the rollback must skip them.
 */
async function liftedProgramBans(
  history: History,
  number: number,
  changesByPeople: ReadonlyMap<string, NetChange>,
): Promise<string[]> {
  const isLifted = ({ kind, before, after }: NetChange): boolean =>
    kind === 'deny' && before !== null && after === null
  const lifted = [...changesByPeople.values()].filter(isLifted)
  const netChanges = await laterChangesOf(history, { number }, lifted)
  return [...netChanges].filter(([, { before }]) => before === null).map(([name]) => name)
}

/**
 * Sorts objects into rules, other objects, and notes on what cannot be restored. Rules that already
 * equal their `before` are left out.
 */
async function classifyObjects(
  { restorer, otherKinds }: RevertContext,
  objects: readonly NetChange[],
): Promise<Targets> {
  const rules: RecordedObject[] = []
  const others: RecordedObject[] = []
  const left: string[] = []
  await forEachInTurns(objects, object => {
    if (otherKinds.includes(object.kind)) others.push(object)
    else if (!restorer.isRule(object)) left.push(whyNotUndone(object))
    else {
      const obstacle = restorer.whyNotRestorable(object)
      if (obstacle !== null) left.push(`${objectKey(object)} stays as it is: ${obstacle}`)
      else if (!restorer.matchesSide(object, 'before')) rules.push(object)
    }
  })
  return { rules, others, left }
}

/** Filters a list that may have all rules of an import. */
async function filterInTurns<Item>(
  items: Iterable<Item>,
  isWanted: (item: Item) => boolean,
): Promise<Item[]> {
  const wanted: Item[] = []
  await forEachInTurns(items, item => isWanted(item) && wanted.push(item))
  return wanted
}

/** Returns the net effect of all later changes on each of these objects. */
async function laterChangesOf(
  history: History,
  { number }: Pick<Change, 'number'>,
  objects: readonly RecordedObject[],
): Promise<ReadonlyMap<string, NetChange>> {
  if (objects.length === 0) return new Map()
  const kinds = new Set(objects.map(({ kind }) => kind))
  const names = new Set(objects.map(objectKey))
  return foldChanges(history, history.after(LANES, number), {
    kind: kind => kinds.has(kind),
    object: object => names.has(objectKey(object)),
  })
}

function conflictText(
  { number }: Change,
  conflicts: readonly RecordedObject[],
  later: ReadonlyMap<string, NetChange>,
): string {
  const lines = conflicts.slice(0, CONFLICTS_SHOWN).map(object => {
    const { by, after } = later.get(objectKey(object)) ?? {}
    if (by === undefined) return `${objectKey(object)} has changed since`
    const verb = after === null ? 'removed' : 'changed'
    return `change ${by.number} by ${authorText(by.author)}${reasonOf(by)} has ${verb} ${objectKey(object)}`
  })

  return [
    'later changes depend on it:',
    ...firstLines(lines, CONFLICTS_SHOWN, conflicts.length - lines.length).map(line => `  ${line}`),
    `Undo those first, or undo them all with "raft-nginx rollback --to ${number - 1}"`,
  ].join('\n')
}

/** Returns a note for the operator if automatic bans stay after the rollback. */
async function automaticBansNote(
  history: History,
  to: number,
  withBans: boolean,
): Promise<string[]> {
  // `next` is the position at the end of the lane. `forgotten` is the newest change that the lane
  // has dropped.
  const { next, forgotten } = history.head.programs
  if (withBans)
    return forgotten && isAfter(forgotten, to)
      ? [`automatic bans up to ${forgotten.time} stay: the history no longer has them`]
      : []
  for await (const { change } of history.after(['programs'], to)) {
    if (!change.counts.some(({ kind }) => kind === 'deny')) continue
    const count = next - (await history.positionAfter('programs', to))
    return [`automatic bans stay (changes since then: ${count}); --with-bans undoes them too`]
  }
  return []
}
