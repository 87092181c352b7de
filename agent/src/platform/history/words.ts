/** How the journal, the command line and the page put changes into words. */
import type { Author, Change, ChangedObject, KindCounts } from './api-types.ts'

const VERBS = ['added', 'changed', 'removed'] as const
/** More objects are counted, not named. */
const NAMED_MAX = 3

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

/** Such as `changed site shop.example`, or `redirect: 2 added, 195 removed`. */
export function summaryOf({ counts, objects }: Pick<Change, 'counts' | 'objects'>): string {
  if (totalOf(counts) === objects.length && objects.length <= NAMED_MAX)
    return objects.map(({ verb, kind, id }) => `${verb} ${kind} ${id}`).join(', ')
  const ofKind = (each: KindCounts[number]): string =>
    VERBS.filter(verb => each[verb] > 0)
      .map(verb => `${each[verb].toLocaleString('en-US')} ${verb}`)
      .join(', ')
  return counts.map(each => `${each.kind}: ${ofKind(each)}`).join('; ')
}
