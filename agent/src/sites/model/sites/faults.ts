/** The mistakes of a site that no single field shows. */
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { FieldError } from '../../../types/field-errors.ts'
import { RUNS_RULES } from '../rules/limit-fields.ts'
import { setsAccess } from './access.ts'
import { locationFor, pathLimitOf, resolveLocations } from './locations.ts'
import { USERS_MAX } from './options/access.ts'
import type { Fields, Option } from './options/option.ts'
import { canCombine, fieldsSetIn, targetsOf } from './options/table.ts'
import {
  hasMatcher,
  locationsOf,
  namesOf,
  pathKey,
  protocolOf,
  type SpecLocation,
  type SpecPath,
  targetPathAround,
} from './parts.ts'
import { patternFault } from './patterns.ts'
import { phpFaults } from './php-faults.ts'
import { capturesOf, examplePath, highestCapture } from './rewrites.ts'
import type { SiteSpec } from './site.ts'
import { httpOnlyFaults, isStream, streamFaults } from './streams.ts'

/** nginx must write these itself. */
const FRAMING = /^(?:content-length|transfer-encoding|connection|upgrade)$/i
/** Longer targets of redirects are not matched against patterns, which could take too long for all paths together. */
const MATCHED_BYTES_MAX = 200
const HEADER_FIELDS = [
  ['headers', 'headersFrom'],
  ['requestHeaders', 'requestHeadersFrom'],
] as const

/** A field, and its mistake if it has one. */
type Candidate = readonly [field: string, message: string | false | undefined]

/** For a spec and for a stored site. */
export function faultsOf(site: SiteSpec, name: string): FieldError[] {
  const httpOnly = httpOnlyFaults(site)
  if (httpOnly.length > 0) return httpOnly
  const ofPatterns = patternFaults(site)
  if (ofPatterns.length > 0) return ofPatterns
  const all = [
    ...ofSite(site, name),
    ...locationsOf(site).flatMap(([prefix, location]) =>
      [
        ...ofTarget(location),
        ...ofOptions(location),
        ...ofHeaders(location),
        ofUsers(location),
        ofLoop(site, name, location),
      ].map(([field, message]): Candidate => [prefix + field, message]),
    ),
    ...(site.paths ?? []).map(
      (path, at, paths): Candidate => [`paths.${at}.path`, ofPath(site, path, paths.slice(0, at))],
    ),
    ...(site.paths ?? []).flatMap((path, at) =>
      entryFaults(site, path).map(
        ([field, message]): Candidate => [`paths.${at}.${field}`, message],
      ),
    ),
  ]
  const own = all.flatMap(([field, message]) => (message ? { field, message } : []))
  return [...own, ...phpFaults(site), ...streamFaults(site, name)]
}

function ofSite(site: SiteSpec, name: string): Candidate[] {
  const { aliases = [], limits = [] } = site
  const isEmpty = locationsOf(site).every(([, location]) => targetsOf(location).length === 0)
  const targets = isStream(site)
    ? 'backends or a pool'
    : 'backends, a pool, a redirect or a directory'
  return [
    ['to', isEmpty && `a site needs ${targets}`],
    ...locationsOf(site).map(
      ([prefix, { check }]): Candidate => [
        `${prefix}check`,
        check === 'udp' && site.udp === undefined && 'can be udp only with a UDP port (--udp)',
      ],
    ),
    ...aliases.map(
      (alias, at): Candidate => [
        `aliases.${at}`,
        (alias === name || aliases.indexOf(alias) < at) && `${alias} is named twice`,
      ],
    ),
    ...limits.map(
      ({ by = '' }, at): Candidate => [
        `limits.${at}.by`,
        RUNS_RULES.test(by) &&
          `a limit cannot use ${by}, because reading that variable runs the limits again`,
      ],
    ),
  ]
}

function ofTarget(location: SpecLocation): Candidate[] {
  const [first = '', ...others] = targetsOf(location)
  const second = others.find(other => !canCombine(first, other)) ?? ''
  const { check, checkPort } = location
  const requestsPath = typeof check === 'string' && check !== 'tcp'
  const protocol = protocolOf(location) ?? 'http'
  return [
    [second, second && `cannot be combined with ${first}: give only one target`],
    [
      'serverTls',
      location.serverTls && !protocol.endsWith('s') && 'needs the protocol https or grpcs',
    ],
    ['check', protocol.startsWith('grpc') && requestsPath && !checkPort && 'must be tcp for gRPC'],
  ]
}

/** What the table of options declares. */
function ofOptions(location: Fields): Candidate[] {
  return fieldsSetIn(location).flatMap(({ path, option, value }): Candidate[] => [
    [path, ofMissingTarget(option, location)],
    [path, ofEntries(option, value)],
    [path, option.fault?.(value as Fields, location)],
  ])
}

function ofMissingTarget({ scope, targets }: Option, location: Fields): string | false {
  if (scope !== 'target' || targets === undefined) return false
  const isMissing = targets.every(target => location[target] === undefined)
  return isMissing && `has no effect without ${targets.join(' or ')}`
}

function ofEntries(option: Option, value: unknown): string | false {
  const max = 'type' in option ? option.type.entriesMax : undefined
  return (
    max !== undefined &&
    Object.keys(value as Fields).length > max &&
    `must have at most ${max} entries`
  )
}

