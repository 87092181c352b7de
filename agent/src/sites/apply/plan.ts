/**
 * Plans what `raft-nginx apply` writes, without I/O. `apply` changes the cluster's sites, pools and
 * rules to match a file. An entry is one site, pool or rule of that file. The file owns the rules
 * that it has written, and removes them when their entries are deleted.
 *
 * 1. file/ reads the entries, and wanted.ts turns them into rules.
 * 2. This file adds the removals, and runs the leader's own checks. refusals.ts formats their
 *    errors.
 * 3. marks.ts decides which rules the file owns from now on.
 * 4. apply.ts shows the difference, runs guards.ts, and sends the changes. Each change has the log
 *    index of the stored rule, so that the write fails if another client has changed the rule.
 *
 * What must never happen:
 * - A rule is deleted that this file does not own, or that was edited since the file wrote it.
 * - Another file's rule is changed without `--take-over`.
 * - Applying the same file a second time writes anything.
 *
 * `RulesByKind` is a function that returns the rules of a kind by id. An owner mark is a rule's
 * field `applied`, which names the file that owns the rule.
 */

import type { ChangePlan } from '../changes/plan/change-plan.ts'
import { reviewChanges } from '../changes/plan/review.ts'
import type { RuleChange, RuleFields } from '../model/rules/api-types.ts'
import type { RuleKind } from '../model/rules/kind.ts'
import { canonicalJson, type RulesByKind, withChangesApplied } from './declared.ts'
import type { Entry } from './file/entries.ts'
import type { Section } from './file/sections.ts'
import { changedOwnerMarks, findOwnedRules, type OwnedRule, type OwnerMark } from './marks.ts'
import type { Owner } from './owner.ts'
import { faultsToMistakes } from './refusals.ts'
import { endedCanaryRemovals, poolHandoversToSites, unusedPoolRemovals } from './site-pools.ts'
import { buildWantedRules, entryKey, entryTitle, type PlanMessages } from './wanted.ts'

export interface PlanInput {
  readonly kinds: readonly RuleKind[]
  readonly sections: readonly Section[]
  readonly entries: readonly Entry[]
  readonly owner: Owner
  /**
   * The stored rules, or null if there is no cluster to ask. Pools that the file lacks are then
   * assumed to exist.
   */
  readonly stored: RulesByKind | null
  /** Whether the file may change and take over the entries of other files (`--take-over`). */
  readonly takesOver: boolean
  /** Whether some entries could not be read. No entry counts as removed then. */
  readonly hasMistakes: boolean
  readonly nowMs: number
}

/** The planned action for an entry that the file has, or used to have. */
export interface Step extends OwnedRule {
  readonly action: 'add' | 'change' | 'remove' | 'none'
}

export interface Plan extends PlanMessages {
  readonly steps: readonly Step[]
  readonly before: RulesByKind
  readonly after: RulesByKind
  /**
   * The changes as the leader would plan them. `apply --check` runs its safety checks on this plan.
   */
  readonly reviewed: ChangePlan
  /**
   * The changes to send. The list is empty if nothing is to be written. Otherwise it also has an
   * empty change for each unchanged rule, so that the write fails if another client edits that rule
   * first.
   */
  readonly changes: readonly RuleChange[]
  /** The number of entries that this file owned before. */
  readonly owned: number
  /** The number of existing entries that the file owns from now on. */
  readonly adopted: number
}

