/**
 * Adds this gateway's traffic and health to `/metrics`. `registerTraffic` writes the request
 * counters and latency histograms of each site, pool and backend. `registerHealth` writes gauges
 * for the state of nginx and for the monitor's problems. Metric names say `server` for a backend.
 *
 * A `Total` has the counters of one site, pool or backend since the agent started. The counters are
 * in the array `sums`, at the positions that `COUNTER_INDEX` lists. An *attempt* is one try of a
 * request on a backend. `into.many` adds a metric whose samples are produced by a function.
 */

import type { Labels, Metrics, Sample } from '../../platform/metrics.ts'
import type { AlertName } from '../../types/alerts.ts'
import { NGINX_STATES } from '../../types/gateways/serving-status.ts'
import { LATENCY_BOUNDS_MS } from './collect/latency.ts'
import type { Monitor } from './health/monitor.ts'
import { COUNTER_INDEX, countOf, STATUS_CLASSES } from './sums.ts'
import { NAMES_MAX, type Total, type Totals } from './totals.ts'

/**
 * The bounds of the exported histogram. The agent's own histogram (`LATENCY_BOUNDS_MS`) is finer
 * and has all these bounds too, so the exported counts are exact.
 */
const BOUNDS_MS = [2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000]

/** The things that get request metrics, each with the start of its help text. */
const SUBJECTS = [
  ['site', 'Requests of visitors'],
  ['pool', 'Requests that went to the pool'],
  ['server', 'Attempts on the backend'],
] as const

export function registerTraffic(into: Metrics, totals: Totals): void {
  // Returns a generator of the samples of all sites, all pools or all backends.
  const samplesFor = (
    dimension: 'site' | 'pool' | 'server',
    samplesOf: (total: Total) => Iterable<Sample>,
  ) =>
    function* (): Iterable<Sample> {
      for (const total of [...totals[dimension].values()]) yield* samplesOf(total)
    }
  const counter = (
    dimension: 'site' | 'server',
    name: string,
    count: keyof typeof COUNTER_INDEX,
    help: string,
  ) =>
    into.many(
      { name: `${dimension}_${name}_total`, help, type: 'counter' },
      samplesFor(dimension, total => [[countOf(total.sums, count), labelsOf(total)]]),
    )

  for (const [dimension, helpStart] of SUBJECTS) {
    const byClass = `${helpStart}, by the class of the status.`
    into.many(
      { name: `${dimension}_requests_total`, help: byClass, type: 'counter' },
      samplesFor(dimension, statusClassSamples),
    )
    const help = `${helpStart}: the time until the response began.`
    into.many(
      { name: `${dimension}_response_seconds`, help, type: 'histogram' },
      samplesFor(dimension, histogramSamples),
    )
  }

  const errorsHelp = 'Responses that broke off, or with 5xx, except those of rules and maintenance.'
  counter('site', 'errors', 'errors', errorsHelp)
  counter('site', 'received_bytes', 'bytesIn', 'Bytes of requests, with their headers.')
  counter('site', 'sent_bytes', 'bytesOut', 'Bytes of responses, with their headers.')
  counter('server', 'failures', 'failedAttempts', 'Attempts on which the backend gave no response.')
  into.many(
    {
      name: 'site_refusals_total',
      help: 'Refused requests, by the kind of rule.',
      type: 'counter',
    },
    samplesFor('site', ({ name, refusals }) =>
      Array.from(refusals, ([kind, count]): Sample => [count, { site: name, kind }]),
    ),
  )

  const lostHelp = 'Seconds in which requests of visitors may not have been counted.'
  into.counter('traffic_lost_seconds_total', lostHelp, totals.lostSeconds)
}

function labelsOf({ of: dimension, name, server }: Total): Labels {
  return dimension === 'server' ? { pool: name, server } : { [dimension]: name }
}

function statusClassSamples(total: Total): Sample[] {
  return STATUS_CLASSES.map(code => [countOf(total.sums, code), { ...labelsOf(total), code }])
}

