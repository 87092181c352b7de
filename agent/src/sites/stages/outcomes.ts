/**
 * Counts the responses of one gateway by host name and by path, in five classes: good, errors,
 * missing (4xx, unless a rule has refused the request), refusals and redirects. During a rollout
 * the gateway sends these counts to the leader (sample.ts), which tests them in path-comparison.ts.
 * For example, 40 good responses and two 404s:
 *
 *     { 'shop.example /cart': [40, 0, 2, 0, 0] }
 */
import { z } from 'zod'
import type { OutcomeCounts, SiteCounts } from '../traffic/feature.ts'

/**
 * The five counts of one host name or path. `OUTCOME_INDEX` has the position of each count. The
 * order must not change, because agents of other versions read these arrays.
 */
export type Outcomes = Readonly<z.output<typeof outcomes>>
export const OUTCOME_INDEX = { good: 0, errors: 1, missing: 2, refusals: 3, redirects: 4 } as const
export const NO_OUTCOMES: Outcomes = [0, 0, 0, 0, 0]

/**
 * A "reading" has all counts of one gateway. The keys are `SITE`, `SITE HOSTNAME`, `SITE /PATH`,
 * and `SITE /FOLDER/*` for everything below a first path segment.
 */
export type OutcomeReading = Readonly<Record<string, Outcomes>>

/**
 * A reading keeps this many keys with the largest share of good responses, and this many keys with
 * the largest share of bad responses. A share is relative to all requests of the key's site.
 */
const RANKED_MAX = 300
const KEY_CHARS_MAX = 520
/** Keys are shown to operators, so they must be printable. */
const KEY = /^[!-~]+(?: [!-~]+)?$/

const count = z.number().min(0)
const outcomes = z.tuple([count, count, count, count, count])
export const outcomeReading = z
  .record(z.string().max(KEY_CHARS_MAX).regex(KEY), outcomes)
  .refine(reading => Object.keys(reading).length <= 4 * RANKED_MAX, 'too many names and paths')

/**
 * Builds a gateway's reading from its traffic counters.
 * @param sites the counters of each site. A site may appear several times, once for each span of
 * time. Its counters are then added up.
 */
export function outcomeReadingOf(
  sites: Iterable<readonly [site: string, counts: SiteCounts]>,
): OutcomeReading {
  const sums = new Map<string, Outcomes>()
  const add = (key: string, counts: OutcomeCounts): void => {
    if (key.length <= KEY_CHARS_MAX && KEY.test(key))
      sums.set(key, sumOf([sums.get(key), outcomesOf(counts)]))
  }

  for (const [site, { names, paths }] of sites) {
    // A host name that begins with a slash is skipped, because its key would look like that of a
    // path.
    for (const [name, counts] of names) if (!name.startsWith('/')) add(`${site} ${name}`, counts)
    for (const [path, counts] of paths) {
      const folder = folderOf(path)
      add(site, counts)
      if (path.startsWith('/') && !path.endsWith('*')) add(`${site} ${path}`, counts)
      if (folder !== undefined) add(`${site} ${folder}*`, counts)
    }
  }

  const topKeysBy = (countOf: (outcomes: Outcomes) => number) =>
    Array.from(sums, ([key, counts]) => {
      const share = countOf(counts) / Math.max(1, requestsOf(sums.get(siteOf(key)) ?? counts))
      return { key, counts, share }
    })
      .filter(({ share }) => share > 0)
      .sort((a, b) => b.share - a.share)
      .slice(0, RANKED_MAX)
  const kept = [
    ...topKeysBy(([good]) => good),
    ...topKeysBy(counts => requestsOf(counts) - counts[OUTCOME_INDEX.good]),
  ]
  return Object.fromEntries(kept.map(({ key, counts }) => [key, counts]))
}

/** Returns the first segment of a path with its slashes, such as `/product/` for `/product/7`. */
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
  const totalAt = (index: number): number =>
    all.reduce((sum, counts) => sum + (counts?.[index] ?? 0), 0)
  return [totalAt(0), totalAt(1), totalAt(2), totalAt(3), totalAt(4)]
}

/**
 * Reduces the traffic counters to the five classes. A request that the visitor has abandoned (499)
 * counts as missing, as in the totals of a site. `OutcomeCounts` has the finer classes of
 * sites/traffic.
 */
function outcomesOf(counts: OutcomeCounts): Outcomes {
  return [
    counts.succeededGet + counts.succeededOther,
    counts.serverErrors + counts.incomplete,
    counts.notFound + counts.clientErrors + counts.abandoned,
    counts.refused,
    counts.redirects,
  ]
}
