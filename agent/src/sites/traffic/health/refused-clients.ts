/**
 * Finds the TCP and UDP sites that have refused every client since their last change, for example
 * after a mistake in `--allow`. nginx logs such a session with a 4xx status, which is no error.
 * Bans do not count. Times are Unix seconds.
 *
 * A *regular* is a client that the site served before its change. A site that refuses only
 * strangers may be a private site that has had no visitors but scanners.
 */

import type { Catalog } from '../catalog.ts'
import type { Outcome } from '../collect/by-path-tally.ts'
import type { SiteTally } from '../collect/tally.ts'
import { sampleOf } from '../requests/parse.ts'

/** A site is reported after this many refusals over `seconds`, until `quietSeconds` pass without one. */
const LIMITS = { refusals: 5, seconds: 10, quietSeconds: 60 } as const
/** nginx may serve clients by the previous settings for this long after a change. */
const RELOAD_SECONDS = 10
const CLIENTS_MAX = 100

/** The sessions of a site since its change at the log index `index`. */
interface Sessions {
  readonly index: number
  readonly changedAt: number
  /** The clients that were served most recently, also before the change. */
  readonly served: Set<string>
  /** When the latest successful session began. nginx logs a session when it ends. */
  servedAt: number
  /** When a regular was first refused. */
  regularRefusedAt: number | null
  refusals: { readonly count: number; readonly since: number; readonly at: number } | null
}

export class RefusedClients {
  readonly #bySite = new Map<string, Sessions>()

  /** Adds a site's sessions of the second `at`. */
  add(site: string, at: number, tally: SiteTally): void {
    const sessions = this.#bySite.get(site)
    if (sessions === undefined) return
    const sample = (outcome: Outcome) => sampleOf(tally, outcome)

    for (const { client, rule } of [...sample('refused'), ...sample('clientErrors')]) {
      if (rule !== null) continue
      const { count = 0, since = at } = sessions.refusals ?? {}
      sessions.refusals = { count: count + 1, since, at }
      if (sessions.served.has(client)) sessions.regularRefusedAt ??= at
    }
    for (const { client, duration } of sample('succeededOther')) {
      sessions.servedAt = Math.max(sessions.servedAt, at - duration)
      sessions.served.delete(client)
      sessions.served.add(client)
      const [oldest = ''] = sessions.served
      if (sessions.served.size > CLIENTS_MAX) sessions.served.delete(oldest)
    }
  }

  /** Returns the sites that refuse everybody, each with whether it has refused a regular. */
  failing(now: number, { sites }: Catalog): Map<string, boolean> {
    for (const name of this.#bySite.keys())
      if (!sites.get(name)?.isStream) this.#bySite.delete(name)
    const failing = new Map<string, boolean>()
    for (const [name, { index, isStream }] of sites) {
      if (!isStream) continue
      const sessions = this.#sessionsSince(name, index, now)
      if (now - (sessions.refusals?.at ?? now) > LIMITS.quietSeconds) sessions.refusals = null
      if (refusesAll(sessions)) failing.set(name, sessions.regularRefusedAt !== null)
    }
    return failing
  }

  #sessionsSince(name: string, index: number, now: number): Sessions {
    const known = this.#bySite.get(name)
    if (known?.index === index) return known
    const sessions = {
      index,
      changedAt: now,
      served: known?.served ?? new Set<string>(),
      servedAt: Number.NEGATIVE_INFINITY,
      regularRefusedAt: null,
      refusals: null,
    }
    this.#bySite.set(name, sessions)
    return sessions
  }
}

function refusesAll({ refusals, servedAt, changedAt, regularRefusedAt }: Sessions): boolean {
  const { count = 0, since = 0, at = 0 } = refusals ?? {}
  if (count < LIMITS.refusals || at - since < LIMITS.seconds) return false
  return servedAt <= (regularRefusedAt ?? changedAt + RELOAD_SECONDS)
}
