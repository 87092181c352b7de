/**
 * Defines `FleetTraffic`, which answers queries about the traffic of visitors on all gateways (the fleet), for `top`,
 * the web page and rollouts. Requests to the key-value store are counted elsewhere, in sites/status.
 *
 * Each agent reads the traffic log of its own nginx (collect/), and intake.ts passes the counts on:
 *
 *     last-week/          a week of counts, in SQLite
 *     metrics.ts          counters for /metrics
 *     by-path.ts          an hour of counts by host name and by path
 *     request-sample.ts   successful requests, which are replayed against a change
 *     stream-clients.ts   the same for TCP and UDP sites
 *     requests/           the latest requests, for `site logs`
 *     health/             problems for /status and /v1/fleet
 *
 * The member that gets a query asks each gateway for its *part*: that gateway's counts and problems. Members respond at
 * `GET /v1/traffic/self`. Edges are connected to the members in a tree,
 * and their parts are merged on the way up (edge-part.ts). replies.ts adds the parts up. Nothing goes through the Raft
 * log, so queries work without a leader.
 *
 * A query asks for an *overview*, such as a table of all sites, or for the *detail* of one site,
 * pool, backend, gateway or group. A token's *scopes*, such as `site:shop.example`, limit what its
 * caller may see. The *catalog* is a summary of the stored sites and pools. What must never happen: a gateway that does not respond looks like a gateway without requests; a
 * token that is limited to some sites sees the traffic of others; memory or disk use grows with
 * what visitors send; the agent's event loop waits for the history.
 */

import type { Clock } from '../../lib/os/clock.ts'
import type { Gather } from '../../platform/gather/gather.ts'
import { type Query as AskGateways, byRole } from '../../platform/gather/topic.ts'
import type { ServingProblem } from '../../types/gateways/serving-status.ts'
import type { SiteJudge } from '../model/health/site.ts'
import type { Range } from '../model/traffic/api-types.ts'
import type { ByPath } from './by-path.ts'
import { type Catalog, groupsOf, withCanaries } from './catalog.ts'
import type { Outcome } from './collect/by-path-tally.ts'
import { type EdgePart, edgeTrafficTopic, type TimedQuery, toEdgePart } from './edge-part.ts'
import type { Monitor } from './health/monitor.ts'
import type { GatheredParts } from './health/row-health.ts'
import type { Intake, IntakeOptions } from './intake.ts'
import type { History } from './last-week/history.ts'
import type { HistoryResult } from './last-week/types.ts'
import type { Totals } from './metrics.ts'
import {
  type GatewayPart,
  gatewayPartSchema,
  PART_PATH,
  silentGateways,
  toQueryString,
} from './part.ts'
import { buildDetail, buildOverview } from './replies.ts'
import { FleetRequests } from './requests/fleet-requests.ts'
import { type ParsedLine, parseLine } from './requests/parse.ts'
import { buildOwnUsage, mergeUsage, USAGE_SITES_MAX, type Usage, usageTopic } from './usage.ts'
import { CallerView, type Query, type Subject } from './view.ts'
import { spanWindow, windowOf } from './window.ts'

export interface TrafficOptions
  extends Pick<
    IntakeOptions,
    'totals' | 'byPath' | 'sample' | 'streamClients' | 'recent' | 'catalog'
  > {
  readonly clock: Pick<Clock, 'wallMs'>
  readonly gather: Gather
  readonly hasNginx: boolean
  readonly history: Pick<History, 'read'>
  readonly monitor: Monitor
  readonly intake: Pick<Intake, 'problem' | 'catchUp' | 'close'>
}

/** The sites and pools whose requests a rollout compares. */
interface Compared {
  /** Null selects all HTTP sites. */
  readonly sites: readonly string[] | null
  readonly pools: readonly string[]
  /** The sites and pools that count even then, as `site NAME` and `pool NAME`. */
  readonly named?: readonly string[]
}

/**
 * The counts of this gateway in one period of time. `rows` has the totals of each site and pool,
 * and `lostSeconds` the time during which requests may have gone uncounted.
 */
