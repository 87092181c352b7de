/**
 * Keeps a site's uploads and buffered responses from filling the disk with nginx's temporary files.
 * The limits apply if the site has the option `diskShare`, a percentage of the free space, or if
 * the disk is nearly full. `budget` has the gateway's free space (`temporaryMb`) and connections,
 * and is null for the output of `site show --nginx`. `inherited` has the directives of the
 * operator's `http {}`.
 *
 * nginx cannot limit the total bytes, but `limit_conn` can limit the number of requests. So request
 * bodies are sorted into size classes by their `Content-Length`. Each class gets an equal part of
 * the site's share of the disk, so no mix of sizes exceeds that share. For example, if each class
 * gets 500 MB, the class "up to 10 MB" admits 50 uploads at a time.
 */
import {
  comment,
  directive,
  entry,
  map,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import { template, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { asLimit, isDiskShort, LIMIT_MAX, requestLimitOf } from '../../model/gateways/capacity.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { isProxied } from '../../model/sites/machines.ts'
import { DEFAULT_SHARES } from '../../model/sites/options/shares.ts'
import { bytesOfSize, MIB } from '../../model/sites/sizes.ts'
import { HAS_UNKNOWN_LENGTH } from './buffering.ts'
import type { SiteScope } from './context.ts'
import { nginxModuleOf } from './protocols.ts'
import { limitZone, namedMap } from './variables.ts'

interface BodyClass {
  readonly name: string
  readonly fromBytes: number
  readonly toBytes: number
}

/**
 * The size classes. Bodies below 100 kB are not counted. `digits` is a regular expression for the
 * `Content-Length`, and the first class that matches applies.
 */
const CLASSES: readonly (BodyClass & { readonly digits: string })[] = [
  { name: '1m', digits: String.raw`\d{6}`, fromBytes: 1e5, toBytes: 1e6 },
  { name: '3m', digits: String.raw`[12]\d{6}`, fromBytes: 1e6, toBytes: 3e6 },
  { name: '10m', digits: String.raw`\d{7}`, fromBytes: 3e6, toBytes: 1e7 },
  { name: '30m', digits: String.raw`[12]\d{7}`, fromBytes: 1e7, toBytes: 3e7 },
  // This class ends at 110 MB, so that it includes the default `bodySize` of 100 MiB.
  { name: '100m', digits: String.raw`\d{8}|10\d{7}`, fromBytes: 3e7, toBytes: 1.1e8 },
  { name: '300m', digits: String.raw`[12]\d{8}`, fromBytes: 1.1e8, toBytes: 3e8 },
  { name: '1g', digits: String.raw`\d{9}`, fromBytes: 3e8, toBytes: 1e9 },
  { name: '3g', digits: String.raw`[12]\d{9}`, fromBytes: 1e9, toBytes: 3e9 },
  { name: '10g', digits: String.raw`\d{10}`, fromBytes: 3e9, toBytes: 1e10 },
  { name: '30g', digits: String.raw`[12]\d{10}`, fromBytes: 1e10, toBytes: 3e10 },
  { name: 'more', digits: String.raw`[1-9]\d*`, fromBytes: 3e10, toBytes: Infinity },
]
/**
 * The class for bodies without a `Content-Length`. Most such bodies are tiny, so they count as at
 * most 110 MB. If they counted as the largest allowed size, a site without a size limit could
 * accept only one such body at a time.
 */
const UNKNOWN_LENGTH: BodyClass = { name: 'unknown', fromBytes: 0, toBytes: 1.1e8 }

/**
 * This variable is the name of the request's size class, or empty. The exact entries for GET and
 * HEAD let most requests skip the regular expressions.
 */
const BODY_CLASS = variable('rn_body_class', [
  comment(
    'Sorts uploads by size. A limit_conn for each size keeps a site within its share of the disk.',
  ),
  map(template`$request_method$http_content_length$http_transfer_encoding`, 'rn_body_class', [
    entry('GET', ''),
    entry('HEAD', ''),
    entry(String.raw`~\D0*\d{1,5}$`, ''),
    ...CLASSES.map(({ name, digits }) => entry(String.raw`~\D0*(?:${digits})$`, verbatim(name))),
    entry('default', namedMap('rn_no_size', HAS_UNKNOWN_LENGTH, [entry('1', 'unknown')])),
  ]),
])

/**
 * Today's date, which is part of each upload counter's key. A killed worker never releases its
 * counts, and the new key each day gets rid of them. When nginx evaluates this variable, the map
 * also sets `$rn_upload_date`, which tells the traffic log that nginx has checked an upload limit
 * for the request.
 */
const TODAY = variable('rn_today', [
  comment(
    'The counts begin anew each day, because a worker that is killed never releases its counts.',
  ),
  map('$time_iso8601', 'rn_today', [entry('~^(?<rn_upload_date>[^T]+)', '$rn_upload_date')]),
])

/** Returns the body size that the site asks for. `0` means any size. */
export function bodySizeOf(location: ResolvedLocation): string {
  return location.bodySize ?? (nginxModuleOf(location) === 'grpc' ? '0' : '100m')
}

/**
 * Returns the line `client_max_body_size`. The size is lowered if a body of the configured size
 * would not fit on the disk.
 */
export function bodySizeDirectives(location: ResolvedLocation, scope: SiteScope): Statements {
  const room = roomForBodyOf(scope)
  const isTooLarge = buffersBodies(location, scope) && bodyBytesOf(location) > room
  const size = isTooLarge ? `${Math.ceil(room / MIB)}m` : bodySizeOf(location)
  return [directive('client_max_body_size', verbatim(size))]
}

/**
 * Returns one `limit_conn` line for each size class. All locations of a site count together. A
 * limit is left out if it exceeds the gateway's number of connections, because it could never be
 * reached. At a machine, one address gets half of each limit, so that its slow uploads keep out
 * nobody.
 */
export function uploadLimits(location: ResolvedLocation, scope: SiteScope): Statements {
  const { site, budget } = scope
  if (budget === null || !buffersBodies(location, scope)) return []
  if (site.diskShare === undefined && !isDiskShort(budget)) return []
  const largest = largestBodyOf(scope)
  return classesOf(scope).flatMap(({ name, toBytes }) => {
    const count = bytesPerClassOf(scope) / Math.min(toBytes, largest)
    const isReachable = count < Math.min(budget.connections * budget.workers, LIMIT_MAX)
    const ofAddress = directive('limit_conn', addressZoneOf(name), asLimit(count / 2))
    return when(
      isReachable,
      directive('limit_conn', zoneOf(name), asLimit(count)),
      ...when(location.machine !== undefined, ofAddress),
    )
  })
}

/**
 * Returns the line that limits the temporary file of each buffered response. Once that file is
 * full, nginx reads from the backend only as fast as the visitor downloads.
 */
export function tempFileSizeDirectives(location: ResolvedLocation, scope: SiteScope): Statements {
  const { site, budget, inherited } = scope
  if (budget === null || site.diskShare === false || !buffersResponses(location)) return []
  const module = nginxModuleOf(location)
  const limit = (reason: string, size: string): Statements => [
    comment(reason),
    directive(`${module}_max_temp_file_size`, verbatim(size)),
  ]
  if (isDiskShort(budget)) return limit('The disk for temporary files is nearly full.', '0')
  if (site.diskShare === undefined) return []

  // Buffered responses get as much of the disk as one size class. That space is divided among all
  // requests that the site can have at a time.
  const requests = requestLimitOf(site.connectionShare, budget) ?? budget.connections
  const megabytes = Math.floor(bytesPerClassOf(scope) / (requests * budget.workers) / MIB)
  const inheritedBytes = (name: string, position: number, otherwise: string): number =>
    bytesOfSize(inherited.get(`${module}_${name}`)?.[position] ?? otherwise)
  if (megabytes * MIB >= inheritedBytes('max_temp_file_size', 0, '1024m')) return []

  // nginx refuses a `*_max_temp_file_size` that is smaller than a buffer. `0` allows no file.
  const buffer = Math.max(inheritedBytes('buffer_size', 0, '0'), inheritedBytes('buffers', 1, '0'))
  const size = megabytes * MIB > buffer ? `${megabytes}m` : '0'
  return limit("All responses together stay within the site's share of the disk.", size)
}

/** Returns the site's share of the disk in bytes, or infinity if the site has no limit. */
export function diskShareBytes({ site, budget }: SiteScope): number {
  const { diskShare = DEFAULT_SHARES.disk } = site
  if (budget === null || diskShare === false) return Infinity
  return (budget.temporaryMb * MIB * diskShare) / 100
}

/** Returns the bytes that one body may take: the site's `diskShare`, or else all the free space. */
function roomForBodyOf(scope: SiteScope): number {
  const { site, budget } = scope
  return budget && site.diskShare === undefined ? budget.temporaryMb * MIB : diskShareBytes(scope)
}

/**
 * Returns the bytes on disk that each size class may take. With the option `diskShare`, the
 * buffered responses together count as one more class.
 */
function bytesPerClassOf(scope: SiteScope): number {
  const hasResponses = scope.site.diskShare !== undefined && scope.locations.some(buffersResponses)
  return diskShareBytes(scope) / (classesOf(scope).length + Number(hasResponses))
}

/** Returns the size classes that the site's body sizes allow. */
function classesOf(scope: SiteScope): BodyClass[] {
  const largest = largestBodyOf(scope)
  return [...CLASSES, UNKNOWN_LENGTH].filter(({ fromBytes }) => fromBytes <= largest)
}

function buffersResponses(location: ResolvedLocation): boolean {
  const { pool, cache, bufferResponses } = location
  return (
    pool !== undefined && nginxModuleOf(location) !== 'grpc' && Boolean(cache || bufferResponses)
  )
}

function largestBodyOf(scope: SiteScope): number {
  const sizes = scope.locations.filter(entry => buffersBodies(entry, scope)).map(bodyBytesOf)
  return Math.min(Math.max(0, ...sizes), roomForBodyOf(scope))
}

function bodyBytesOf(location: ResolvedLocation): number {
  return bytesOfSize(bodySizeOf(location)) || Infinity
}

/**
 * Returns true if nginx stores request bodies before it passes them on. A site that sets
 * `bufferRequests` nowhere inherits the setting of the operator's `http {}`.
 */
function buffersBodies(location: ResolvedLocation, { locations, inherited }: SiteScope): boolean {
  const module = nginxModuleOf(location)
  if (!isProxied(location) || module === 'grpc') return false
  if (locations.some(other => other.bufferRequests !== undefined))
    return location.bufferRequests !== false
  return inherited.get(`${module}_request_buffering`)?.[0] !== 'off'
}

/**
 * Returns the `limit_conn` zone of a size class. Its key has no `$pid`, so the uploads of all nginx
 * workers count together, as they share one disk.
 */
function zoneOf(bodyClass: string): Value {
  const entries = [entry(bodyClass, template`${TODAY}:$server_name`)]
  const key = namedMap(`rn_upload_${bodyClass}`, BODY_CLASS, entries)
  return limitZone(`raft_uploads_${bodyClass}`, key, '1m')
}

function addressZoneOf(bodyClass: string): Value {
  const entries = [entry(bodyClass, template`${TODAY}:$server_name:$binary_remote_addr`)]
  const key = namedMap(`rn_uploader_${bodyClass}`, BODY_CLASS, entries)
  return limitZone(`raft_uploaders_${bodyClass}`, key, '8m')
}