function ofLoop(site: SiteSpec, name: string, location: SpecLocation): Candidate {
  const { redirect } = location
  const base = `https://${name.replace('*', 'any')}`
  if (redirect === undefined || !URL.canParse(redirect, base)) return ['redirect', false]
  const { hostname, port, pathname } = new URL(redirect, base)
  const isOwn = !redirect.includes('//') || (port === '' && namesOf(name, site).includes(hostname))
  const path = parsedOrNull(() => decodeURIComponent(pathname)) ?? pathname
  const isLoop = isOwn && leadsTo(site, Buffer.from(path), location)
  return [
    'redirect',
    isLoop && `leads back to itself; a redirect between two names needs two sites`,
  ]
}

function leadsTo(site: SiteSpec, path: Buffer, location: SpecLocation): boolean {
  const locations = resolveLocations(site)
  if (pathLimitOf(locations) !== null && path.length > MATCHED_BYTES_MAX) return false
  const found = locationFor(locations, path)
  return location === site ? found === locations[0] : found.owner === location
}

/** A header has either a text or a source. */
function ofHeaders(location: SpecLocation): Candidate[] {
  return HEADER_FIELDS.flatMap(fields => {
    const all = fields.flatMap(field =>
      Object.keys(location[field] ?? {}).map(name => ({ field, name })),
    )
    return all.map(({ field, name }, at): Candidate => {
      const isTwice = all.findIndex(other => other.name.toLowerCase() === name.toLowerCase()) < at
      return [`${field}.${name}`, isTwice ? 'is named twice' : ofFraming(name)]
    })
  })
}

function ofFraming(name: string): string | false {
  const advice = /^upgrade$/i.test(name) ? '; upgrades (--upgrade) allows further protocols' : ''
  return FRAMING.test(name) && `nginx sets it itself${advice}`
}

/** Each of the two lists has its limit too. */
function ofUsers({ access = {} }: SpecLocation): Candidate {
  const { users = {}, passwords = {} } = access
  const isTooMany =
    Object.keys(users).length <= USERS_MAX &&
    Object.keys({ ...users, ...passwords }).length > USERS_MAX
  return ['access.users', isTooMany && `the limit is ${USERS_MAX}`]
}

function ofPath(site: SiteSpec, path: SpecPath, earlier: readonly SpecPath[]): string | false {
  const key = pathKey(path)
  if (key === '/') return 'the site itself serves /: leave the path out, or make it exact'
  if (earlier.some(other => pathKey(other) === key))
    return `${hasMatcher(path) ? key : path.path} is named twice`
  if (targetsOf(path).length > 0 || hasMatcher(path)) return false
  const isLacking = targetsOf(site).length === 0 && !targetPathAround(site.paths ?? [], path)
  return isLacking && `${path.path} needs backends, a pool, a redirect or a directory`
}

// The mistakes in a site's suffixes, patterns and rewrites.

/** Each is a block in nginx. */
const COMBINATIONS_MAX = 256

/** No pattern of a site may be run while it has one of these. */
export function patternFaults(site: SiteSpec): FieldError[] {
  const { paths = [] } = site
  if (!paths.some(hasMatcher)) return []
  const invalid = paths.flatMap(({ pattern }, at) => {
    const message = pattern === undefined ? null : patternFault(pattern)
    return message === null ? [] : { field: `paths.${at}.pattern`, message }
  })
  if (invalid.length > 0) return invalid
  const message = sizeFault(site)
  return message ? [{ field: 'paths', message }] : []
}

function sizeFault(site: SiteSpec): string | false {
  const locations = resolveLocations(site)
  const count = locations.filter(hasMatcher).length
  if (count > COMBINATIONS_MAX)
    return `its suffixes and patterns form ${count} combinations with its paths, and the limit is ${COMBINATIONS_MAX}: give them a path, or begin patterns with ^/ and a name`
  return (
    pathLimitOf(locations) === 0 &&
    'its patterns can backtrack so far that one request could stall nginx: begin them with ^, and write [^/]+ in place of .*'
  )
}

/** @returns each field with its mistake, if it has one */
export function entryFaults(site: SiteSpec, entry: SpecPath): [string, string | false][] {
  const { suffixes, pattern, exact, access, strip, ignoreCase, path, ...rest } = entry
  const rewrite: [string, string | false] = ['rewrite', rewriteFault(site, entry)]
  if (!hasMatcher(entry))
    return [
      rewrite,
      ['ignoreCase', Boolean(ignoreCase) && 'has no effect without suffixes or a pattern'],
    ]
  const isIdle = !access && !strip && Object.values(rest).every(value => value === undefined)
  return [
    rewrite,
    [
      'pattern',
      Boolean(suffixes && pattern) && 'an entry can have suffixes or a pattern, not both',
    ],
    ['exact', Boolean(exact) && 'an exact path cannot have suffixes or a pattern'],
    [
      access === undefined ? 'public' : 'access',
      setsAccess(entry) &&
        'suffixes and patterns cannot have access settings of their own: set the access on a path or an exact path',
    ],
    ['path', isIdle && `${pathKey(entry)} needs a target or an option`],
  ]
}

function rewriteFault(site: SiteSpec, entry: SpecPath): string | false {
  const { rewrite } = entry
  if (rewrite === undefined) return false
  const highest = highestCapture(rewrite)
  if (highest > capturesOf(entry))
    return `there is no $${highest}: with a pattern, $1 to $9 are its groups; without a pattern, $1 is the rest of the path`
  const next = locationFor(resolveLocations(site), examplePath(rewrite))
  return (
    next.rewrite !== undefined &&
    `leads to ${pathKey(next)}, which rewrites too; a request is rewritten only once`
  )
}
