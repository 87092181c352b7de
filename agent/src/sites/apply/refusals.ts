/**
 * Turns the faults that the leader's checks find in a plan of `raft-nginx apply` into mistakes with
 * a line of the file. A missing pool gets a message of its own, with a suggestion.
 *
 * An entry is one site, pool or rule of the file. A fault names a refused rule and the reason.
 */
import type { ReviewFault } from '../changes/plan/review.ts'
import type { SiteSpec } from '../model/sites/site.ts'
import type { RulesByKind } from './declared.ts'
import type { Entry } from './file/entries.ts'
import type { Mistake } from './file/mistakes.ts'
import { didYouMean } from './file/typed.ts'
import { entryKey, entryTitle, type WantedRule } from './wanted.ts'

interface RefusalContext {
  readonly entries: readonly Entry[]
  /** The rules that the file's entries produce, by `kind/id`. */
  readonly wanted: ReadonlyMap<string, WantedRule>
  /** The rules as they will be after the plan. */
  readonly after: RulesByKind
  /** Without a cluster, pools that the file lacks are assumed to exist. */
  readonly isOffline: boolean
}

export function faultsToMistakes(
  faults: readonly ReviewFault[],
  { entries, wanted, after, isOffline }: RefusalContext,
): Mistake[] {
  // These entries have produced no rule, because of a mistake that is already reported. If another
  // entry uses the pool of such a failed entry, the missing pool is not reported as a second
  // mistake.
  const failedEntries = new Set(
    entries
      .filter(
        entry => !wanted.has(entryKey(entry)) || !after(entry.section.kind.name).has(entry.id),
      )
      .map(entryKey),
  )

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
