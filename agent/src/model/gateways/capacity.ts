/**
 * What one gateway's nginx can hold, and each site's share of it. Pure, and without schemas, so that the page can use it.
 *
 *     nginx/host-capacity.ts                  reads the limits of nginx and its host
 *     compiler/process/capacity-keeper.ts     keeps them steady, and looks at what the workers have open
 *     features/sites/render/                  connection-limit.ts, temporary-files.ts and cache-zones.ts enforce the shares
 *     features/traffic/health/capacity.ts     names the site that uses them up, and has those that hang restricted
 *
 * What must never happen: one site leaves the others or the store without connections, temporary space or cache.
 */
import { thousands } from '../../lib/thousands.ts'
import { DEFAULT_SHARES } from '../sites/options/shares.ts'
import type { Site } from '../sites/site.ts'

export interface HostCapacity {
  readonly workers: number
  /** `worker_connections` */
  readonly connections: number
  /** that each worker may have */
  readonly openFiles: number
  /** free for request bodies and buffered responses */
  readonly temporaryMb: number
  /** Temporary files have taken half of the space. `temporaryMb` is then what they have left. */
  readonly isDiskFilling?: boolean | undefined
  /** Those that the agent has found to hang while others needed their connections. Reports lack them. */
  readonly hungSites?: readonly string[] | undefined
}

export type Space = Pick<HostCapacity, 'temporaryMb' | 'isDiskFilling'>

export interface SiteBudget extends HostCapacity {
  /** that one worker processes at a time, for all sites together */
  readonly requests: number
  /** the percentage of `requests` for a site without `connectionShare` */
  readonly connectionShare: number
}

/** What decides a site's part of `requests`. */
export interface SiteDemand {
  readonly connectionShare: Site['connectionShare']
  /** also by a cache; a request may then have a third file open */
  readonly buffersResponses: boolean
}

/** The largest number that `limit_conn` takes. */
export const LIMIT_MAX = 65_535
/** Further ones keep their usual limit. */
export const HUNG_SITES_MAX = 100

/** With fewer free connections, nginx closes those that wait for a request, new ones too. */
const NGINX_RESERVE = 1 / 16
/** Of the connections: for the store, the operator's servers, listeners, and idle connections to backends. */
const OWN_RESERVE = { part: 1 / 32, min: 32 } as const
const SITES_PART_OF_FILES = 15 / 16
/** A smaller disk can be full before the compiler has noticed that it fills. */
const SMALL_DISK_MB = 512
const LOW = { connections: 1_024, temporaryMb: 1_024 } as const
const ADVISED_CONNECTIONS = 4_096

export function siteBudget(host: HostCapacity, sites: readonly Site[]): SiteBudget {
  const busy = sites.filter(site => locationsOf(site).some(holdsConnections))
  const onlyFiles = busy.flatMap(locationsOf).every(({ pool, access }) => !pool && !access?.service)
  // A request has its client's connection, and a file or a backend's connection.
  const byConnections = connectionsOfSites(host) / (onlyFiles ? 1 : 2)
  return {
    ...host,
    requests: asLimit(Math.min(byConnections, filesOfSites(host) / 2)),
    connectionShare: busy.length > 1 ? DEFAULT_SHARES.connections : 100,
  }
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

export function demandOf(site: Site): SiteDemand {
  const buffersResponses = locationsOf(site).some(each => each.cache || each.bufferResponses)
  return { connectionShare: site.connectionShare, buffersResponses }
}

/** How many requests of the site one worker processes at a time. Null: any number. */
export function requestLimitOf(demand: SiteDemand, budget: SiteBudget): number | null {
  const { connectionShare = budget.connectionShare, buffersResponses } = demand
  if (connectionShare === false) return null
  const byFiles = buffersResponses ? filesOfSites(budget) / 3 : LIMIT_MAX
  return asLimit((Math.min(budget.requests, byFiles) * connectionShare) / 100)
}

/** The lower limit of a site that hangs: a quarter of the requests, and half of them for all such sites. Infinite for any other. */
export function hungLimitOf(id: string, { hungSites = [], requests }: SiteBudget): number {
  if (!hungSites.includes(id)) return Number.POSITIVE_INFINITY
  return asLimit(requests / 2 / Math.max(2, hungSites.length))
}

type Targets = Pick<Site, 'pool' | 'directory' | 'access'>

/** Redirects and fixed responses end at once. */
export function holdsConnections({ pool, directory, access }: Targets): boolean {
  return pool !== undefined || directory !== undefined || access?.service !== undefined
}

export function asLimit(count: number): number {
  return Math.max(1, Math.min(LIMIT_MAX, Math.floor(count)))
}

/** Limits that are too low for a gateway, each with its remedy. */
export function capacityWarnings(host: HostCapacity): string[] {
  const { connections, openFiles, temporaryMb, isDiskFilling } = host
  const warnings: string[] = []
  if (connections < LOW.connections || openFiles < connections) {
    const cause =
      openFiles < connections
        ? `may open only ${thousands(openFiles)} files`
        : `has only ${thousands(connections)} connections`
    warnings.push(
      `each worker of nginx ${cause}, and a proxied request takes two. ${connectionRemedy(host)}`,
    )
  }
  if (isDiskFilling)
    warnings.push(
      `nginx's temporary files have left only ${thousands(temporaryMb)} MiB of their disk, so sites accept few uploads at a time. Look for a site whose backends hang, or set --buffer-requests off on a site with large uploads`,
    )
  else if (temporaryMb < LOW.temporaryMb)
    warnings.push(
      `only ${temporaryMb} MiB are free for nginx's temporary files, so sites accept few large uploads at a time. Free some space, or move client_body_temp_path to a larger disk`,
    )
  return warnings
}

export function connectionRemedy({ connections, openFiles }: HostCapacity): string {
  const advised =
    openFiles < connections ? connections : Math.max(ADVISED_CONNECTIONS, 2 * connections)
  const files = `"worker_rlimit_nofile ${2 * advised};" at the top of nginx.conf`
  const lines = [
    ...(advised > connections ? [`"worker_connections ${advised};" in the block "events"`] : []),
    ...(2 * advised > openFiles ? [files] : []),
  ]
  return `Set ${lines.join(' and ')}, and reload nginx`
}

function locationsOf(site: Site) {
  return [site, ...(site.paths ?? [])]
}
