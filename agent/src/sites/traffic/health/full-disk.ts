/**
 * Finds the sites whose requests fail because the disk for nginx's temporary files is full. nginx
 * then responds with 500 to an upload that it cannot store, and breaks off a response that it
 * cannot buffer. While the disk is nearly full, the limits on uploads respond with 503. Times are
 * Unix seconds.
 */

import type { SiteTally } from '../collect/tally.ts'
import { sampleOf } from '../requests/parse.ts'

/** A site is reported after this many failures, with at most `QUIET_SECONDS` between two. */
const FAILURES_MIN = 3
const QUIET_SECONDS = 60

type Space = 'enough' | 'short' | 'full'

export class FullDisk {
  readonly #bySite = new Map<string, { readonly failures: number; readonly at: number }>()
  #space: Space = 'enough'

  /**
   * Adds a site's requests of the second `at`.
   * @param buffersResponses whether nginx may write the site's responses to temporary files
   */
  add(site: string, at: number, tally: SiteTally, buffersResponses: boolean): void {
    const isFull = this.#space === 'full'
    const uploads = sampleOf(tally, 'serverErrors').filter(
      ({ limitedBy, status, attempts }) =>
        limitedBy === 'upload space' || (isFull && status === 500 && attempts.length === 0),
    )
    const downloads = isFull && buffersResponses ? tally.outcomes.get('incomplete')?.lines : []
    const failures = uploads.length + (downloads?.length ?? 0)
    if (failures > 0)
      this.#bySite.set(site, { at, failures: failures + (this.#bySite.get(site)?.failures ?? 0) })
  }

  /**
   * Returns the failing sites. A load balancer stops sending their visitors, so a site stays failing
   * without requests for as long as the disk is full.
   * @param space null if it is not known at the moment
   */
  failing(now: number, space: Space | null): string[] {
    const hasGainedRoom = space === 'enough' || (space === 'short' && this.#space === 'full')
    this.#space = space ?? this.#space
    for (const [site, { at, failures }] of this.#bySite) {
      const lasts = this.#space === 'full' && failures >= FAILURES_MIN
      if (hasGainedRoom || (now - at > QUIET_SECONDS && !lasts)) this.#bySite.delete(site)
    }
    // Failures from a time without a report wait for the next one.
    if (this.#space === 'enough') return []
    return [...this.#bySite].flatMap(([site, { failures }]) =>
      failures < FAILURES_MIN ? [] : site,
    )
  }
}
