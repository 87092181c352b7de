/**
 * The servers on which this gateway's latest attempts have all failed. That finds the dead servers of a pool without checks,
 * and those that only this gateway cannot reach. Times are Unix seconds.
 */
import type { Counts } from '../collect/tally.ts'

/** Whether a server accepts a connection. Never rejects. */
export type Probe = (address: string) => Promise<{ passed: boolean; detail: string }>

/** A server that responds, but with 5xx, fails after so many in a row. */
const ERRORS_MIN = 5
/** Without a further sign, a failure is forgotten after this time. */
const KEPT_SECONDS = 60
const SERVERS_MAX = 10_000
/** in one round */
const PROBES_MAX = 50

interface Streak {
  readonly pool: string
  readonly address: string
  /** in a row */
  attempts: number
  unanswered: number
  at: number
  /** why the last probe has failed; empty if none has */
  refusal: string
}

export interface Failure {
  readonly attempts: number
  readonly cause: string
}

export class ServerFailures {
  /** by `POOL ADDRESS`; the one that was probed last is at the end */
  readonly #streaks = new Map<string, Streak>()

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
      refusal: '',
    }
    if (this.#streaks.size < SERVERS_MAX) this.#streaks.set(key, streak)
    streak.attempts += requests
    streak.unanswered += failed
    streak.at = Math.max(streak.at, at)
  }

  /** Null unless it fails. */
  of(pool: string, address: string | null): Failure | null {
    const { attempts = 0, unanswered = 0, refusal } = this.#streaks.get(`${pool} ${address}`) ?? {}
    if (unanswered > 0) return { attempts, cause: refusal || 'no response' }
    return attempts < ERRORS_MIN ? null : { attempts, cause: `${attempts} errors in a row` }
  }

  /** @param isListed whether the pool still sends requests to this server */
  forget(now: number, isListed: (pool: string, address: string) => boolean): void {
    for (const [key, { pool, address, at }] of this.#streaks)
      if (Math.abs(now - at) > KEPT_SECONDS || !isListed(pool, address)) this.#streaks.delete(key)
  }

  /** Without visitors, only this shows that a server is still dead, or is back. */
  async probe(probe: Probe, now: number): Promise<void> {
    const silent = [...this.#streaks].filter(([, { unanswered }]) => unanswered > 0)
    const probes = silent.slice(0, PROBES_MAX).map(async ([key, streak]) => {
      const { passed, detail } = await probe(streak.address)
      if (this.#streaks.get(key) !== streak) return
      this.#streaks.delete(key)
      if (!passed) this.#streaks.set(key, { ...streak, at: now, refusal: detail })
      // One that has always accepted connections may hang, or close them.
      else if (streak.refusal === '') this.#streaks.set(key, streak)
    })
    await Promise.all(probes)
  }
}
