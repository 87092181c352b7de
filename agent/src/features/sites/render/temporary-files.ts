/**
 * Keeps a site's temporary files within its share of the disk. nginx cannot count bytes, but it can count requests. So the
 * bodies are sorted into classes by their announced length, and each class gets an equal part of the share, as do responses.
 */
import {
  directive,
  entry,
  map,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { template, type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import { asLimit, LIMIT_MAX } from '../../../model/gateways/capacity.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { DEFAULT_SHARES } from '../../../model/sites/options/shares.ts'
import { bytesOfSize, MIB } from '../../../model/sites/sizes.ts'
import { HAS_UNKNOWN_LENGTH } from './buffering.ts'
import type { SiteScope } from './context.ts'
import { moduleOf } from './protocols.ts'
import { limitZone } from './variables.ts'

interface BodyClass {
  readonly name: string
  /** matches the `Content-Length` of its bodies */
  readonly digits: string
  readonly fromBytes: number
  readonly toBytes: number
}

/** Smaller bodies are not counted. The second class reaches beyond the default `bodySize`. */
const CLASSES: readonly BodyClass[] = [
  { name: '10m', digits: String.raw`[1-9]\d{5,6}`, fromBytes: 1e5, toBytes: 1e7 },
  { name: '100m', digits: String.raw`[1-9]\d{7}|10\d{7}`, fromBytes: 1e7, toBytes: 1.1e8 },
  { name: '1g', digits: String.raw`[1-9]\d{8}`, fromBytes: 1.1e8, toBytes: 1e9 },
  { name: '10g', digits: String.raw`[1-9]\d{9}`, fromBytes: 1e9, toBytes: 1e10 },
  { name: 'more', digits: String.raw`[1-9]\d{10,}`, fromBytes: 1e10, toBytes: Infinity },
]
/** For a body of unknown length. In a higher class, a site that allows huge bodies could take only one chunked request at a time. */
const UNKNOWN_CLASS = '100m'
/** nginx's default of `proxy_max_temp_file_size`. */
const RESPONSE_FILE_BYTES = 2 ** 30

/** Most requests have no body, and cost one lookup in a hash table. */
const BODY_CLASS = variable('rn_body_class', [
  map(template`$request_method$http_content_length$http_transfer_encoding`, 'rn_body_class', [
    entry('GET', ''),
    entry('HEAD', ''),
    ...CLASSES.map(({ name, digits }) => entry(String.raw`~\D0*(?:${digits})$`, verbatim(name))),
    entry(String.raw`~\d$`, ''),
    entry('default', classOfUnknownLength()),
  ]),
])

/** A worker that is killed never gives its counts back. So they begin anew each day. */
const TODAY = variable('rn_today', [map('$time_iso8601', 'rn_today', [entry('~^([^T]+)', '$1')])])

/** What the site asks for; `0`: any size. */
export function bodySizeOf(location: ResolvedLocation): string {
  return location.bodySize ?? (moduleOf(location) === 'grpc' ? '0' : '100m')
}

/** A body that is larger than the site's whole share gets 413. */
export function bodySize(location: ResolvedLocation, scope: SiteScope): Statements {
  const share = shareBytesOf(scope)
  const isTooLarge = buffersBodies(location, scope) && bodyBytesOf(location) > share
  const size = isTooLarge ? `${Math.ceil(share / MIB)}m` : bodySizeOf(location)
  return [directive('client_max_body_size', verbatim(size))]
}

/** The locations of a site share the counts. A limit that the site's requests cannot reach is left out. */
export function uploadLimits(location: ResolvedLocation, scope: SiteScope): Statements {
  if (!buffersBodies(location, scope)) return []
  const largest = largestBodyOf(scope)
  const part = partBytesOf(scope)
  return classesOf(largest).flatMap(({ name, toBytes }) => {
    const count = part / Math.min(toBytes, largest)
    const isReachable = count < Math.min(requestsOf(scope), LIMIT_MAX)
    return when(isReachable, directive('limit_conn', zoneOf(name), asLimit(count)))
  })
}

/** For a location that buffers responses. Once the file is full, nginx reads only as fast as the client does. */
export function responseFileSize(location: ResolvedLocation, scope: SiteScope): Statements {
  if (!buffersResponses(location)) return []
  const module = moduleOf(location)
  const inherited = (name: string, position = 0): number | undefined => {
    const size = scope.inherited.get(`${module}_${name}`)?.[position]
    return size === undefined ? undefined : bytesOfSize(size)
  }
  const megabytes = Math.floor(partBytesOf(scope) / requestsOf(scope) / MIB)
  if (megabytes * MIB >= (inherited('max_temp_file_size') ?? RESPONSE_FILE_BYTES)) return []
  // nginx refuses a file that is smaller than a buffer.
  const buffer = Math.max(inherited('buffer_size') ?? 0, inherited('buffers', 1) ?? 0)
  const size = megabytes * MIB > buffer ? `${megabytes}m` : '0'
  return [directive(`${module}_max_temp_file_size`, verbatim(size))]
}

/** Infinite if the site has no limit. */
export function shareBytesOf({ site, budget }: SiteScope): number {
  const { diskShare = DEFAULT_SHARES.disk } = site
  if (budget === null || diskShare === false) return Infinity
  return (budget.temporaryMb * MIB * diskShare) / 100
}

function partBytesOf(scope: SiteScope): number {
  const forResponses = Number(scope.locations.some(buffersResponses))
  return shareBytesOf(scope) / (classesOf(largestBodyOf(scope)).length + forResponses)
}

function requestsOf({ budget }: SiteScope): number {
  return budget === null ? LIMIT_MAX : budget.requests * budget.workers
}

function classesOf(largest: number): BodyClass[] {
  return CLASSES.filter(({ name, fromBytes }) => fromBytes <= largest || name === UNKNOWN_CLASS)
}

function largestBodyOf(scope: SiteScope): number {
  const sizes = scope.locations.filter(each => buffersBodies(each, scope)).map(bodyBytesOf)
  return Math.min(Math.max(0, ...sizes), shareBytesOf(scope))
}

function bodyBytesOf(location: ResolvedLocation): number {
  return bytesOfSize(bodySizeOf(location)) || Infinity
}

/** As in buffering.ts: only a site that never names the option inherits it. */
function buffersBodies(location: ResolvedLocation, { locations, inherited }: SiteScope): boolean {
  const module = moduleOf(location)
  if (location.pool === undefined || module === 'grpc') return false
  if (locations.some(each => each.bufferRequests !== undefined))
    return location.bufferRequests !== false
  return inherited.get(`${module}_request_buffering`)?.[0] !== 'off'
}

function buffersResponses(location: ResolvedLocation): boolean {
  const { pool, cache, bufferResponses } = location
  return pool !== undefined && moduleOf(location) !== 'grpc' && Boolean(cache || bufferResponses)
}

function classOfUnknownLength(): Value {
  const name = 'rn_unknown_body_class'
  return variable(name, [map(HAS_UNKNOWN_LENGTH, name, [entry('1', UNKNOWN_CLASS)])])
}

/** All workers count together, because they share the disk. */
function zoneOf(bodyClass: string): Value {
  const name = `rn_upload_${bodyClass}`
  const key = variable(name, [
    map(BODY_CLASS, name, [entry(bodyClass, template`${TODAY}:$server_name`)]),
  ])
  return limitZone(`raft_uploads_${bodyClass}`, key, '1m')
}
