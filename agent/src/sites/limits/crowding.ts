/**
 * Reports when nginx's shared memory is too full to count new visitors for a rate limit. nginx then
 * refuses those visitors (njs/src/limits/handlers/limit-room.ts), and the limit is called
 * *crowded*. counts.ts passes in what nginx has counted. This file logs a warning, and keeps the
 * figures for the status and the metrics.
 */

import type { Clock } from '../../lib/os/clock.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { Count } from '../../types/njs-types.ts'

/**
 * nginx reports these refusals in the same list as the hits of rules, under the key
 * `crowded LIMIT_ID` (njs/src/limits/handlers/limit-verdict.ts).
 */
const CROWDED_PREFIX = 'crowded '
/** A limit is reported as crowded for this long after its last refusal. */
const SHOWN_MS = 60_000

export class Crowding {
  /** The number of requests refused since the agent started. */
  refused = 0
  /** The free memory in nginx's zone for rate limits, if nginx has reported it. */
  freeBytes: number | undefined
  readonly #clock: Pick<Clock, 'now'>
  readonly #logger: Logger
  /** The time of each limit's last refusal. */
  readonly #refusedAt = new Map<string, number>()

  constructor({ clock, logger }: { readonly clock: Pick<Clock, 'now'>; readonly logger: Logger }) {
    this.#clock = clock
    this.#logger = logger
  }

  /** The ids of the limits that have recently refused a visitor for lack of memory. */
  get limits(): string[] {
    const since = this.#clock.now() - SHOWN_MS
    for (const [id, refusedAt] of this.#refusedAt) if (refusedAt < since) this.#refusedAt.delete(id)
    return [...this.#refusedAt.keys()].sort()
  }

  /**
   * Processes the hits that were just collected from nginx, and records the entries that count
   * refusals for lack of memory. It also records the zone's free memory.
   */
  recordRefusals(hits: readonly Count[], freeBytes: number): void {
    this.freeBytes = freeBytes
    for (const [key, count] of hits.filter(([name]) => name.startsWith(CROWDED_PREFIX))) {
      const limit = key.slice(CROWDED_PREFIX.length)
      if (!this.limits.includes(limit)) {
        this.#logger.warn(
          { limit },
          `the rate limit ${limit} refuses new visitors: nginx's memory has no room to count more visitors`,
        )
      }
      this.refused += count
      this.#refusedAt.set(limit, this.#clock.now())
    }
  }
}
