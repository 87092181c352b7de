/** What the leader would refuse, each at its line of the file. */
import type { RuleFault } from '../../model/rules/api-types.ts'
import type { SiteSpec } from '../../model/sites/site.ts'
import type { Stored } from './declared.ts'
import type { Entry } from './file/entries.ts'
import type { Mistake } from './file/mistakes.ts'
import { didYouMean } from './file/typed.ts'
import { nameOf, titleOf, type Wanted } from './wanted.ts'

interface Situation {
  readonly entries: readonly Entry[]
  readonly wanted: ReadonlyMap<string, Wanted>
  readonly after: Stored
  /** Without a cluster, pools that the file lacks are assumed to exist. */
  readonly isOffline: boolean
}

export function mistakesOf(
  faults: readonly RuleFault[],
  { entries, wanted, after, isOffline }: Situation,
): Mistake[] {
  // Such a pool is missing only because of a mistake that is named already.
  const inFile = new Set(
    entries
      .filter(entry => !wanted.has(nameOf(entry)) || !after(entry.section.kind.name).has(entry.id))
      .map(nameOf),
  )
  const poolProblem = (pool: string): string | null => {
    if (after('pool').has(pool)) return `the pool ${pool} is off`
    if (isOffline || inFile.has(`pool/${pool}`) || inFile.has(`site/${pool}`)) return null
    const meant = didYouMean(pool, [...after('pool').keys()])
    return `there is no pool ${pool}${meant.startsWith(',') ? meant : '; add it below pools:'}`
  }
  return faults.flatMap(({ kind, id, fault }) => {
    const entry = wanted.get(`${kind}/${id}`)?.entry
    if (entry === undefined)
      return {
        line: 1,
        text: `${kind} ${id} is no longer in the file, but cannot be removed: ${fault}`,
      }
    const [, pool] = /^there is no pool (\S+);/.exec(fault) ?? []
    if (pool === undefined) return { line: entry.lineOf(''), text: `${titleOf(entry)}: ${fault}` }
    const problem = poolProblem(pool)
    return problem === null
      ? []
      : { line: lineOfPool(entry, pool), text: `${titleOf(entry)}: ${problem}` }
  })
}

function lineOfPool(entry: Entry, pool: string): number {
  const { paths = [], to } = entry.fields as SiteSpec
  const at = paths.findIndex(path => path.pool === pool)
  return entry.lineOf(at >= 0 ? `paths.${at}.pool` : String(to) === pool ? 'to' : 'pool')
}
