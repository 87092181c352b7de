/**
 * Decides which sites are failing on this gateway, by the share of errors among their latest
 * requests. An *error* is a 5xx status or a response that broke off. A stray error is not enough.
 * monitor.ts adds the counts of each second, and calls `failing` once a second.
 *
 * If the last requests of a failing site were all errors and no more visitors come, the site stays
 * failing, until a request succeeds or the monitor calls `allowExpiry`. Times are Unix seconds.
 */

export const ERROR_LIMITS = {
  /**
   * A site is failing if it has this many errors, and they are at least this share of its requests.
   */
  errors: 5,
  share: 0.05,
  /**
   * Errors are counted over the last `seconds`. On a quiet site, that period is extended until it
   * has `requests` requests or is `secondsMax` long.
   */
  seconds: 10,
  requests: 100,
  secondsMax: 60,
  /**
   * A site's failure is total (`isTotal`) if it has this many errors within `seconds`, and they are
   * this share of its requests.
   */
  total: { errors: 10, share: 0.95 },
} as const

const SITES_MAX = 10_000
/**
 * nginx may go on failing for this long after a fix, for example until its reload. So errors up to
 * this long after `allowExpiry` may expire too.
 */
const FIX_SECONDS = 5

export interface ErrorCounts {
  requests: number
  errors: number
}

type SecondCounts = ErrorCounts & { readonly at: number }

export interface ErrorRate extends ErrorCounts {
  /** Whether nearly all of the latest requests have failed. */
  readonly isTotal: boolean
}

export class SiteErrors {
  /** The counts of each site by second, the newest first. */
  readonly #bySite = new Map<string, SecondCounts[]>()
  /** When each site's settings or backends last changed. */
  readonly #changedAt = new Map<string, number>()
  /** The failing sites whose latest second has only errors. They stay failing without visitors. */
  readonly #unresolved = new Map<string, ErrorCounts>()
  /** When `allowExpiry` was last called for each site. */
  readonly #expiryAllowedAt = new Map<string, number>()

  /**
   * Lets the site's errors so far expire without a successful request. Call this if a change may
   * have fixed the site, or if the checks of its backends will show its recovery.
   */
  allowExpiry(site: string, now: number): void {
    this.#unresolved.delete(site)
    if (this.#bySite.has(site)) this.#expiryAllowedAt.set(site, now)
  }

  /**
   * Records a change of the site. The change may be a fix, so only the requests after the change count towards
   * `isTotal`.
   */
  noteChange(site: string, now: number): void {
    if (this.#bySite.has(site)) this.#changedAt.set(site, now)
  }

  add(site: string, at: number, { requests, errors }: ErrorCounts): void {
    if (errors < requests) this.#unresolved.delete(site)
    const seconds = this.#bySite.get(site) ?? []
    if (this.#bySite.size < SITES_MAX) this.#bySite.set(site, seconds)

    // Seconds may arrive out of order, so the right place in the list is searched.
    const position = seconds.findIndex(second => second.at <= at)
    const same = seconds[position]
    if (same?.at === at) {
      same.requests += requests
      same.errors += errors
    } else seconds.splice(position < 0 ? seconds.length : position, 0, { at, requests, errors })
  }

  /** Returns the sites that are failing now, and forgets the seconds that are too old to matter. */
  failing(now: number): Map<string, ErrorRate> {
    const failing = new Map<string, ErrorRate>()
    for (const [site, errors] of this.#unresolved) failing.set(site, { ...errors, isTotal: false })
    for (const [site, seconds] of this.#bySite) {
      this.#prune(site, seconds, now)
      const rate = errorRateIfFailing(seconds, now, this.#changedAt.get(site) ?? 0)
      const [latest] = seconds
      if (rate === null || latest === undefined) continue
      failing.set(site, rate)
      const mayExpire = latest.at <= (this.#expiryAllowedAt.get(site) ?? 0) + FIX_SECONDS
      if (latest.errors === latest.requests && !mayExpire) this.#unresolved.set(site, rate)
    }
    return failing
  }

  #prune(site: string, seconds: SecondCounts[], now: number): void {
    // Drops seconds that lie in the future because the clock was set back.
    while ((seconds[0]?.at ?? now) > now + ERROR_LIMITS.seconds) seconds.shift()
    while ((seconds.at(-1)?.at ?? now) < now - ERROR_LIMITS.secondsMax) seconds.pop()
    if (seconds.length === 0)
      for (const map of [this.#bySite, this.#changedAt, this.#expiryAllowedAt]) map.delete(site)
  }
}

/** Returns the site's error rate if it exceeds `ERROR_LIMITS`, else null. */
function errorRateIfFailing(
  seconds: readonly SecondCounts[],
  now: number,
  changedAt: number,
): ErrorRate | null {
  const isOld = ({ at }: SecondCounts): boolean => at < now - ERROR_LIMITS.seconds
  const lastError = seconds.find(({ errors }) => errors > 0)
  if (lastError === undefined) return null
  // A site has recovered if its latest second with requests had a success.
  const hasRecovered = lastError !== seconds[0] || lastError.errors < lastError.requests
  if (hasRecovered && isOld(lastError)) return null

  let requests = 0
  let errors = 0
  for (const second of seconds) {
    if (isOld(second) && requests >= ERROR_LIMITS.requests) break
    requests += second.requests
    errors += second.errors
  }

  const isFailing = errors >= ERROR_LIMITS.errors && errors >= requests * ERROR_LIMITS.share
  if (!isFailing) return null
  const recentSinceChange = seconds.filter(second => !isOld(second) && second.at > changedAt)
  return { requests, errors, isTotal: isTotal(recentSinceChange) }
}

function isTotal(seconds: readonly SecondCounts[]): boolean {
  const requests = seconds.reduce((sum, second) => sum + second.requests, 0)
  const errors = seconds.reduce((sum, second) => sum + second.errors, 0)
  const [latest] = seconds
  if (latest === undefined || latest.errors === 0) return false
  return errors >= ERROR_LIMITS.total.errors && errors >= requests * ERROR_LIMITS.total.share
}
