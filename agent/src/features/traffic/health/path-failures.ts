/** Finds a name or a path that has worked on this gateway, and now fails every request. Times are Unix seconds. */
import type { ByPath, OutcomeCounts, SiteCounts } from '../by-path.ts'

const PATH_LIMITS = {
  /** It takes so many failures and no success, within the shorter or the longer time. */
  failures: 5,
  seconds: [20, 60],
  /** It has worked if it had so many successes in this time before, and this share of the site's. */
  successes: 10,
  beforeSeconds: 590,
  share: 0.01,
} as const

/** In one second; the others wait their turn. */
const SITES_MAX = 5
const REST_SECONDS = 5
const PRINTABLE = /^[!-~]+$/

export interface PathFailure {
  /** a name, or a path with its first slash */
  readonly text: string
  /** false: it gets 404 */
  readonly hasErrors: boolean
}

export class PathFailures {
  /** by site */
  readonly failing = new Map<string, PathFailure>()
  readonly #byPath: Pick<ByPath, 'counts'>
  /** By site, the oldest first: since when it waits to be looked at. */
  readonly #waiting = new Map<string, number>()

  constructor(byPath: Pick<ByPath, 'counts'>) {
    this.#byPath = byPath
  }

  /** The site has had an error or a 4xx status. */
  suspect(site: string, now: number): void {
    if (!this.#waiting.has(site)) this.#waiting.set(site, now)
  }

  judge(now: number): void {
    let looks = 0
    for (const [site, since] of this.#waiting) {
      if (Math.abs(now - since) < REST_SECONDS || looks++ >= SITES_MAX) break
      this.#waiting.delete(site)
      const found = this.#look(site, now)
      if (found === undefined) this.failing.delete(site)
      else {
        this.failing.set(site, found)
        this.suspect(site, now)
      }
    }
  }

  #look(site: string, now: number): PathFailure | undefined {
    const { seconds, beforeSeconds } = PATH_LIMITS
    const failing = seconds.flatMap(length =>
      failingIn(this.#byPath.counts(site, now - length, now + 1)),
    )
    if (failing.length === 0) return undefined
    // Errors stay a problem while they last. A 404 ends as one, since the page may be gone for good.
    const known = this.failing.get(site)
    const lasting = failing.find(({ text, hasErrors }) => hasErrors && text === known?.text)
    const before = this.#byPath.counts(site, now - beforeSeconds, now + 1)
    return lasting ?? failing.find(({ text }) => hasWorked(before, text))
  }
}

function successesOf({ succeededGet, succeededOther }: OutcomeCounts): number {
  return succeededGet + succeededOther
}

function failingIn({ names, paths }: SiteCounts): PathFailure[] {
  return [...names, ...paths].flatMap(([text, counts]) => {
    const errors = counts.serverErrors + counts.incomplete
    const fails = errors + counts.notFound >= PATH_LIMITS.failures
    if (!fails || successesOf(counts) + counts.redirects > 0 || !PRINTABLE.test(text)) return []
    return { text, hasErrors: errors >= counts.notFound }
  })
}

function hasWorked({ names, paths }: SiteCounts, text: string): boolean {
  const all = text.startsWith('/') ? paths : names
  const own = all.get(text)
  if (own === undefined || successesOf(own) < PATH_LIMITS.successes) return false
  const total = [...all.values()].reduce((sum, each) => sum + successesOf(each), 0)
  return successesOf(own) >= PATH_LIMITS.share * total
}
