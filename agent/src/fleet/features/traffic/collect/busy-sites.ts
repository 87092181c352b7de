/**
 * Tells nginx which sites are so busy that it should log only a sample of their successful requests
 * (traffic-http.conf). For each busy site the agent creates an empty directory with the site's
 * name, which this file calls a *marker*. The site's `server` block tests whether that directory
 * exists. Quiet sites log every request, because a sample would distort their share of errors.
 */
import { chmodSync, mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { parsedOrNull } from '../../../../shared/lib/parsed-or-null.ts'
import { busyMarkersOf } from '../../../../shared/nginx/traffic-logs.ts'
import type { Clock } from '../../../../shared/os/clock.ts'
import type { Tally } from './tally.ts'

/**
 * A site becomes busy at this many requests a second. It stays busy while it has at least half as
 * many.
 */
const BUSY_REQUESTS_PER_SECOND = 2_000
/** A marker is removed this long after the site was last busy. */
const MARKER_KEPT_MS = 10_000
/**
 * The log lines of one second arrive in several batches. So the request count of a second is kept
 * for this many seconds, and later batches add to it.
 */
const COUNT_KEPT_SECONDS = 3
/**
 * Matches the names that are safe as file names. Only these get a marker. The traffic log also has
 * the operator's own `server` blocks, which may have any name.
 */
const SITE_NAME = /^[\w*][\w.-]{0,252}$/

export class BusySites {
  readonly #directory: string
  readonly #clock: Pick<Clock, 'now'>
  /** The numbers of requests, by second and then by site. */
  readonly #requests = new Map<number, Map<string, number>>()
  readonly #busyUntil = new Map<string, number>()

  constructor(agentSocket: string, clock: Pick<Clock, 'now'>) {
    this.#directory = busyMarkersOf(agentSocket)
    this.#clock = clock
    this.clear()
  }

  /**
   * Counts a batch of requests from the traffic log, and updates the markers. A tally has the
   * counts of one second. Call this even with an empty batch, so that old markers are removed.
   */
  add(tallies: readonly Tally[]): void {
    for (const tally of tallies) this.#count(tally)
    for (const [name, until] of this.#busyUntil) {
      if (this.#clock.now() < until) continue
      this.#busyUntil.delete(name)
      parsedOrNull(() => rmSync(join(this.#directory, name), { recursive: true }))
    }
  }

  /**
   * Removes all markers. Here and below, `parsedOrNull` only catches and ignores errors of the file
   * system.
   */
  clear(): void {
    this.#busyUntil.clear()
    parsedOrNull(() => rmSync(this.#directory, { recursive: true }))
  }

  #count({ second, sites }: Tally): void {
    const sums = this.#requests.get(second) ?? new Map<string, number>()
    this.#requests.set(second, sums)
    for (const other of this.#requests.keys())
      if (Math.abs(other - second) > COUNT_KEPT_SECONDS) this.#requests.delete(other)

    for (const [name, { counts }] of sites) {
      const sum = (sums.get(name) ?? 0) + counts.requests
      sums.set(name, sum)
      const isMarked = this.#busyUntil.has(name)
      if (
        sum < (isMarked ? BUSY_REQUESTS_PER_SECOND / 2 : BUSY_REQUESTS_PER_SECOND) ||
        !SITE_NAME.test(name)
      )
        continue
      this.#busyUntil.set(name, this.#clock.now() + MARKER_KEPT_MS)

      // An error is ignored: without the marker, nginx merely logs every request.
      if (!isMarked) parsedOrNull(() => this.#mark(name))
    }
  }

  #mark(name: string): void {
    const marker = join(this.#directory, name)
    mkdirSync(marker, { recursive: true })
    // nginx's workers run as another user, and the agent's umask would deny them access.
    chmodSync(this.#directory, 0o711)
    chmodSync(marker, 0o755)
  }
}
