/**
 * Extends the reason for withdrawing a rollout with the HTTP status that visitors have received, as
 * in "12 % of 250 requests in 30 s failed (mostly status 502)". That reason is called a `Finding`.
 * The rollout's comparisons of traffic only count classes of statuses, such as 5xx. So each gateway
 * also reports its latest unsuccessful requests (`ownStatuses`), and the leader collects them
 * during a stage (`StatusCollector`).
 */
import { z } from 'zod'
import { groupBy } from '../../lib/pure/group-by.ts'
import type { Json } from '../../lib/pure/json-type.ts'
import type { FleetTraffic } from '../traffic/feature.ts'
import { type Finding, STATUS_SIGNALS } from './finding.ts'

/**
 * A gateway reports at most this many requests, and at most `PER_OUTCOME` for one site and outcome.
 */
const REPORTED_MAX = 200
const PER_OUTCOME = 20
/**
 * A gateway reports the requests of the last 3 seconds. The leader asks once a second, so no period
 * is skipped.
 */
const RECENT_MS = 3_000
/** The leader keeps this many of the reported requests. */
const KEPT_MAX = 5_000

/**
 * Maps the classes of responses in sites/traffic ("outcomes") to the classes that a rollout
 * compares ("signals").
 */
const SIGNAL_BY_OUTCOME = {
  serverErrors: 'errors',
  refused: 'refusals',
  redirects: 'redirects',
  notFound: 'missing',
  clientErrors: 'missing',
  abandoned: 'missing',
} as const

/** The unsuccessful requests that a gateway reports to the leader. */
export const seenStatuses = z
  .array(
    z.object({
      site: z.string().max(253),
      // `name` is the request's host name.
      name: z.string().max(253),
      path: z.string().max(253),
      signal: z.enum(STATUS_SIGNALS),
      status: z.int(),
    }),
  )
  .max(REPORTED_MAX)

export type SeenStatus = Json<typeof seenStatuses>[number]

/** Returns this gateway's latest unsuccessful requests for these sites. */
export function ownStatuses(
  traffic: Pick<FleetTraffic, 'latest'>,
  sites: readonly string[],
): SeenStatus[] {
  const found: SeenStatus[] = []
  for (const site of sites) {
    for (const outcome of Object.keys(SIGNAL_BY_OUTCOME) as (keyof typeof SIGNAL_BY_OUTCOME)[]) {
      const limit = Math.min(PER_OUTCOME, REPORTED_MAX - found.length)
      for (const { name, path, status } of traffic.latest(site, outcome, RECENT_MS, limit))
        found.push({ site, name, path, signal: SIGNAL_BY_OUTCOME[outcome], status })
    }
  }
  // A request with an overlong name or path would make the leader reject the whole report.
  return found.filter(request => seenStatuses.element.safeParse(request).success)
}

export class StatusCollector {
  #seen: readonly SeenStatus[] = []

  add(seen: readonly SeenStatus[]): void {
    this.#seen = [...this.#seen, ...seen].slice(-KEPT_MAX)
  }

  /** Appends the most frequent status among the finding's requests to the finding's text. */
  appendStatus(finding: Finding): Finding {
    const { key, signal, text } = finding
    if (key === undefined) return finding
    const requests = this.#seen.filter(
      request => request.signal === signal && matches(key, request),
    )
    const byFrequency = [...groupBy(requests, ({ status }) => status)].sort(
      ([, a], [, b]) => b.length - a.length,
    )
    if (byFrequency[0] === undefined) return finding

    const [commonestStatus] = byFrequency[0]
    const mostly = byFrequency.length > 1 ? 'mostly ' : ''
    return { ...finding, text: `${text} (${mostly}status ${commonestStatus})` }
  }
}

/**
 * Whether a finding is about this request. The finding's `key` names its requests: `SITE`,
 * `SITE HOSTNAME`, `SITE /PATH`, or a prefix that ends with `*`.
 */
function matches(key: string, { site, name, path }: SeenStatus): boolean {
  if (key.endsWith('*')) return `${site} ${path}`.startsWith(key.slice(0, -1))
  return [site, `${site} ${name}`, `${site} ${path}`].includes(key)
}
