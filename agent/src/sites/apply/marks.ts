/**
 * Tracks which file owns which rule, for `raft-nginx apply`. Each rule that a file writes gets a
 * mark: the field `applied`, with the file's name and a digest of the rule. The name tells a later
 * run which rules the file may remove. The digest tells it whether somebody has edited a rule
 * since.
 *
 * An entry is one site, pool or rule of the file. The digest is made from the rule as a file would
 * write it (`declaredForm`).
 */
import type { RuleFields } from '../model/rules/api-types.ts'
import type { SiteSpec } from '../model/sites/site.ts'
import { canonicalJson, declaredDigest, declaredForm, type RulesByKind } from './declared.ts'
import type { Entry } from './file/entries.ts'
import type { Section } from './file/sections.ts'
import { isSameOwner, type Owner } from './owner.ts'
import { entryKey, entryTitle, MAINTENANCE_BY_FILE_SUFFIX, type PlanMessages } from './wanted.ts'

/** The value of a rule's field `applied`. Null removes the field. */
export type OwnerMark = NonNullable<RuleFields['applied']> | null

/** A stored rule that this file owns. */
export interface OwnedRule {
  readonly section: Section
  readonly id: string
  /** Whether the stored rule differs from what this file last wrote. */
  readonly wasEdited: boolean
}

interface OwnershipInput {
  readonly owner: Owner
  /** Whether the file may take entries from other files (`--take-over`). */
  readonly takesOver: boolean
  /** The entries whose rules the plan changes. */
  readonly changed: ReadonlySet<Entry>
  readonly before: RulesByKind
  readonly after: RulesByKind
}

/** Returns the stored rules that this file owns. */
export function findOwnedRules(
  sections: readonly Section[],
  owner: Owner,
  stored: RulesByKind,
): OwnedRule[] {
  return sections.flatMap(section =>
    [...stored(section.kind.name).values()].flatMap(entry => {
      const { applied } = entry.rule
      if (applied === undefined || !isSameOwner(owner, applied.file)) return []
      const wasEdited = !applied.digest.startsWith(
        declaredDigest(declaredForm(section, entry, stored)),
      )
      return { section, id: entry.id, wasEdited }
    }),
  )
}

/**
 * Returns the owner marks to change, by `kind/id`. A mark names the file that owns an entry. An entry that another
 * file owns keeps its mark, unless `--take-over` is given. Such an entry is reported as a mistake
 * if the plan would change it, and otherwise in a note.
 */
export function changedOwnerMarks(
  entries: readonly Entry[],
  input: OwnershipInput,
  messages: PlanMessages,
): Map<string, OwnerMark> {
  const { owner, takesOver, changed, before, after } = input
  const marks = new Map<string, OwnerMark>()
  const titlesByOtherFile = new Map<string, string[]>()
  for (const entry of entries) {
    const old = before(entry.section.kind.name).get(entry.id)?.rule.applied
    if (old === undefined || takesOver || isSameOwner(owner, old.file)) {
      const mark = ownerMark(entry, owner, after)
      if (canonicalJson(mark) !== canonicalJson(old ?? null)) marks.set(entryKey(entry), mark)
    } else if (changed.has(entry)) {
      const text = `${entryTitle(entry)} belongs to the file ${JSON.stringify(old.file)}. If this is that file, add --name with that name; to move the entry here, add --take-over`
      messages.mistakes.push({ line: entry.lineOf(''), text })
    } else {
      const titles = titlesByOtherFile.get(old.file) ?? []
      titles.push(entryTitle(entry))
      titlesByOtherFile.set(old.file, titles)
    }
  }
  messages.notes.push(...[...titlesByOtherFile].map(sharedNote))
  return marks
}

function sharedNote([file, [first, ...more]]: [string, string[]]): string {
  const subject = more.length === 0 ? `${first} belongs` : `${first} and ${more.length} more belong`
  return `${subject} to the file ${JSON.stringify(file)}, which may remove them; --take-over moves them here`
}

/**
 * Returns the mark for an entry, or null if the file does not own it. A purge never gets an owner,
 * because removing it later would bring the purged pages back. A rule that belongs to an imported
 * list (`source`) gets no owner either.
 */
function ownerMark({ section, id, given }: Entry, { name }: Owner, after: RulesByKind): OwnerMark {
  const stored = after(section.kind.name).get(id)
  if (name === null || stored === undefined || section.kind.name === 'purge' || 'source' in given)
    return null

  // A suffix of the digest records that the file itself has put the site into maintenance.
  const maintenanceSuffix = (given as SiteSpec).maintenance?.on ? MAINTENANCE_BY_FILE_SUFFIX : ''
  return {
    file: name,
    digest: declaredDigest(declaredForm(section, stored, after)) + maintenanceSuffix,
  }
}
