/**
 * Tracks the backends on which this gateway's latest attempts have all failed. This reveals the
 * dead backends of a pool without health checks, and backends that only this gateway cannot reach.
 *
 * A *streak* is a backend's run of failed attempts, and any successful attempt ends it. An attempt
 * is one try of a request on a backend. monitor.ts adds the attempts from the traffic log. The
 * monitor confirms a streak with a *probe*, which is a test connection, or with a request for the
 * backend's start page, `/`. Times are Unix seconds.
 */
import type { Counts } from '../collect/tally.ts'
import type { Backend, StartPages } from './start-pages.ts'

/** Tests whether a backend accepts a connection. Never rejects. */
export type Probe = (address: string) => Promise<{ passed: boolean; detail: string }>

/** A backend that responds with 5xx counts as failing after this many errors in a row. */
const ERRORS_MIN = 5
/** A backend is suspected of hanging after this many attempts without a response. */
const UNANSWERED_MIN = 3
/** A failure is forgotten after this time, unless there is new evidence. */
const KEPT_SECONDS = 60
const BACKENDS_MAX = 10_000
/** The maximum number of probes in one round. */
const PROBES_MAX = 50

interface Streak {
  readonly pool: string
  readonly address: string
  /** The number of consecutive failed attempts. */
  attempts: number
  /** How many of these attempts got no response. */
  unanswered: number
  /** The second of the last evidence of failure. */
  at: number
  /** Why the last probe failed. Empty if no probe has failed. */
  probeFailure: string
  /** Whether a request for the backend's start page has failed too. */
  hasFailedPage: boolean
}

export interface Failure {
  readonly attempts: number
  readonly cause: string
  /**
   * Whether the agent's own probe, or its request for the start page, has failed too. The agent
   * repeats that test until the backend is back.
   */
  readonly isConfirmed: boolean
  /** Whether some attempts got no response at all. */
  readonly isUnanswered: boolean
  /** Whether this gateway cannot even connect to the backend. */
  readonly isUnreachable: boolean
}

export class BackendFailures {
  /** The streaks by `POOL ADDRESS`, with the most recently probed last. */
  readonly #streaks = new Map<string, Streak>()

  /**
   * Adds a backend's attempts of the second `at`. `requests` is the number of attempts, `errors`
   * the number of those that failed, and `failed` the number of those that got no response.
   */
  add(
    server: { readonly pool: string; readonly address: string },
    at: number,
    { requests, errors, failed }: Pick<Counts, 'requests' | 'errors' | 'failed'>,
  ): void {
    const key = `${server.pool} ${server.address}`
    if (errors < requests) {
      this.#streaks.delete(key)
      return
    }
    const streak = this.#streaks.get(key) ?? {
      ...server,
      attempts: 0,
      unanswered: 0,
      at,
      probeFailure: '',
      hasFailedPage: false,
    }
    if (this.#streaks.size < BACKENDS_MAX) this.#streaks.set(key, streak)
    streak.attempts += requests
    streak.unanswered += failed
    streak.at = Math.max(streak.at, at)
  }

  /** Returns the backend's failure, or null if it is not failing. */
  of(pool: string, address: string | null): Failure | null {
    const streak = this.#streaks.get(`${pool} ${address}`)
    if (streak === undefined) return null
    const { attempts, unanswered, probeFailure, hasFailedPage } = streak
    const common = {
      attempts,
      isConfirmed: probeFailure !== '' || hasFailedPage,
      isUnanswered: unanswered > 0,
      isUnreachable: probeFailure !== '',
    }
    if (unanswered > 0) return { ...common, cause: probeFailure || 'no response' }
    if (attempts >= ERRORS_MIN) return { ...common, cause: `${attempts} errors in a row` }
    return hasFailedPage ? { ...common, cause: 'the request for / fails' } : null
  }

  /**
   * Records that a backend's start page fails, although no visitor's request has gone to that
   * backend. The backend counts as failing until its start page works again.
   */
  addFailedPage(backend: Backend, at: number): void {
    const key = `${backend.pool} ${backend.address}`
    if (this.#streaks.get(key)?.hasFailedPage || this.#streaks.size >= BACKENDS_MAX) return
    // No visitor's request was tried on this backend. The streak still starts with a few attempts, because problems.ts
    // reports a pool as down only after a minimum number of failed attempts.
    const counts = { attempts: UNANSWERED_MIN, unanswered: 0 }
    this.#streaks.set(key, { ...backend, ...counts, at, probeFailure: '', hasFailedPage: true })
  }

  /**
   * Returns the backends that accept connections but keep failing. The monitor then requests their
   * start pages.
   */
  suspects(): Backend[] {
    return [...this.#streaks.values()].filter(
      ({ attempts, unanswered, probeFailure, hasFailedPage }) =>
        (hasFailedPage || attempts >= ERRORS_MIN || unanswered >= UNANSWERED_MIN) &&
        probeFailure === '',
    )
  }

  /**
   * Applies the results of the start pages. If a backend's page fails, its streak is kept alive. If
   * the page failed before and works now, the streak ends.
   */
  applyStartPages(pages: Pick<StartPages, 'responds'>, now: number): void {
    for (const [key, streak] of this.#streaks) {
      const responds = pages.responds(streak)
      if (responds === false) Object.assign(streak, { at: now, hasFailedPage: true })
      else if (responds && streak.hasFailedPage) this.#streaks.delete(key)
    }
  }

  /**
   * Drops the streaks that are old, or whose backend has left its pool.
   * @param isListed whether the pool still sends requests to this backend
   */
  forget(now: number, isListed: (pool: string, address: string) => boolean): void {
    for (const [key, { pool, address, at }] of this.#streaks)
      if (Math.abs(now - at) > KEPT_SECONDS || !isListed(pool, address)) this.#streaks.delete(key)
  }

  /**
   * Probes the backends that did not respond. Without visitors, only a probe shows whether a
   * backend is still down.
   */
  async probe(probe: Probe, now: number): Promise<void> {
    const silent = [...this.#streaks].filter(([, { unanswered }]) => unanswered > 0)
    const probes = silent.slice(0, PROBES_MAX).map(async ([key, streak]) => {
      const { passed, detail } = await probe(streak.address)
      if (this.#streaks.get(key) !== streak) return
      this.#streaks.delete(key)
      if (!passed) this.#streaks.set(key, { ...streak, at: now, probeFailure: detail })
      // The probe has passed. If an earlier probe had failed, the backend is back, and its streak
      // stays deleted. Otherwise the streak is kept, because the backend may accept connections and
      // then hang or close them.
      else if (streak.probeFailure === '') this.#streaks.set(key, streak)
    })
    await Promise.all(probes)
  }
}
