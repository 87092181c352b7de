/**
 * Finds the sites whose pages used to work on this gateway and now get 403 or 404, for example
 * after a failed deployment. monitor.ts adds the requests of each second, and reports the result.
 *
 * A path is *known* if it has had a successful GET since the site's last change. Only failures of
 * known paths are counted, so the 404s of a scanner are ignored. The first such failure starts a
 * *streak*: a record of the site's failures and successes, which lasts until the site recovers. The
 * start page is the path `/`. Times are Unix seconds.
 *
 * A `SiteTally` has a site's requests of one second. The tally groups the requests by *outcome*,
 * such as `notFound`, and has the busiest paths and the last log lines for each outcome. The
 * *catalog* is a summary of the stored sites.
 */

import type { Backend } from '../../pools/feature.ts'
import type { Catalog, KnownSite } from '../catalog.ts'
import type { Outcome } from '../collect/by-path-tally.ts'
import type { SiteTally } from '../collect/tally.ts'
import { type ParsedLine, sampleOf } from '../requests/parse.ts'
import { isFileFailure } from '../requests/site-cause.ts'
import type { BackendWatch } from './backend-watch.ts'

const LIMITS = {
  /**
   * A site is reported if its streak has at least `failures` failures, has lasted for `seconds`, and at least the
   * fraction `share` of the streak's requests have failed.
   */
  failures: 5,
  seconds: 10,
  share: 0.75,
  /**
   * A site is reported only if its start page fails, or if this many other pages do, because a single page may have
   * been removed on purpose.
   */
  pages: 3,
  /**
   * A site stops counting as down after this time without a failure. A load balancer sends no visitors to a gateway on
   * which the site is down. Without this limit, no request could succeed there, and the site would stay down for ever.
   */
  downSeconds: 60,
} as const
/** The number of known paths, and of host names, that are remembered for a site. */
const KEPT_MAX = 100
/**
 * Once a streak has this many failures, its counts are halved, so that older requests have less
 * weight.
 */
const REQUESTS_MAX = 100
/** The outcomes under which a 403 or 404 can be counted. */
const FAILURE_OUTCOMES: readonly Outcome[] = ['notFound', 'clientErrors', 'refused']
/**
 * Matches the path of an image, script or other static file. nginx may go on serving those while
 * the application is broken, so on a site with backends, a request for such a file does not count
 * as a success.
 */
const ASSET = /\.(?!html?$|php$)\w+$/

/** The state of a site with lost pages. */
export interface LostPagesState {
  /** The statuses that the pages get: 403, 404 or both. */
  readonly statuses: readonly number[]
  /** Whether the last failure is recent enough for the site to count as down. */
  readonly isDown: boolean
}

/** The requests since a page began to fail. */
interface Streak {
  readonly since: number
  readonly paths: Set<string>
  readonly statuses: Set<number>
  readonly firstClient: string
  /** The second of the last failure. */
  at: number
  /** The numbers of failed and of successful requests in the streak. */
  failed: number
  served: number
  /**
   * Whether the failures probably affect all visitors. That is so if nginx itself cannot serve a
   * file, or if more than one client has had a failure. Otherwise a backend may just be refusing
   * one client, for example because of a revoked key.
   */
  affectsAllVisitors: boolean
  /** The backend that has responded to a request for `/` with 403 or 404, if any. */
  backend: Backend | null
  /** Whether the streak has reached `LIMITS`. The flag then stays set until the streak ends. */
  isFailing: boolean
}

/** The host names and paths that have worked since the site's change at the log index `index`. */
interface SiteState {
  readonly index: number
  readonly names: Set<string>
  readonly paths: Set<string>
  streak: Streak | null
}

export class LostPages {
  readonly #bySite = new Map<string, SiteState>()

  /** Adds a site's requests of the second `at`. */
  add(name: string, at: number, tally: SiteTally, { sites }: Catalog): void {
    const site = sites.get(name)
    if (site === undefined) return
    let state = this.#bySite.get(name)
    if (state?.index !== site.index)
      state = { index: site.index, names: new Set(), paths: new Set(), streak: null }
    this.#bySite.set(name, state)

    for (const outcome of FAILURE_OUTCOMES) {
      const paths = tally.outcomes.get(outcome)?.paths ?? []
      if (!paths.some(([path]) => state.paths.has(path))) continue
      const sample = sampleOf(tally, outcome)
      // Each line of the sample stands for this many requests.
      const requests = paths.reduce((sum, [, count]) => sum + count, 0) / sample.length
      for (const line of sample)
        if (isLost(state, site, line)) addFailure(state, site, line, { at, requests })
    }
    addSuccesses(state, site, tally)
  }

