/**
 * Renders the `limit_conn` lines of a location, which limit how many requests run at a time:
 *
 *     for each site       so that one site cannot take all connections (option `connectionShare`)
 *     for each address    option `connectionsPerClient`
 *     for large bodies    so that uploads cannot fill the disk (temporary-files.ts)
 *
 * model/gateways/capacity.ts computes the numbers from the gateway's `budget`, which says how many
 * connections and requests one nginx worker can hold.
 *
 * nginx applies the `limit_conn` lines of only one location to a request. The request counts until
 * it ends, even if the visitor has left and nginx is only filling the cache. For a refused request,
 * `$limit_conn_status` is REJECTED.
 *
 * `inherited` has the directives of the operator's `http {}`, and `operatorLimits` has its
 * `limit_conn` lines. `budget` is null for the output of `site show --nginx`.
 */

import { hash } from 'node:crypto'
import { CONNECTIONS_RESERVE } from '../../../types/visitors.ts'
import {
  comment,
  directive,
  entry,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import { template, type Value, verbatim } from '../../compiler/output/values.ts'
import {
  asLimit,
  holdsConnections,
  leavesOnlyReserves,
  proxiedLimitOf,
  requestLimitOf,
} from '../../model/gateways/capacity.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { isProxied } from '../../model/sites/machines.ts'
import { override, type SiteScope } from './context.ts'
import { uploadLimits } from './temporary-files.ts'
import { limitZone, namedMap, settableVariable } from './variables.ts'

/**
 * This variable is part of the key of the limits by address. It keeps the counters of different
 * sites, and of different limits, apart.
 */
const COUNTER_ID = settableVariable('rn_client_key')
/** A zone of this size holds about 60,000 keys. Only its used pages take memory. */
function requestZone(name: string, key: Value, note?: string): Value {
  return limitZone(name, key, '8m', note === undefined ? [] : [comment(note)])
}

const SITE_ZONE = requestZone(
  'raft_site_requests',
  template`$pid:$server_name`,
  "Counts a site's open requests in each worker, so that it cannot take all worker_connections.",
)

const ADDRESS_KEY = template`$pid:$server_name:$binary_remote_addr`
const ADDRESS_ZONE = requestZone(
  'raft_module_visitors',
  ADDRESS_KEY,
  "Counts an address's open requests to state machines, so that it cannot take its site's whole share.",
)

/**
 * The key for counting client connections. The requests of an HTTP/2 connection share that
 * connection, so only the first request gets a key. nginx does not count an empty key.
 */
const CONNECTION_KEY = namedMap('rn_own_conn', template`$server_protocol:$connection_requests`, [
  entry(String.raw`~^HTTP/2\.0:(?!1$)`, ''),
  entry('default', template`$pid:$server_name`),
])
const CLIENT_CONNECTIONS_ZONE = requestZone(
  'raft_site_clients',
  CONNECTION_KEY,
  "Counts the requests that also take a client's connection: all but further streams of HTTP/2.",
)

/** Like `CONNECTION_KEY`, but the same for all sites, so that their connections count together. */
const WORKER_KEY = namedMap('rn_conn_worker', CONNECTION_KEY, [
  entry('', ''),
  entry('default', template`$pid`),
])
const ALL_SITES_ZONE = requestZone(
  'raft_all_proxied',
  WORKER_KEY,
  'Counts those of all sites with backends, so that files and the store keep connections.',
)

const HTTP3_KEY = namedMap('rn_h3_site', template`$server_protocol`, [
  entry('HTTP/3.0', template`$pid:$server_name`),
])
const HTTP3_ZONE = requestZone(
  'raft_site_http3',
  HTTP3_KEY,
  'Each stream of HTTP/3 takes a connection, so one request may take eight instead of two.',
)
/**
 * HTTP/3 requests may use this fraction of a site's request limit. An HTTP/3 request may take eight
 * of nginx's connections, whereas other requests take two. With one sixth, the site uses at most
 * 1.5 times its share of connections: (1/6 × 8 + 5/6 × 2) / 2.
 */
const HTTP3_PART = 1 / 6

/**
 * Returns all `limit_conn` lines of a location. A location without such lines inherits the
 * operator's limits from `http {}`.
 */
export function connectionLimits(location: ResolvedLocation, scope: SiteScope): Statements {
  // The upload limits must come last. The traffic log relies on that order to tell whether an
  // upload limit or another limit has refused a request.
  const siteLimits = [...requestLimits(location, scope), ...uploadLimits(location, scope)]
  const dryRunOff = override(scope, 'limit_conn_dry_run', 'off')

  // A location has one status for all its limits. The limit for each address needs 429, so the
  // other limits of such a location respond with 429 too.
  if (location.connectionsPerClient)
    return [...limitPerAddress(location.connectionsPerClient, scope), ...siteLimits, ...dryRunOff]

  if (siteLimits.length === 0) return []
  const status = when(
    scope.operatorLimits.limits.length === 0,
    ...override(scope, 'limit_conn_status', '503'),
  )
  return [...repeatedLimits(scope), ...siteLimits, ...status, ...dryRunOff]
}

/** Returns the limits that keep the site within its share of a worker's connections. */
function requestLimits(location: ResolvedLocation, { site, budget, http3 }: SiteScope): Statements {
  // Redirects and fixed responses end at once, so they hold no connection and need no limit.
  if (budget === null || !holdsConnections(location)) return []
  const limit = requestLimitOf(site.connectionShare, budget)
  if (limit === null) return []

  // `asLimit` rounds a number down to a valid argument of `limit_conn`.
  const http3Limit = directive('limit_conn', HTTP3_ZONE, asLimit(limit * HTTP3_PART))
  return [
    directive('limit_conn', SITE_ZONE, limit),
    // A burst could fill the agent's reserve with requests that the agent has yet to refuse.
    ...when(
      location.machine !== undefined,
      directive('limit_conn', ADDRESS_ZONE, Math.ceil(limit * (1 - CONNECTIONS_RESERVE / 2))),
    ),
    // If the host has too few connections to give each site a share, a site may use all connections
    // except a reserve. `limit` is then sized for HTTP/2, where many requests share one client
    // connection, and is too high for requests that each have their own. These requests get two
    // lower limits: one for each site, and one for all sites with backends together.
    ...when(
      leavesOnlyReserves(site.connectionShare, budget),
      directive('limit_conn', CLIENT_CONNECTIONS_ZONE, budget.requests),
      ...when(isProxied(location), directive('limit_conn', ALL_SITES_ZONE, proxiedLimitOf(budget))),
    ),
    // `isRaised` is true if the line `worker_connections` in nginx.conf carries raft-nginx's marker
    // comment. With that marker, the operator has agreed to the stricter limits for each site.
    ...when(http3 !== null && budget.isRaised, http3Limit),
  ]
}

/** Returns the value of `LIMITS_HEADER`: the limits of the site, of the worker, and of the site's HTTP/3. */
export function limitsForAgent({ site, budget, http3 }: SiteScope): Value {
  if (budget === null) return verbatim('')
  const ofWorker = template`${String(budget.requests)}:${WORKER_KEY}`
  const limit = requestLimitOf(site.connectionShare, budget)
  if (limit === null) return ofWorker
  const both = template`${String(limit)}:$pid:$server_name ${ofWorker}`
  if (http3 === null || !budget.isRaised) return both
  return template`${both} ${String(asLimit(limit * HTTP3_PART))}:${HTTP3_KEY}`
}

/**
 * Returns the lines of the option `connectionsPerClient`. Locations of a site that have the same
 * limit share one count for each client address.
 */
function limitPerAddress(limit: number, { names: [id = ''], namePrefix }: SiteScope): Statements {
  // A file from `site show --nginx` has another prefix than the generated sites, because nginx
  // refuses a second definition of a zone.
  const zone = requestZone(`${namePrefix}_connections`, template`${COUNTER_ID}$binary_remote_addr`)
  return [
    directive('set', COUNTER_ID, verbatim(hash('sha256', `${id} ${limit}`).slice(0, 16))),
    directive('limit_conn', zone, limit),
    directive('limit_conn_status', 429),
  ]
}

/**
 * Repeats the `limit_conn` lines of the operator's `http {}`, which a location with its own limits
 * would not inherit. The lines use copies of the operator's zones, so that nginx still starts after
 * the operator has deleted a zone.
 */
function repeatedLimits({ operatorLimits: { limits } }: SiteScope): Statements {
  return limits.map(({ key, size, count }, index) => {
    // nginx refuses a reload that gives an existing zone another key, so the name has a hash of it.
    const name = `raft_inherited_${index}_${hash('sha256', key).slice(0, 8)}`
    return directive('limit_conn', limitZone(name, verbatim(key), size), verbatim(count))
  })
}
