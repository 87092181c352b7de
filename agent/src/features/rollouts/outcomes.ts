/** The outcomes of the requests for each name and path at one gateway, in the form that the leader gets. Pure. */
import { z } from 'zod'
import type { OutcomeCounts, SiteCounts } from '../traffic/feature.ts'

/** The counts of one name or path, by `OUTCOME_AT`. Members of other versions depend on these positions. */
export type Outcomes = Readonly<z.output<typeof outcomes>>
export const OUTCOME_AT = { good: 0, errors: 1, missing: 2, refusals: 3, redirects: 4 } as const
export const NO_OUTCOMES: Outcomes = [0, 0, 0, 0, 0]

/** The keys are `SITE`, `SITE NAME`, `SITE /PATH`, and `SITE /FOLDER/*` for everything below a first segment. */
export type OutcomeReading = Readonly<Record<string, Outcomes>>

/** A reading has this many keys with the largest share of good responses, and as many with the largest share of bad ones. */
const RANKED_MAX = 300
const KEY_CHARS_MAX = 520
/** Keys are shown to operators, so they must be printable. */
const KEY = /^[!-~]+(?: [!-~]+)?$/

const count = z.number().min(0)
const outcomes = z.tuple([count, count, count, count, count])
export const outcomeReading = z
  .record(z.string().max(KEY_CHARS_MAX).regex(KEY), outcomes)
  .refine(reading => Object.keys(reading).length <= 4 * RANKED_MAX, 'too many names and paths')

/** @param sites a site may come several times, for several spans */
export function outcomeReadingOf(
  sites: Iterable<readonly [site: string, counts: SiteCounts]>,
): OutcomeReading {
  const sums = new Map<string, Outcomes>()
  const add = (key: string, counts: OutcomeCounts): void => {
    if (key.length <= KEY_CHARS_MAX && KEY.test(key))
      sums.set(key, sumOf([sums.get(key), outcomesOf(counts)]))
  }
  for (const [site, { names, paths }] of sites) {
    for (const [name, counts] of names) if (!name.startsWith('/')) add(`${site} ${name}`, counts)
    for (const [path, counts] of paths) {
      const folder = folderOf(path)
      add(site, counts)
      if (path.startsWith('/') && !path.endsWith('*')) add(`${site} ${path}`, counts)
      if (folder !== undefined) add(`${site} ${folder}*`, counts)
    }
  }
  const top = (countOf: (outcomes: Outcomes) => number) =>
    Array.from(sums, ([key, own]) => {
      const share = countOf(own) / Math.max(1, requestsOf(sums.get(siteOf(key)) ?? own))
      return { key, own, share }
    })
      .filter(({ share }) => share > 0)
      .sort((a, b) => b.share - a.share)
      .slice(0, RANKED_MAX)
  const kept = [...top(([good]) => good), ...top(own => requestsOf(own) - own[0])]
  return Object.fromEntries(kept.map(({ key, own }) => [key, own]))
}

/** Returns the first segment with its slashes, such as `/product/`. */
export function folderOf(path: string): string | undefined {
  return /^\/[^/]+\//.exec(path)?.[0]
}

export function siteOf(key: string): string {
  return key.split(' ', 1)[0] ?? ''
}

export function requestsOf([good, errors, missing, refusals, redirects]: Outcomes): number {
  return good + errors + missing + refusals + redirects
}

export function sumOf(all: readonly (Outcomes | undefined)[]): Outcomes {
  const at = (index: number): number => all.reduce((sum, own) => sum + (own?.[index] ?? 0), 0)
  return [at(0), at(1), at(2), at(3), at(4)]
}

/** A visitor who has given up counts as missing, like the 499 in the sums of a site. */
function outcomesOf(counts: OutcomeCounts): Outcomes {
  return [
    counts.succeededGet + counts.succeededOther,
    counts.serverErrors + counts.incomplete,
    counts.notFound + counts.clientErrors + counts.abandoned,
    counts.refused,
    counts.redirects,
  ]
}
