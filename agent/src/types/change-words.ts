/** How the journal, the command line and the page put changes into words. */
import { thousands } from '../lib/pure/format.ts'
import type { Author, Change, ChangedObject, KindCounts } from './changes.ts'

const VERBS = ['added', 'changed', 'removed'] as const
/** More objects are counted, not named. */
const NAMED_MAX = 3
const SUMMARY_LENGTH_MAX = 300
const LISTED_MAX = 10

export function verbOf({ before, after }: ChangedObject): (typeof VERBS)[number] {
  if (before === null) return 'added'
  return after === null ? 'removed' : 'changed'
}

/** Such as `root@gw1` or `token deploy`. */
export function authorText({ kind, name, accessor = '', host, address }: Author): string {
  if (kind === 'token') return `token ${name || accessor.slice(0, 8)}`
  if (kind === 'user') return `${name}@${host}`
  if (kind === 'agent') return `agent ${name}`
  return kind === 'cluster' ? 'the cluster' : `unverified at ${address ?? host}`
}

export function countsOf(objects: Iterable<ChangedObject>): KindCounts {
  const byKind = new Map<string, Record<(typeof VERBS)[number], number>>()
  for (const object of objects) {
    const counts = byKind.get(object.kind) ?? { added: 0, changed: 0, removed: 0 }
    counts[verbOf(object)]++
    byKind.set(object.kind, counts)
  }
  return Array.from(byKind, ([kind, counts]) => ({ kind, ...counts }))
}

export function totalOf(counts: KindCounts): number {
  return counts.reduce((sum, { added, changed, removed }) => sum + added + changed + removed, 0)
}

/** What a list of changes says about these objects. The summary is such as `changed site shop.example`, or counts them. */
export function outlineOf(
  all: readonly ChangedObject[],
): Pick<Change, 'summary' | 'counts' | 'objects'> {
  const counts = countsOf(all)
  const objects = all
    .slice(0, LISTED_MAX)
    .map(object => ({ kind: object.kind, id: object.id, verb: verbOf(object) }))
  const named = joinedIfShort(objects.map(({ verb, kind, id }) => `${verb} ${kind} ${id}`))
  return { summary: named ?? countsText(counts), counts, objects }
}

export function joinedIfShort(phrases: readonly string[]): string | null {
  if (phrases.length > NAMED_MAX) return null
  const text = phrases.join(', ')
  return text.length <= SUMMARY_LENGTH_MAX ? text : null
}

/** Such as `redirect: 2 added, 195 removed; site: 1 changed`. */
export function countsText(counts: KindCounts): string {
  const ofKind = (each: KindCounts[number]): string =>
    VERBS.filter(verb => each[verb] > 0)
      .map(verb => `${thousands(each[verb])} ${verb}`)
      .join(', ')
  return counts.map(each => `${each.kind}: ${ofKind(each)}`).join('; ')
}

/** The summary; that of an undo or rollback begins with what it has taken back. */
export function titleOf({ summary, undoes, rollsBackTo }: Change): string {
  if (undoes !== undefined) return `undo of ${undoes}: ${summary}`
  return rollsBackTo === undefined ? summary : `rollback to ${rollsBackTo}: ${summary}`
}