interface SpanReading extends Pick<HistoryResult, 'rows' | 'lostSeconds'> {
  /** The period in Unix seconds, by this gateway's clock. */
  readonly span: readonly [from: number, end: number]
}

/** For each time range, how long a reply is cached for other callers with the same query. */
const CACHE_MS: Readonly<Record<Range, number>> = {
  '1m': 250,
  '5m': 500,
  '1h': 1_000,
  '24h': 2_000,
  '7d': 2_000,
}
/**
 * A reply that was slow to compute is cached longer: for this multiple of the time that it took, up
 * to `CACHE_MS_MAX`. So repeated queries cannot keep the members busy.
 */
const CACHE_FACTOR = 4
const CACHE_MS_MAX = 4_000
/** The maximum number of distinct queries that are running or whose replies are cached. */
export const TRAFFIC_QUERIES_MAX = 64
/** How long a query waits for a member's part. */
const PART_WAIT_MS = 4_000
/**
 * How long to wait for a member that did not respond last time. The request continues in the
 * background. If the request succeeds, the next query waits the full time again.
 */
const SLOW_MEMBER_WAIT_MS = 300
/**
 * Two clocks that differ by less than this count as equal, because the travel time of a query could
 * explain the difference.
 */
const SKEW_MS_MIN = 2_000

const NO_SITES: SiteJudge = () => null

export class FleetTraffic {
  readonly monitor: Monitor
  readonly totals: Totals
  readonly byPath: ByPath
  readonly requests: FleetRequests
  readonly intake: TrafficOptions['intake']
  /** Asks the gateways how the stored sites are doing. The sites feature replaces this default. */
  judgeSites: (token: string | null) => Promise<SiteJudge> = async () => NO_SITES
  readonly #options: TrafficOptions
  /** The replies that are being computed or are cached, by query string. */
  readonly #replies = new Map<string, Promise<string>>()
  readonly #askForParts: AskGateways<TimedQuery, GatewayPart, EdgePart>
  readonly #askUsage: AskGateways<readonly string[], Usage>

