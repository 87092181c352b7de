/**
 * What one gateway's nginx can hold, and each site's share of it. Pure, and without schemas, so that the page can use it.
 *
 *     host/nginx-limits.ts                    raises the limits in nginx.conf
 *     compiler/process/capacity-keeper.ts       reads the limits of nginx and its host
 *     compiler/process/capacity-keeper.ts     follows the free disk space
 *     sites/site/render/                  connection-limit.ts, temporary-files.ts and cache-zones.ts enforce the shares
 *     sites/traffic/health/capacity.ts     names the site that hangs or uses up its share
 *
 * What must never happen: on a host with raised limits, two sites leave the others or the store without connections.
 */

import { thousands } from '../../../lib/pure/format.ts'
import type { Json } from '../../../lib/pure/json-type.ts'
import { RAISED_LIMITS } from '../../../nginx/config/raised-limits.ts'
import type { siteBudgetSchema } from '../../../types/gateways/capacity-schema.ts'
import { isProxied } from '../sites/machines.ts'
import { DEFAULT_SHARES } from '../sites/options/shares.ts'
import type { Site } from '../sites/site.ts'

/** What nginx can hold, and the sites' default share of it. */
export type SiteBudget = Json<typeof siteBudgetSchema>
export type HostCapacity = Omit<SiteBudget, 'requests' | 'connectionShare'>
export type Space = Pick<HostCapacity, 'temporaryMb' | 'isDiskFilling'>

/** The largest number that `limit_conn` takes. */
export const LIMIT_MAX = 65_535

/** With fewer connections, a share would refuse requests of an ordinary load. A site then leaves only the reserves. */
const CONNECTIONS_TO_SHARE_MIN = 4_096
/** The percentage for a site on a host whose limits are the operator's own. */
const UNRAISED_SHARE = 95
/** With fewer free connections, nginx closes those that wait for a request, new ones too. */
const NGINX_RESERVE = 1 / 16
/** Of the connections: for the store, the operator's servers, listeners, and idle connections to backends. */
const OWN_RESERVE = { part: 1 / 32, min: 32 } as const
const SITES_PART_OF_FILES = 15 / 16
/** A smaller disk can be full before the compiler has noticed that it fills. */
const SMALL_DISK_MB = 512
const LOW_DISK_MB = 1_024

export function siteBudget(host: HostCapacity, sites: readonly Site[]): SiteBudget {
  const busy = sites.filter(site => locationsOf(site).some(holdsConnections))
  const onlyFiles = busy
    .flatMap(locationsOf)
    .every(each => !isProxied(each) && !each.access?.service)
  // A request has its client's connection, and a file or a backend's connection.
  const byConnections = connectionsOfSites(host) / (onlyFiles ? 1 : 2)
  const share = host.isRaised ? DEFAULT_SHARES.connections : UNRAISED_SHARE
  return {
    ...host,
    requests: asLimit(Math.min(byConnections, filesOfSites(host) / 2)),
    connectionShare: busy.length > 1 && hasDefaultShares(host) ? share : 100,
  }
}

function hasDefaultShares({ connections, openFiles }: HostCapacity): boolean {
  return Math.min(connections, openFiles) >= CONNECTIONS_TO_SHARE_MIN
}

function connectionsOfSites({ connections }: HostCapacity): number {
  const own = Math.max(OWN_RESERVE.min, connections * OWN_RESERVE.part)
  return connections * (1 - NGINX_RESERVE) - own
}

function filesOfSites({ openFiles }: HostCapacity): number {
  return openFiles * SITES_PART_OF_FILES
}

export function isDiskShort({ temporaryMb, isDiskFilling = false }: Space): boolean {
  return isDiskFilling || temporaryMb < SMALL_DISK_MB
}

/** How many requests of a site one worker processes at a time. Null: any number. */
export function requestLimitOf(share: Site['connectionShare'], budget: SiteBudget): number | null {
  if (share === false) return null
  if (leavesOnlyReserves(share, budget))
    return asLimit(Math.min(connectionsOfSites(budget), filesOfSites(budget)))
  return asLimit((budget.requests * (share ?? budget.connectionShare)) / 100)
}

/** The same for a TCP or UDP site, each of whose sessions takes two connections. */
export function sessionLimitOf(share: Site['connectionShare'], budget: SiteBudget): number | null {
  const limit = requestLimitOf(share, budget)
  return limit && Math.min(limit, budget.requests)
}

/** Then `requestLimitOf` assumes streams of HTTP/2. Of the requests that have a connection to themselves, only `requests` fit. */
export function leavesOnlyReserves(share: Site['connectionShare'], budget: SiteBudget): boolean {
  return share === undefined && !hasDefaultShares(budget)
}

/** How many proxied requests all sites that leave only the reserves have together. One site alone cannot reach it. */
export function proxiedLimitOf({ requests }: SiteBudget): number {
  // A request takes two connections, so these take half of the reserve.
  return asLimit(requests + OWN_RESERVE.min / 4)
}

type Targets = Pick<Site, 'pool' | 'machine' | 'directory' | 'access'>

/** Redirects and fixed responses end at once. */
export function holdsConnections(location: Targets): boolean {
  const { directory, access } = location
  return isProxied(location) || directory !== undefined || access?.service !== undefined
}

export function asLimit(count: number): number {
  return Math.max(1, Math.min(LIMIT_MAX, Math.floor(count)))
}

/** Limits that are too low for a gateway, each with its remedy. */
export function capacityWarnings(host: HostCapacity): string[] {
  const { connections, openFiles, temporaryMb, isDiskFilling } = host
  const warnings: string[] = []
  if (Math.min(connections, openFiles) < RAISED_LIMITS.connections) {
    const cause =
      openFiles < connections
        ? `may open only ${thousands(openFiles)} files`
        : `has only ${thousands(connections)} connections`
    warnings.push(
      `each worker of nginx ${cause}, so a site in trouble or a burst of writes can crowd out other requests. ${connectionRemedy(host)}`,
    )
  }
  if (isDiskFilling)
    warnings.push(
      `nginx's temporary files have left only ${thousands(temporaryMb)} MiB of their disk, so sites accept few uploads at a time. Look for a site whose backends hang, or set --buffer-requests off on a site with large uploads`,
    )
  else if (temporaryMb < LOW_DISK_MB)
    warnings.push(
      `only ${temporaryMb} MiB are free for nginx's temporary files, so sites accept few large uploads at a time. Free some space, or move client_body_temp_path to a larger disk`,
    )
  return warnings
}

export function connectionRemedy({ connections, openFiles, isRaised }: HostCapacity): string {
  if (!isRaised || connections < RAISED_LIMITS.connections)
    return 'Run on that host: sudo raft-nginx host refresh --raise-limits'
  return openFiles < connections
    ? `Give nginx's service LimitNOFILE=${2 * connections}, set "worker_rlimit_nofile ${2 * connections};" in nginx.conf, and restart nginx`
    : `Set "worker_connections ${2 * connections};" and "worker_rlimit_nofile ${4 * connections};" in nginx.conf, and reload nginx`
}

function locationsOf(site: Site): Targets[] {
  return [site, ...(site.paths ?? [])]
}
