/**
 * Limits a site's temporary files if the disk is short, or if the site has `diskShare`. Otherwise nginx's own limits apply.
 *
 * nginx cannot count bytes, but it can count requests. So bodies are sorted into classes by their announced length. The classes
 * get equal parts of the share, so that no mix of sizes exceeds it.
 */
import {
  comment,
  directive,
  entry,
  map,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { template, type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import {
  asLimit,
  isDiskShort,
  LIMIT_MAX,
  requestLimitOf,
} from '../../../model/gateways/capacity.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { DEFAULT_SHARES } from '../../../model/sites/options/shares.ts'
import { bytesOfSize, MIB } from '../../../model/sites/sizes.ts'
import { HAS_UNKNOWN_LENGTH } from './buffering.ts'
import type { SiteScope } from './context.ts'
import { moduleOf } from './protocols.ts'
import { limitZone, namedMap } from './variables.ts'

interface BodyClass {
  readonly name: string
  readonly fromBytes: number
  readonly toBytes: number
}

/** Smaller bodies are not counted. `digits` matches a `Content-Length`, and the first match counts. */
const CLASSES: readonly (BodyClass & { readonly digits: string })[] = [
  { name: '1m', digits: String.raw`\d{6}`, fromBytes: 1e5, toBytes: 1e6 },
  { name: '3m', digits: String.raw`[12]\d{6}`, fromBytes: 1e6, toBytes: 3e6 },
  { name: '10m', digits: String.raw`\d{7}`, fromBytes: 3e6, toBytes: 1e7 },
  { name: '30m', digits: String.raw`[12]\d{7}`, fromBytes: 1e7, toBytes: 3e7 },
  // This class extends beyond the default `bodySize`.
  { name: '100m', digits: String.raw`\d{8}|10\d{7}`, fromBytes: 3e7, toBytes: 1.1e8 },
  { name: '300m', digits: String.raw`[12]\d{8}`, fromBytes: 1.1e8, toBytes: 3e8 },
  { name: '1g', digits: String.raw`\d{9}`, fromBytes: 3e8, toBytes: 1e9 },
  { name: '3g', digits: String.raw`[12]\d{9}`, fromBytes: 1e9, toBytes: 3e9 },
  { name: '10g', digits: String.raw`\d{10}`, fromBytes: 3e9, toBytes: 1e10 },
  { name: '30g', digits: String.raw`[12]\d{10}`, fromBytes: 1e10, toBytes: 3e10 },
  { name: 'more', digits: String.raw`[1-9]\d*`, fromBytes: 3e10, toBytes: Infinity },
]
/**
 * Most bodies of unknown length are tiny. If they counted as larger ones, a site that allows any
 * size could accept only one at a time.
 */
const UNKNOWN_LENGTH: BodyClass = { name: 'unknown', fromBytes: 0, toBytes: 1.1e8 }

/** Most requests have no body, and cost one lookup in a hash table. */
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

/** The traffic log has `$rn_upload_date`, which is set only if nginx has checked an upload limit. */
const TODAY = variable('rn_today', [
  comment(
    'The counts begin anew each day, because a worker that is killed never releases its counts.',
  ),
  map('$time_iso8601', 'rn_today', [entry('~^(?<rn_upload_date>[^T]+)', '$rn_upload_date')]),
])

/** Returns the body size that the site asks for. `0` means any size. */
export function bodySizeOf(location: ResolvedLocation): string {
  return location.bodySize ?? (moduleOf(location) === 'grpc' ? '0' : '100m')
}

/** A body for which there is no room gets 413. */
export function bodySize(location: ResolvedLocation, scope: SiteScope): Statements {
  const room = roomForBodyOf(scope)
  const isTooLarge = buffersBodies(location, scope) && bodyBytesOf(location) > room
  const size = isTooLarge ? `${Math.ceil(room / MIB)}m` : bodySizeOf(location)
  return [directive('client_max_body_size', verbatim(size))]
}

/** The locations of a site share the counts. A limit that the site's requests cannot reach is left out. */
export function uploadLimits(location: ResolvedLocation, scope: SiteScope): Statements {
  const { site, budget } = scope
  if (budget === null || !buffersBodies(location, scope)) return []
  if (site.diskShare === undefined && !isDiskShort(budget)) return []
  const largest = largestBodyOf(scope)
  return classesOf(scope).flatMap(({ name, toBytes }) => {
    const count = partBytesOf(scope) / Math.min(toBytes, largest)
    const isReachable = count < Math.min(budget.connections * budget.workers, LIMIT_MAX)
    return when(isReachable, directive('limit_conn', zoneOf(name), asLimit(count)))
  })
}

/** Once a response has filled its temporary file, nginx reads from the backend only as fast as the visitor downloads. */
export function responseFileSize(location: ResolvedLocation, scope: SiteScope): Statements {
  const { site, budget, inherited } = scope
  if (budget === null || site.diskShare === false || !buffersResponses(location)) return []
  const module = moduleOf(location)
  const limit = (reason: string, size: string): Statements => [
    comment(reason),
    directive(`${module}_max_temp_file_size`, verbatim(size)),
  ]
  if (isDiskShort(budget)) return limit('The disk for temporary files is nearly full.', '0')
  if (site.diskShare === undefined) return []
  const requests = requestLimitOf(site.connectionShare, budget) ?? budget.connections
  const megabytes = Math.floor(partBytesOf(scope) / (requests * budget.workers) / MIB)
  const operators = (name: string, position: number, otherwise: string): number =>
    bytesOfSize(inherited.get(`${module}_${name}`)?.[position] ?? otherwise)
  if (megabytes * MIB >= operators('max_temp_file_size', 0, '1024m')) return []
  // nginx refuses a file that is smaller than a buffer.
  const buffer = Math.max(operators('buffer_size', 0, '0'), operators('buffers', 1, '0'))
  const size = megabytes * MIB > buffer ? `${megabytes}m` : '0'
  return limit("All responses together stay within the site's share of the disk.", size)
}

/** Returns infinity if the site has no limit. */
export function shareBytesOf({ site, budget }: SiteScope): number {
  const { diskShare = DEFAULT_SHARES.disk } = site
  if (budget === null || diskShare === false) return Infinity
  return (budget.temporaryMb * MIB * diskShare) / 100
}

/** Returns all the free space, unless the site has `diskShare`. */
function roomForBodyOf(scope: SiteScope): number {
  const { site, budget } = scope
  return budget && site.diskShare === undefined ? budget.temporaryMb * MIB : shareBytesOf(scope)
}

/** What each class of uploads may take. With `diskShare`, the responses get one such part too. */
function partBytesOf(scope: SiteScope): number {
  const hasResponses = scope.site.diskShare !== undefined && scope.locations.some(buffersResponses)
  return shareBytesOf(scope) / (classesOf(scope).length + Number(hasResponses))
}

function classesOf(scope: SiteScope): BodyClass[] {
  const largest = largestBodyOf(scope)
  return [...CLASSES, UNKNOWN_LENGTH].filter(({ fromBytes }) => fromBytes <= largest)
}

function buffersResponses(location: ResolvedLocation): boolean {
  const { pool, cache, bufferResponses } = location
  return pool !== undefined && moduleOf(location) !== 'grpc' && Boolean(cache || bufferResponses)
}

function largestBodyOf(scope: SiteScope): number {
  const sizes = scope.locations.filter(each => buffersBodies(each, scope)).map(bodyBytesOf)
  return Math.min(Math.max(0, ...sizes), roomForBodyOf(scope))
}

function bodyBytesOf(location: ResolvedLocation): number {
  return bytesOfSize(bodySizeOf(location)) || Infinity
}

/** As in buffering.ts, only a site that never sets the option inherits it. */
function buffersBodies(location: ResolvedLocation, { locations, inherited }: SiteScope): boolean {
  const module = moduleOf(location)
  if (location.pool === undefined || module === 'grpc') return false
  if (locations.some(each => each.bufferRequests !== undefined))
    return location.bufferRequests !== false
  return inherited.get(`${module}_request_buffering`)?.[0] !== 'off'
}

/** All workers count together, because they share the disk. */
function zoneOf(bodyClass: string): Value {
  const entries = [entry(bodyClass, template`${TODAY}:$server_name`)]
  const key = namedMap(`rn_upload_${bodyClass}`, BODY_CLASS, entries)
  return limitZone(`raft_uploads_${bodyClass}`, key, '1m')
}