  constructor(options: TrafficOptions) {
    this.#options = options
    this.monitor = options.monitor
    this.totals = options.totals
    this.byPath = options.byPath
    this.intake = options.intake
    this.requests = new FleetRequests({ ...options, uncounted: () => this.#uncountedReason() })
    // `gather.topic` registers a kind of query, and returns the function that sends it to the
    // gateways.
    this.#askUsage = options.gather.topic(usageTopic(sites => this.ownUsage(sites)))
    this.#askForParts = options.gather.topic<TimedQuery, GatewayPart, EdgePart>({
      // Only a member may ask the other gateways. An edge that asks gets only its own response.
      isForMembers: true,
      own: ({ now, ...query }) => this.ownPart(query, now),
      members: {
        request: ({ now, ...query }) => ({
          path: `${PART_PATH}?${toQueryString(query)}&now=${now}`,
          timeoutMs: 2 * PART_WAIT_MS,
          parse: gatewayPartSchema.parse,
          // A response is ignored if it comes from another node than the one that was asked.
          senderOf: ({ node }) => node,
        }),
        patience: { firstMs: PART_WAIT_MS, againMs: SLOW_MEMBER_WAIT_MS },
      },
      edges: edgeTrafficTopic(query => this.#ownEdgePart(query)),
    })
  }

  /** Returns what a token with these scopes may see. */
  async viewOf(scopes: Query['scopes']): Promise<CallerView> {
    return new CallerView(scopes, await this.#options.catalog())
  }

  /**
   * Returns an error message if the query names a gateway or a group that does not exist, else
   * null.
   */
  async unknownSubjectError({ gateway, group }: Subject): Promise<string | null> {
    const { gather, catalog } = this.#options
    if (group !== undefined && !(await catalog()).groups?.names.includes(group))
      return 'group: must name a group; see "raft-nginx group list"'
    if (gateway === undefined || gather.roleOf(gateway) !== null) return null
    return 'gateway: must name a member or an edge; see "raft-nginx gateway list"'
  }

  /**
   * Returns the JSON of an overview or a detail, or null if there are too many queries.
   * @param token the caller's token. It is passed on to the other members if the agents have no
   * credentials of their own.
   */
  reply(query: Query, token: string | null): Promise<string> | null {
    const key = toQueryString(query)
    const cached = this.#replies.get(key)
    if (cached !== undefined || this.#replies.size >= TRAFFIC_QUERIES_MAX) return cached ?? null

    const askedAt = performance.now()
    const reply = this.#gatherParts(query, token).then(gathered =>
      JSON.stringify(
        query.by === undefined ? buildDetail(gathered) : buildOverview(gathered, query.by),
      ),
    )

    const scheduleExpiry = (): void => {
      const costMs = Math.min(CACHE_MS_MAX, CACHE_FACTOR * (performance.now() - askedAt))
      setTimeout(() => this.#replies.delete(key), Math.max(CACHE_MS[query.range], costMs)).unref()
    }
    reply.then(scheduleExpiry, scheduleExpiry)
    this.#replies.set(key, reply)
    return reply
  }

  /**
   * Returns this gateway's counts and problems for a query. If this gateway's clock roughly agrees
   * with the clock of the querying member, that member's time is used, so that all gateways cover
   * the same seconds.
   * @param askedAt Unix milliseconds, by the clock of the querying member
   */
  async ownPart(query: Query, askedAt: number): Promise<GatewayPart> {
    const { gather, clock, history, monitor, totals } = this.#options
    const now = Math.abs(clock.wallMs() - askedAt) < SKEW_MS_MIN ? askedAt : clock.wallMs()
    const view = await this.viewOf(query.scopes)
    // The window is the exact period to read, divided into time steps. `selectionOf` chooses the
    // sites, pools and backends to read.
    const window = windowOf(query.range, now, query.by === undefined)
    return {
      ...(await history.read({ ...view.selectionOf(query, totals.siteNames()), window })),
      node: gather.self,
      nginx: monitor.nginx,
      hasNginx: this.#hasNginx(),
      uncounted: this.#uncountedReason(),
      problems: monitor.problems.filter(
        problem => view.missingScopeFor(problem) === null && concernsQueriedSite(query, problem),
      ),
      failingServers: monitor.failingBackends().filter(({ pool }) => view.hasPool(pool)),
    }
  }

  /**
   * Returns this gateway's request counts in each of `spans`. The counts cover the given sites, the
   * given pools, and the sites that use these pools. A rollout uses the counts to decide whether
   * its change does harm.
   * @param spans time ranges in Unix seconds, by the clock of the querying member
   * @param askedAt the time of the query in Unix milliseconds, by the same clock
   */
  async ownSums(
    { sites, pools, named = [] }: Compared,
    spans: readonly (readonly [from: number, end: number])[],
    askedAt: number,
  ): Promise<SpanReading[]> {
    const { clock, history, intake, catalog } = this.#options
    const now = clock.wallMs()
    const skew = Math.abs(now - askedAt) < SKEW_MS_MIN ? 0 : Math.round((now - askedAt) / 1000)
    // Count the lines that nginx has logged so far.
    await intake.catchUp()
    const { pools: knownPools, sites: knownSites } = await catalog()
    const isStream = (site: string): boolean => knownSites.get(site)?.isStream === true

    // A rule for all hosts does not act on TCP and UDP sites, so their sessions say nothing about it.
    const isUnaffected = ({ of, name }: { of: string; name: string }): boolean => {
      if (sites !== null || named.includes(`${of} ${name}`)) return false
      const rowSites = of === 'site' ? [name] : (knownPools.get(name)?.sites ?? [])
      return rowSites.length > 0 && rowSites.every(isStream)
    }

    const sitesOfPools = pools.flatMap(pool => knownPools.get(pool)?.sites ?? [])
    // Select the rows to read. `of` is the kind of row, and null in `names` selects all.
    const rows = [
      { of: 'site', names: sites && [...new Set([...sites, ...sitesOfPools])] },
      { of: 'pool', names: withCanaries(pools, knownPools) },
    ] as const

    const readings: SpanReading[] = []
    for (const [from, end] of spans) {
      const window = spanWindow(from + skew, end + skew, now)
      // Only totals are read, without counts over time (`curve`) and without rankings (`notes`).
      const sums = await history.read({ window, rows, curve: null, notes: null, isOverview: false })
      const affected = sums.rows.filter(row => !isUnaffected(row))
      readings.push({ ...sums, rows: affected, span: [window.from, window.end] })
    }
    return readings
  }

  /**
   * Returns the host names, paths and sampled requests that have recently worked on these sites
   * (usage.ts), on the gateways that `among` selects. A gateway that does not respond is left out.
   */
  async usage(sites: readonly string[], among: (node: string) => boolean): Promise<Usage['sites']> {
    const batches = Array.from({ length: Math.ceil(sites.length / USAGE_SITES_MAX) }, (_, batch) =>
      sites.slice(batch * USAGE_SITES_MAX, (batch + 1) * USAGE_SITES_MAX),
    )
    const usages = batches.map(async batch => {
      const { responses } = await this.#askUsage(batch, { among })
      const reports = responses.flatMap(({ value }) => value ?? [])
      return mergeUsage(reports, batch).sites
    })
    return (await Promise.all(usages)).flat()
  }

  async ownUsage(sites: readonly string[]): Promise<Usage> {
    await this.intake.catchUp()
    const { clock, streamClients, catalog } = this.#options
    const now = Math.floor(clock.wallMs() / 1000)
    const clients = await streamClients.of(sites, await catalog(), now)
    return buildOwnUsage(this.#options, sites, now, clients)
  }

  /**
   * Returns up to `limit` requests of a site with this outcome, such as `serverErrors`, from those
   * that this gateway has counted in the last `ms`.
   */
  latest(site: string, outcome: Outcome, ms: number, limit: number): ParsedLine[] {
    const lines = this.#options.recent.of(site, ms).filter(kept => kept.outcome === outcome)
    return lines.slice(Math.max(0, lines.length - limit)).map(({ line }) => parseLine(line))
  }

  #hasNginx(): boolean {
    return this.#options.hasNginx || this.monitor.nginx !== 'unknown'
  }

  /**
   * Returns why this gateway's requests are not counted. Returns null if they are counted, or if
   * this host has no nginx.
   */
  #uncountedReason(): string | null {
    return this.#hasNginx() ? this.intake.problem : null
  }

  /** Collects the parts of the selected gateways, and lists the gateways that do not respond. */
  async #gatherParts(query: Query, token: string | null): Promise<GatheredParts> {
    const now = this.#options.clock.wallMs()
    const catalog = await this.#options.catalog()
    const among = (id: string): boolean => isGatewaySelected(query, id, catalog)
    const needsSites = (query.by ?? 'site') === 'site' || query.site !== undefined
    const [gathered, judge] = await Promise.all([
      this.#askForParts({ ...query, now }, { token, among }),
      // The figures are shown even while this node cannot read its rules.
      needsSites ? this.judgeSites(token).catch(() => NO_SITES) : NO_SITES,
    ])

    const { members, edges } = byRole(gathered)
    const parts = members.flatMap(({ value }) => value ?? [])
    // The parts of all edges arrive merged into one.
    const [edgeSum = null] = edges.flatMap(({ value, nodes }) =>
      value ? { ...value, names: nodes } : [],
    )
    return { query, now, catalog, parts, silent: silentGateways(gathered), edges: edgeSum, judge }
  }

  async #ownEdgePart({ now, ...query }: TimedQuery): Promise<EdgePart | null> {
    const { self: id } = this.#options.gather
    const catalog = await this.#options.catalog()
    if (!isGatewaySelected(query, id, catalog)) return null
    return toEdgePart(await this.ownPart(query, now), groupsOf(catalog, id), query)
  }
}

/** Whether the gateway `id` passes the query's filters `gateway` and `group`. */
function isGatewaySelected({ gateway, group }: Query, id: string, catalog: Catalog): boolean {
  return id === (gateway ?? id) && (group === undefined || groupsOf(catalog, id).includes(group))
}

/**
 * Whether a problem belongs in the response. A query about one site leaves out the problems of
 * other sites, so that they do not make a gateway look unhealthy.
 */
function concernsQueriedSite({ site }: Query, problem: ServingProblem): boolean {
  return site === undefined || (problem.site ?? site) === site
}
