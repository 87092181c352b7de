/** Compares two views of the same visit, and describes the differences for a failed test. */
import { titleOf } from '../../sites/site/transparency/exchanges.ts'
import type { Difference } from './corrected.ts'
import type { View, Visit } from './visits.ts'

/** If one of these differs, most other fields do too. */
const DECISIVE = ['error', 'status', 'backend']
const EXAMPLES_MAX = 3

export function differencesOf(visit: Visit, before: View, after: View): Difference[] {
  const differs = (field: string) => before[field] !== after[field]
  const decisive = DECISIVE.find(differs)
  const fields = decisive ? [decisive] : Object.keys({ ...before, ...after }).filter(differs)
  return fields.map(field => ({ ...visit, field, before, after }))
}

/** One text for each field and kind of change, with examples from different sites. */
export function describe(differences: readonly Difference[]): string[] {
  const groups = new Map<string, Difference[]>()
  for (const difference of differences) {
    const title = `${difference.field}: ${changeOf(difference)}`
    if (!groups.has(title)) groups.set(title, [])
    groups.get(title)?.push(difference)
  }
  return [...groups].map(([title, all]) => {
    const bySite = [...new Map(all.map(each => [each.site, each])).values()]
    const sites = bySite.slice(0, 12).map(({ site }) => site)
    const head = `${title}, in ${all.length} visits of ${bySite.length} sites: ${sites.join(' ')}`
    return [head, ...bySite.slice(0, EXAMPLES_MAX).map(exampleOf)].join('\n')
  })
}

function changeOf({ field, before, after }: Difference): string {
  if (DECISIVE.includes(field)) return `${before[field]} became ${after[field]}`
  if (before[field] === undefined) return 'is new'
  return after[field] === undefined ? 'is gone' : 'has changed'
}

function exampleOf({ site, spec, scheme, exchange, field, before, after }: Difference): string {
  const shown = (view: View) => `${JSON.stringify(view[field])}`.slice(0, 200)
  return [
    `  ${scheme}://${site}: ${shown(before)} became ${shown(after)}`,
    `    exchange ${titleOf(exchange)}`,
    `    site ${spec.slice(0, 400)}`,
  ].join('\n')
}