export function planFile(input: PlanInput): Plan {
  const { kinds, sections, owner, stored, nowMs } = input
  const before: RulesByKind = stored ?? (() => new Map())
  const messages: PlanMessages = { mistakes: [], notes: [] }

  // Turn the entries into the rules that the file wants.
  const entries = input.entries.filter(entry => !hasExpired(entry, nowMs, messages))
  const ownedRules = new Map(
    findOwnedRules(sections, owner, before).map(rule => [entryKey(rule), rule]),
  )
  // A user may delete a pool from `pools:` and list its backends in a site instead. If the pool
  // that the site then needs has the same name, the stored pool is reused. `freed` lists such
  // pools: the file no longer owns them, and they belong to their site.
  const freed = poolHandoversToSites(entries, ownedRules, before)
  const wanted = buildWantedRules(entries, withChangesApplied(before, freed), nowMs, messages)

  // Remove the owned rules that the file no longer has, unless somebody has edited them.
  const named = new Set([...entries.map(entryKey), ...wanted.keys()])
  const dropped = [...ownedRules.values()].filter(
    rule => !named.has(entryKey(rule)) && !input.hasMistakes,
  )
  const removed = dropped.filter(({ wasEdited }) => !wasEdited)
  const draftChanges: RuleChange[] = [
    ...[...wanted.values()].map(({ kind, id, rule }) => ({ kind, id, rule })),
    ...removed.map(({ section, id }) => ({ kind: section.kind.name, id, rule: null })),
  ]
  draftChanges.push(...endedCanaryRemovals(draftChanges, named, before))
  draftChanges.push(...unusedPoolRemovals(draftChanges, named, before))

  // Check the changes as the leader would.
  const review = reviewChanges(kinds, draftChanges, before, nowMs)
  const after = withChangesApplied(before, review.after)
  messages.mistakes.push(
    ...faultsToMistakes(review.faults, { entries, wanted, after, isOffline: stored === null }),
  )

  // Find the entries that really change, and update the marks that say which file owns a rule.
  const differs = ({ kind, id }: Pick<RuleChange, 'kind' | 'id'>): boolean =>
    canonicalJson(before(kind).get(id)?.rule) !== canonicalJson(after(kind).get(id)?.rule)
  const changed = new Set([...wanted.values()].filter(differs).map(({ entry }) => entry))
  const written = entries.filter(entry => wanted.has(entryKey(entry)))
  const marks = changedOwnerMarks(written, { ...input, changed, before, after }, messages)
  for (const { id } of freed) if (wanted.has(`pool/${id}`)) marks.set(`pool/${id}`, null)
  for (const edited of dropped.filter(({ wasEdited }) => wasEdited)) {
    messages.notes.push(
      `${entryTitle(edited)} stays, because it was edited since this file wrote it; the file no longer owns it`,
    )
    marks.set(entryKey(edited), null)
    draftChanges.push({ kind: edited.section.kind.name, id: edited.id, rule: {} })
  }

  const exists = ({ section, id }: Entry): boolean => before(section.kind.name).has(id)
  const actionOf = (entry: Entry): Step['action'] => {
    if (!changed.has(entry)) return 'none'
    return exists(entry) ? 'change' : 'add'
  }
  const stepOf = (entry: Entry): Step => ({
    section: entry.section,
    id: entry.id,
    action: actionOf(entry),
    wasEdited: ownedRules.get(entryKey(entry))?.wasEdited ?? false,
  })
  const hasWrites = marks.size > 0 || draftChanges.some(differs)
  return {
    ...messages,
    steps: [
      ...entries.map(stepOf),
      ...removed.map((rule): Step => ({ ...rule, action: 'remove' })),
    ],
    before,
    after,
    reviewed: review.plan,
    changes: hasWrites
      ? draftChanges.map(draft => conditionalChange(draft, differs(draft), marks, before))
      : [],
    owned: ownedRules.size,
    adopted: written.filter(
      entry => exists(entry) && marks.get(entryKey(entry)) && !ownedRules.has(entryKey(entry)),
    ).length,
  }
}

/**
 * Returns the change to send for a rule. An unchanged rule gets a merge that writes no field, or
 * only the owner's mark (`applied`). The leader still checks the rule's index, and so detects a
 * concurrent edit.
 */
function conditionalChange(
  { kind, id, rule }: RuleChange,
  isChanged: boolean,
  marks: ReadonlyMap<string, OwnerMark>,
  before: RulesByKind,
): RuleChange {
  const index = before(kind).get(id)?.index ?? 0
  const applied = marks.get(`${kind}/${id}`)
  const mark = (applied === undefined ? {} : { applied }) as RuleFields
  if (!isChanged) return { kind, id, index, rule: mark, merge: true }
  return { kind, id, index, rule: rule && { ...rule, ...mark } }
}

/** Returns true, and adds a note, if the entry's `expires` has passed. */
function hasExpired(entry: Entry, nowMs: number, { notes }: PlanMessages): boolean {
  const expires = entry.fields?.expires
  if (expires === undefined || Date.parse(expires) > nowMs) return false
  notes.push(`${entryTitle(entry)} in line ${entry.lineOf('')} is left out: it has expired`)
  return true
}
