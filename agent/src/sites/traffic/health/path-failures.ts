/**
 * Finds a host name or a path of a site that used to work on this gateway, and now fails every
 * request. A broken `/checkout` may be too small a share of the site's traffic to raise its error
 * rate. monitor.ts queues each site that has had a failure, and calls `examineDueSites` once a
 * second. Times are Unix seconds.
 *
 * An *error* is a 5xx status or a response that broke off. A *failure* is an error or a 404.
 */
import type { ByPath, OutcomeCounts, SiteCounts } from '../by-path.ts'

const PATH_LIMITS = {
  /**
   * A name or path is failing if it has this many failures and no success in the last 20 s, or in
   * the last 60 s.
   */
  failures: 5,
  seconds: [20, 60],
  /**
   * A name or path counts as having worked if it had this many successes in the last
   * `beforeSeconds`. These must also be at least `share` of the site's successes.
   */
  successes: 10,
  beforeSeconds: 590,
  share: 0.01,
} as const

/** The maximum number of sites examined in one second. The others wait their turn. */
const SITES_MAX = 5
/** A site is examined once it has been in the queue for this long. */
const WAIT_SECONDS = 5
/** Only printable names and paths are reported, because they are shown to operators. */
const PRINTABLE = /^[!-~]+$/

export interface PathFailure {
  /** A host name, or a path with its leading slash. */
  readonly text: string
  /** True if the requests get errors, false if they get 404. */
  readonly hasErrors: boolean
}

export class PathFailures {
  /** The current failure of each site. */
  readonly failing = new Map<string, PathFailure>()
  readonly #byPath: Pick<ByPath, 'counts'>
  /** The time at which each site was queued for examination, the oldest first. */
  readonly #queue = new Map<string, number>()

  /** The sites for which `allowExpiry` was called. */
  readonly #expiringSites = new Set<string>()

  constructor(byPath: Pick<ByPath, 'counts'>) {
    this.#byPath = byPath
  }

  /** Queues a site that has had an error or a 4xx status. */
  enqueue(site: string, now: number): void {
    if (!this.#queue.has(site)) this.#queue.set(site, now)
  }

  /**
   * Lets the site's failure expire without a successful request. Call this if a change may have
   * fixed the site, or if the checks of its backends will show its recovery.
   */
  allowExpiry(site: string): void {
    if (this.#queue.has(site)) this.#expiringSites.add(site)
  }

  /** Examines the sites that are due, and updates `failing`. A failing site is queued again. */
  examineDueSites(now: number): void {
    let examined = 0
    for (const [site, since] of this.#queue) {
      if (Math.abs(now - since) < WAIT_SECONDS || examined++ >= SITES_MAX) break
      this.#queue.delete(site)
      const found = this.#findFailure(site, now) ?? this.#unresolvedFailure(site, now)
      if (found === undefined) {
        this.failing.delete(site)
        this.#expiringSites.delete(site)
      } else {
        this.failing.set(site, found)
        this.enqueue(site, now)
      }
    }
  }

  /**
   * Returns the site's previous failure if it must stay reported. Visitors may stop requesting a
   * broken name or path, and that is no recovery. So a failure with errors stays until a request
   * gets a response without an error, or until `allowExpiry` is called. A failure with 404s does
   * not stay.
   */
  #unresolvedFailure(site: string, now: number): PathFailure | undefined {
    const known = this.failing.get(site)
    if (!known?.hasErrors || this.#expiringSites.has(site)) return undefined
    const from = now - Math.max(...PATH_LIMITS.seconds)
    const { names, paths } = this.#byPath.counts(site, from, now + 1)
    const counts = (known.text.startsWith('/') ? paths : names).get(known.text)
    const hasResponded = counts && successesOf(counts) + counts.redirects + counts.notFound > 0
    return hasResponded ? undefined : known
  }

  #findFailure(site: string, now: number): PathFailure | undefined {
    const { seconds, beforeSeconds } = PATH_LIMITS
    const failing = seconds.flatMap(length =>
      alwaysFailingNamesAndPaths(this.#byPath.counts(site, now - length, now + 1)),
    )
    if (failing.length === 0) return undefined
    // Errors are reported for as long as they last. The report of a 404 expires, because the page
    // may be gone for good.
    const known = this.failing.get(site)
    const lasting = failing.find(({ text, hasErrors }) => hasErrors && text === known?.text)
    const before = this.#byPath.counts(site, now - beforeSeconds, now + 1)
    return lasting ?? failing.find(({ text }) => hasWorked(before, text))
  }
}

function successesOf({ succeededGet, succeededOther }: OutcomeCounts): number {
  return succeededGet + succeededOther
}

/** Returns the names and paths that have enough failures, and neither a success nor a redirect. */
function alwaysFailingNamesAndPaths({ names, paths }: SiteCounts): PathFailure[] {
  return [...names, ...paths].flatMap(([text, counts]) => {
    // `incomplete` counts the responses that broke off.
    const errors = counts.serverErrors + counts.incomplete
    const fails = errors + counts.notFound >= PATH_LIMITS.failures
    if (!fails || successesOf(counts) + counts.redirects > 0 || !PRINTABLE.test(text)) return []
    return { text, hasErrors: errors >= counts.notFound }
  })
}

/** Whether the name or path had enough successes, both in number and as a share of the site's. */
function hasWorked({ names, paths }: SiteCounts, text: string): boolean {
  const all = text.startsWith('/') ? paths : names
  const textCounts = all.get(text)
  if (textCounts === undefined || successesOf(textCounts) < PATH_LIMITS.successes) return false
  const total = [...all.values()].reduce((sum, counts) => sum + successesOf(counts), 0)
  return successesOf(textCounts) >= PATH_LIMITS.share * total
}