  /**
   * Returns the backends that have given visitors a 403 or 404 for `/`. The monitor then requests
   * `/` from these backends itself.
   */
  suspects(): Backend[] {
    return [...this.#bySite.values()].flatMap(({ streak }) =>
      streak?.backend && streak.failed >= LIMITS.failures ? streak.backend : [],
    )
  }

  /**
   * Ends a streak if the agent's own request for `/` has succeeded on the streak's backend. The
   * site has then recovered, or it refuses only some queries or clients.
   */
  applyStartPages(pages: Pick<BackendWatch, 'responds'>): void {
    for (const state of this.#bySite.values()) {
      const backend = state.streak?.backend
      if (backend && pages.responds(backend, 400)) state.streak = null
    }
  }

  /**
   * Returns the failing sites, and forgets all that is known about a site whose settings have
   * changed.
   */
  failing(now: number, { sites }: Catalog): Map<string, LostPagesState> {
    const failing = new Map<string, LostPagesState>()
    for (const [name, { index, paths, streak }] of this.#bySite) {
      if (sites.get(name)?.index !== index) this.#bySite.delete(name)
      else if (streak !== null) {
        streak.isFailing ||= isOutage(streak, paths.size)
        const isDown = now - streak.at <= LIMITS.downSeconds
        if (streak.isFailing) failing.set(name, { statuses: [...streak.statuses].sort(), isDown })
      }
    }
    return failing
  }
}

/** Whether a streak has enough failures, duration and failing pages to be reported. */
function isOutage(streak: Streak, knownPaths: number): boolean {
  const { since, at, failed, served, paths, affectsAllVisitors } = streak
  if (failed < LIMITS.failures || at - since < LIMITS.seconds) return false
  if (failed < LIMITS.share * (failed + served)) return false
  return paths.has('/') || (affectsAllVisitors && paths.size >= Math.min(LIMITS.pages, knownPaths))
}

/**
 * Whether a GET of a known page got 403 or 404, either from a backend or because nginx could not
 * serve a file. Refusals by rules do not count.
 */
function isLost({ names, paths }: SiteState, { settings }: KnownSite, line: ParsedLine): boolean {
  const { status, method, rule, name, path } = line
  if ((status !== 403 && status !== 404) || method !== 'GET' || rule !== null) return false
  if (!names.has(name) || !paths.has(path)) return false
  return backendOf(line) !== undefined || (settings !== undefined && isFileFailure(settings, line))
}

/** Returns the backend that sent the line's status, or undefined if nginx itself did. */
function backendOf({ attempts, status }: ParsedLine): string | undefined {
  return attempts.find(attempt => attempt.status === status)?.backend
}

function addFailure(
  state: SiteState,
  site: KnownSite,
  line: ParsedLine,
  { at, requests }: { readonly at: number; readonly requests: number },
): void {
  state.streak ??= {
    since: at,
    paths: new Set(),
    statuses: new Set(),
    firstClient: line.client,
    at,
    failed: 0,
    served: 0,
    affectsAllVisitors: false,
    backend: null,
    isFailing: false,
  }
  const { streak } = state
  const address = backendOf(line)
  streak.at = at
  streak.failed += requests
  remember(streak.paths, line.path)
  streak.statuses.add(line.status)
  streak.affectsAllVisitors ||= address === undefined || line.client !== streak.firstClient
  // `mainPool` is the pool that serves `/`.
  if (line.path === '/' && address && site.mainPool)
    streak.backend ??= { pool: site.mainPool, address }
}

/**
 * Remembers the names and paths that work. Also ends the site's streak if one of the failing pages
 * works again, or if most requests succeed.
 */
function addSuccesses(state: SiteState, site: KnownSite, { outcomes }: SiteTally): void {
  const { names = [], paths = [] } = outcomes.get('succeededGet') ?? {}
  for (const [name] of names) remember(state.names, name)
  for (const [path] of paths) remember(state.paths, path)
  const { streak } = state
  if (streak === null) return

  for (const [path, count] of [...paths, ...(outcomes.get('succeededOther')?.paths ?? [])])
    if (site.pools.length === 0 || !ASSET.test(path)) streak.served += count
  if (streak.served > streak.failed || paths.some(([path]) => streak.paths.has(path)))
    state.streak = null
  else if (streak.failed > REQUESTS_MAX) {
    streak.failed /= 2
    streak.served /= 2
  }
}

/**
 * Adds a host name or path to a set. If the set is then too large, its oldest entry is dropped,
 * except for the path `/`.
 */
function remember(texts: Set<string>, text: string): void {
  texts.delete(text)
  texts.add(text)
  if (texts.size <= KEPT_MAX) return
  const [oldest = '', next = ''] = texts
  texts.delete(oldest === '/' ? next : oldest)
}
