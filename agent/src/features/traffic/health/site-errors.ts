/** Tells a site that answers errors from one with a stray error, by its latest requests on this gateway. Times are Unix seconds. */

export const ERROR_LIMITS = {
  /**
   * A site is failing if it has this many errors, and they are at least this share of its requests.
   */
  errors: 5,
  share: 0.05,
  /**
   * The window is this many seconds. On a quiet site it grows until it has `requests` requests or
   * reaches `secondsMax`.
   */
  seconds: 10,
  requests: 100,
  secondsMax: 60,
  /**
   * A site fails entirely if it has this many errors within `seconds`, and they are this share of
   * its requests.
   */
  total: { errors: 10, share: 0.95 },
} as const

const SITES_MAX = 10_000

interface Second {
  readonly at: number
  requests: number
  errors: number
}

export interface Errors {
  readonly requests: number
  readonly errors: number
}

export interface ErrorRate extends Errors {
  /** Whether nearly all of the latest requests have failed. */
  readonly isTotal: boolean
}

export class SiteErrors {
  /** The counts of each site by second, the newest first. */
  readonly #bySite = new Map<string, Second[]>()
  readonly #changedAt = new Map<string, number>()

  /** The change may have fixed the site, so earlier errors no longer show that it is down. */
  noteChange(site: string, now: number): void {
    if (this.#bySite.has(site)) this.#changedAt.set(site, now)
  }

  add(site: string, at: number, { requests, errors }: Errors): void {
    const seconds = this.#bySite.get(site) ?? []
    if (this.#bySite.size < SITES_MAX) this.#bySite.set(site, seconds)
    const found = seconds.findIndex(second => second.at <= at)
    const same = seconds[found]
    if (same?.at === at) {
      same.requests += requests
      same.errors += errors
    } else seconds.splice(found < 0 ? seconds.length : found, 0, { at, requests, errors })
  }

  /** The sites that answer errors now. Forgets what is too old to matter. */
  failing(now: number): Map<string, ErrorRate> {
    const failing = new Map<string, ErrorRate>()
    for (const [site, seconds] of this.#bySite) {
      // Drops seconds that lie in the future because the clock was set back.
      while ((seconds[0]?.at ?? now) > now + ERROR_LIMITS.seconds) seconds.shift()
      while ((seconds.at(-1)?.at ?? now) < now - ERROR_LIMITS.secondsMax) seconds.pop()
      if (seconds.length === 0) for (const map of [this.#bySite, this.#changedAt]) map.delete(site)
      const found = judge(seconds, now, this.#changedAt.get(site) ?? 0)
      if (found !== null) failing.set(site, found)
    }
    return failing
  }
}

function judge(seconds: readonly Second[], now: number, changedAt: number): ErrorRate | null {
  const isOld = ({ at }: Second): boolean => at < now - ERROR_LIMITS.seconds
  const lastError = seconds.find(({ errors }) => errors > 0)
  if (lastError === undefined) return null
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
  return isFailing
    ? {
        requests,
        errors,
        isTotal: isTotal(seconds.filter(each => !isOld(each) && each.at > changedAt)),
      }
    : null
}

function isTotal(seconds: readonly Second[]): boolean {
  const requests = seconds.reduce((sum, each) => sum + each.requests, 0)
  const errors = seconds.reduce((sum, each) => sum + each.errors, 0)
  const [latest] = seconds
  if (latest === undefined || latest.errors === 0) return false
  return errors >= ERROR_LIMITS.total.errors && errors >= requests * ERROR_LIMITS.total.share
}
