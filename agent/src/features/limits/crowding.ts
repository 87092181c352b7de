import type { Logger } from '../../lib/logger.ts'
import type { Count } from '../../model/njs-types.ts'
import type { Clock } from '../../os/clock.ts'

/**
 * njs/src/limits/handlers/limit-verdict.ts counts refusals under this prefix, followed by the id of
 * the limit.
 */
const HIT = 'crowded '
const SHOWN_MS = 60_000

/**
 * Tracks and logs the requests that are refused because nginx has no room to count new visitors
 * (see njs/src/limits/handlers/limit-room.ts).
 */
export class Crowding {
  /** The number of requests refused since the agent started. */
  refused = 0
  freeBytes: number | undefined
  readonly #clock: Pick<Clock, 'now'>
  readonly #logger: Logger
  /** The time of each limit's last refusal. */
  readonly #refusedAt = new Map<string, number>()

  constructor({ clock, logger }: { readonly clock: Pick<Clock, 'now'>; readonly logger: Logger }) {
    this.#clock = clock
    this.#logger = logger
  }

  /** The limits that have lately had no room. */
  get limits(): string[] {
    const since = this.#clock.now() - SHOWN_MS
    for (const [id, at] of this.#refusedAt) if (at < since) this.#refusedAt.delete(id)
    return [...this.#refusedAt.keys()].sort()
  }

  note(hits: readonly Count[], freeBytes: number | undefined): void {
    this.freeBytes = freeBytes
    for (const [key, count] of hits.filter(([name]) => name.startsWith(HIT))) {
      const limit = key.slice(HIT.length)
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