/** Returns the cumulative buckets, the sum and the count of a Prometheus histogram. */
function histogramSamples(total: Total): Sample[] {
  const labels = labelsOf(total)
  const samples: Sample[] = []
  let count = 0
  for (const [bucket, bound] of [...LATENCY_BOUNDS_MS, Number.POSITIVE_INFINITY].entries()) {
    count += total.sums[COUNTER_INDEX.latency + bucket] ?? 0
    if (BOUNDS_MS.includes(bound))
      samples.push([count, { ...labels, le: String(bound / 1000) }, '_bucket'])
  }
  return [
    ...samples,
    [count, { ...labels, le: '+Inf' }, '_bucket'],
    [countOf(total.sums, 'latencyMs') / 1000, labels, '_sum'],
    [count, labels, '_count'],
  ]
}

export function registerHealth(into: Metrics, monitor: Monitor): void {
  const help = '1 for the state of the nginx beside this agent.'
  into.states({ name: 'nginx_state', help, labels: ['state'] }, NGINX_STATES, monitor.nginx)

  // The catalog has the stored sites and pools. A problem's `alert` names its kind.
  const { catalog, problems } = monitor
  const gauge = (name: string, help: string, samples: readonly Sample[]): void =>
    into.many({ name, help, type: 'gauge' }, () => samples)

  // Returns 1 for each site or pool that has the alert, and 0 for the others.
  const alertSamples = (dimension: 'site' | 'pool', alert: AlertName): Sample[] => {
    const withAlert = problems.filter(problem => problem.alert === alert)
    const affected = new Set(withAlert.flatMap(problem => problem[dimension] ?? []))
    const names = new Set([...affected, ...catalog[`${dimension}s`].keys()])
    return [...names]
      .slice(0, NAMES_MAX)
      .map(name => [Number(affected.has(name)), { [dimension]: name }])
  }

  const failingHelp = '1 while the site answers errors on this gateway.'
  gauge('site_failing', failingHelp, alertSamples('site', 'RaftNginxSiteErrors'))
  const notServedHelp = '1 while this gateway does not serve the site as it is stored.'
  gauge('site_not_served', notServedHelp, alertSamples('site', 'RaftNginxSiteNotServed'))
  gauge(
    'pool_down',
    '1 while the pool has no healthy backend.',
    alertSamples('pool', 'RaftNginxPoolDown'),
  )
  const unresolvedHelp = '1 while a host name in the pool has no address, or its name server fails.'
  gauge('name_unresolved', unresolvedHelp, alertSamples('pool', 'RaftNginxNameUnresolved'))

  const isCapacityLow = problems.some(({ alert }) => alert === 'RaftNginxCapacity')
  const capacityHelp = '1 while a site or a worker has nearly used up its connections.'
  gauge('capacity_low', capacityHelp, [[Number(isCapacityLow), {}]])

  const isBehind = problems.some(({ alert }) => alert === 'RaftNginxChecksBehind')
  gauge('checks_behind', '1 while health checks start seconds late.', [[Number(isBehind), {}]])

  const healthyHelp =
    '0 while the backend fails its check, or the requests of this gateway; else 1.'
  gauge('server_healthy', healthyHelp, serverSamples(monitor))
}

/**
 * Returns a sample for each backend that is neither drained nor set down: 1 if it is healthy, else
 * 0. If there are too many backends, healthy ones are left out first.
 */
function serverSamples(monitor: Monitor): Sample[] {
  const samples = new Map<string, Sample>()
  for (const [pool, { servers }] of monitor.catalog.pools) {
    for (const backend of servers.filter(({ state }) => state === 'up')) {
      const server = backend.address ?? backend.name
      const isHealthy =
        backend.address !== null && monitor.healthOf(pool, backend).state !== 'failing'
      samples.set(`${pool} ${server}`, [Number(isHealthy), { pool, server }])
    }
  }
  return [...samples.values()].sort(([a], [b]) => a - b).slice(0, 5 * NAMES_MAX)
}
