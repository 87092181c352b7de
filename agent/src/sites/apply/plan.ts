/**
 * Plans what `raft-nginx apply` writes, without I/O. `apply` changes the cluster's sites, pools and
 * rules to match a file. An entry is one site, pool or rule of that file. The file owns the rules
 * that it has written, and removes them when their entries are deleted.
 *
 * 1. file/ reads the entries, and wanted.ts turns them into rules.
 * 2. This file adds the removals, and runs the leader's own checks.
 * 3. owner.ts decides which rules the file owns from now on.
 * 4. apply.ts shows the difference, runs guards.ts, and sends the changes. Each change has the log
 *    index of the stored rule, so that the write fails if another client has changed the rule.
 *
 * A site that lists its backends itself (`to: 10.0.0.1:80`) gets pools of its own, whose field
 * `site` names it. No file owns such a pool: it is created and removed together with its site.
 *
 * What must never happen:
 *
 * - A rule is deleted that this file does not own, or that was edited since the file wrote it.
 * - Another file's rule is changed without `--take-over`.
 * - Applying the same file a second time writes anything.
 */

import type { ChangePlan } from '../changes/plan/change-plan.ts'
import {
  type ReviewFault,
  type RulesByKind,
  reviewChanges,
  withChangesApplied,
} from '../changes/plan/snapshot.ts'
import type { RuleChange, RuleFields } from '../model/rules/api-types.ts'
import type { RuleKind } from '../model/rules/kind.ts'
import { poolsOf } from '../model/sites/parts.ts'
import { isPoolNameOf } from '../model/sites/pool-names.ts'
import type { SiteSpec } from '../model/sites/site.ts'
import { endedCanaries } from '../site/commands.ts'
import { canonicalJson } from './declared.ts'
import type { Entry } from './file/entries.ts'
import type { Section } from './file/sections.ts'
import type { Mistake } from './file/tree.ts'
import { didYouMean } from './file/typed.ts'
import {
  changedOwnerMarks,
  findOwnedRules,
  type OwnedRule,
  type Owner,
  type OwnerMark,
} from './owner.ts'
import {
  buildWantedRules,
  entryKey,
  entryTitle,
  type PlanMessages,
  type WantedRule,
} from './wanted.ts'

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

/** Returns the ids of the pools that sites, canaries or registered backends use. */
function usedPools(stored: RulesByKind): Set<string> {
  const ofSites = [...stored('site').values()].flatMap(({ rule }) => poolsOf(rule))
  const canaries = [...stored('canary').values()]
  const ofCanaries = canaries.flatMap(({ id, rule: { to } }) => [id, String(to)])
  return new Set([...ofSites, ...ofCanaries, ...stored('registered').keys()])
}

/**
 * Returns changes that turn a pool of the file into a site's own pool. That is needed if a user
 * deletes a pool from `pools:` and lists its backends in a site instead, and the site's own pool
 * would get the same name.
 * @param ownedRules the stored rules that the file owns, by `kind/id`
 */
function poolHandoversToSites(
  entries: readonly Entry[],
  ownedRules: ReadonlyMap<string, OwnedRule>,
  before: RulesByKind,
): RuleChange[] {
  const named = new Set(entries.map(entryKey))
  const sites = entries.filter(({ section }) => section.kind.name === 'site')
  return [...before('pool').values()].flatMap(({ id, rule }) => {
    const isDropped = ownedRules.has(`pool/${id}`) && !named.has(`pool/${id}`)
    // Find the site whose own pool could have this name.
    const site = isDropped && sites.find(entry => isPoolNameOf(entry.id, id))
    return site ? { kind: 'pool', id, rule: { ...rule, site: site.id } } : []
  })
}

/**
 * Returns the removals of the canaries that end with the changes of sites, unless the file lists them.
 * @param otherChanges the other changes of the plan
 * @param named the `kind/id` of every entry of the file
 */
function endedCanaryRemovals(
  otherChanges: readonly RuleChange[],
  named: ReadonlySet<string>,
  before: RulesByKind,
): RuleChange[] {
  const remaining = withChangesApplied(before, otherChanges)('canary')
  return otherChanges
    .filter(({ kind }) => kind === 'site')
    .flatMap(({ id, rule }) => endedCanaries(id, rule, before))
    .filter(id => remaining.has(id) && !named.has(`canary/${id}`))
    .map(id => ({ kind: 'canary', id, rule: null }))
}

/**
 * Returns the removals of the pools that belong to a site, once neither that site nor anything else
 * uses them.
 * @param otherChanges the other changes of the plan
 * @param named the `kind/id` of every entry of the file
 */
function unusedPoolRemovals(
  otherChanges: readonly RuleChange[],
  named: ReadonlySet<string>,
  before: RulesByKind,
): RuleChange[] {
  const used = usedPools(withChangesApplied(before, otherChanges))
  const changedSites = new Map(
    otherChanges.flatMap(({ kind, id, rule }) => (kind === 'site' ? [[id, rule]] : [])),
  )
  return [...before('pool').values()].flatMap(({ id, rule: { site, applied } }) => {
    // `newSite` is null if the plan removes the site, and undefined if the plan does not include
    // it.
    const newSite = changedSites.get(String(site))
    const wasUsed =
      newSite !== undefined && poolsOf(before('site').get(String(site))?.rule ?? {}).includes(id)
    if (!wasUsed || applied || named.has(`pool/${id}`) || poolsOf(newSite ?? {}).includes(id))
      return []
    return used.has(id) ? [] : { kind: 'pool', id, rule: null }
  })
}

interface RefusalContext {
  readonly entries: readonly Entry[]
  /** The rules that the file's entries produce, by `kind/id`. */
  readonly wanted: ReadonlyMap<string, WantedRule>
  /** The rules as they will be after the plan. */
  readonly after: RulesByKind
  /** Without a cluster, pools that the file lacks are assumed to exist. */
  readonly isOffline: boolean
}

/**
 * Turns the faults that the leader's checks find into mistakes with a line of the file. A missing
 * pool gets a message of its own, with a suggestion.
 */
function faultsToMistakes(
  faults: readonly ReviewFault[],
  { entries, wanted, after, isOffline }: RefusalContext,
): Mistake[] {
  // These entries have produced no rule, because of a mistake that is already reported. If another
  // entry uses the pool of such a failed entry, the missing pool is not reported as a second
  // mistake.
  const hasFailed = (entry: Entry): boolean =>
    !wanted.has(entryKey(entry)) || !after(entry.section.kind.name).has(entry.id)
  const failedEntries = new Set(entries.filter(hasFailed).map(entryKey))

  const poolProblem = (pool: string): string | null => {
    // A pool that exists counts as missing only if it is switched off.
    if (after('pool').has(pool)) return `the pool ${pool} is off`
    if (isOffline || failedEntries.has(`pool/${pool}`) || failedEntries.has(`site/${pool}`))
      return null
    return `there is no pool ${pool}${didYouMean(pool, [...after('pool').keys()], 'add it below pools:')}`
  }

  return faults.flatMap(({ kind, id, fault, missing }) => {
    const entry = wanted.get(`${kind}/${id}`)?.entry
    if (entry === undefined)
      return {
        line: 1,
        text: `${kind} ${id} is no longer in the file, but cannot be removed: ${fault}`,
      }

    const pool = missing?.kind === 'pool' ? missing.id : missingCanaryPool(kind, id, after)
    if (pool === undefined)
      return { line: entry.lineOf(''), text: `${entryTitle(entry)}: ${fault}` }
    const problem = poolProblem(pool)
    return problem === null
      ? []
      : { line: lineOfPool(entry, pool), text: `${entryTitle(entry)}: ${problem}` }
  })
}

/**
 * A canary splits traffic between two pools, which its id and its field `to` name. Returns the
 * first of them that is missing or switched off. Returns undefined for other kinds, and for an
 * invalid canary, which is not in `after`.
 */
function missingCanaryPool(kind: string, id: string, after: RulesByKind): string | undefined {
  const canary = kind === 'canary' ? after(kind).get(id)?.rule : undefined
  const isMissing = (pool: string) => !after('pool').has(pool) || after('pool').get(pool)?.rule.off
  const { to } = canary ?? {}
  return canary && [id, String(to)].find(isMissing)
}

/**
 * Returns the line on which the entry names the pool: in one of its paths, in `to`, or in `pool`.
 */
function lineOfPool(entry: Entry, pool: string): number {
  const { paths = [], to } = entry.fields as SiteSpec
  const pathNumber = paths.findIndex(path => path.pool === pool)
  if (pathNumber >= 0) return entry.lineOf(`paths.${pathNumber}.pool`)
  return entry.lineOf(String(to) === pool ? 'to' : 'pool')
}
