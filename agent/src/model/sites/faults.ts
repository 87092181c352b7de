/** The mistakes of a site that no single field shows. */
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { RUNS_RULES } from '../rules/limit-fields.ts'
import type { FieldError } from './api-types.ts'
import {
  locationFor,
  locationsOf,
  namesOf,
  pathKey,
  protocolOf,
  type SpecLocation,
  type SpecPath,
} from './parts.ts'
import type { SiteSpec } from './site.ts'

const TARGETS = ['to', 'pool', 'redirect', 'directory'] as const
const ENTRIES_MAX = { headers: 64, requestHeaders: 64, users: 1000 } as const
/** nginx must write these itself. */
const FRAMING = /^(?:content-length|transfer-encoding|connection|upgrade)$/i

/** Fields that mean something only beside one of these. */
const BESIDE: readonly (readonly [keyof SpecLocation, ...(keyof SpecLocation)[]])[] = [
  ['check', 'to'],
  ['backup', 'to'],
  ['balance', 'to'],
  ['slowStart', 'to'],
  ['protocol', 'to', 'pool'],
  ['serverTls', 'to', 'pool'],
  ['status', 'redirect'],
  ['keepPath', 'redirect'],
  ['fallback', 'directory'],
]

/** A field, and its mistake if it has one. */
type Candidate = readonly [field: string, message: string | false | undefined]

/** For a spec and for a stored site. */
export function faultsOf(site: SiteSpec, name: string): FieldError[] {
  const all = [
    ...ofSite(site, name),
    ...locationsOf(site).flatMap(([prefix, location]) =>
      [...ofTarget(location), ...ofHeaders(location), ofCircle(site, name, location)].map(
        ([field, message]): Candidate => [prefix + field, message],
      ),
    ),
    ...(site.paths ?? []).map(
      (path, at, paths): Candidate => [`paths.${at}.path`, ofPath(site, path, paths.slice(0, at))],
    ),
  ]
  return all.flatMap(([field, message]) => (message ? { field, message } : []))
}

export function errorText(errors: readonly FieldError[]): string {
  return errors.map(({ field, message }) => `${field || 'the site'}: ${message}`).join('; ')
}

function targetsOf(location: SpecLocation): string[] {
  return TARGETS.filter(field => location[field] !== undefined)
}

function ofSite(site: SiteSpec, name: string): Candidate[] {
  const { aliases = [], tls = 'auto', limits = [] } = site
  const isEmpty = locationsOf(site).every(([, location]) => targetsOf(location).length === 0)
  return [
    ['to', isEmpty && 'a site needs servers, a pool, a redirect or a directory'],
    ['acme', site.acme && tls !== 'auto' && tls !== 'acme' && `has no use with tls ${tls}`],
    ...aliases.map(
      (alias, at): Candidate => [
        `aliases.${at}`,
        (alias === name || aliases.indexOf(alias) < at) && `${alias} is named twice`,
      ],
    ),
    ...limits.map(
      ({ by = '' }, at): Candidate => [
        `limits.${at}.by`,
        RUNS_RULES.test(by) && `${by} applies the rules itself, so a limit cannot read it`,
      ],
    ),
  ]
}

function ofTarget(location: SpecLocation): Candidate[] {
  const [first, second = ''] = targetsOf(location)
  const { redirect, directory, check } = location
  const protocol = protocolOf(location) ?? 'http'
  return [
    [second, second && `requests go to one place, and ${first} is given too`],
    ...BESIDE.map(
      ([field, ...needed]): Candidate => [
        field,
        location[field] !== undefined &&
          needed.every(other => location[other] === undefined) &&
          `has no use without ${needed.join(' or ')}`,
      ],
    ),
    [
      'serverTls',
      location.serverTls && !protocol.endsWith('s') && 'needs the protocol https or grpcs',
    ],
    ['check', protocol.startsWith('grpc') && check && check !== 'tcp' && 'must be tcp for gRPC'],
    [
      'redirect',
      redirect &&
        !/^(?:\/|https?:\/\/[^\s/])\S*$/.test(redirect) &&
        'must begin with https://, http:// or /, and have no space',
    ],
    ['directory', directory && /\/\.\.?(?:\/|$)/.test(directory) && 'must have no . or .. in it'],
  ]
}

function ofCircle(site: SiteSpec, name: string, location: SpecLocation): Candidate {
  const { redirect } = location
  const base = `https://${name.replace('*', 'any')}`
  if (redirect === undefined || !URL.canParse(redirect, base)) return ['redirect', false]
  const { hostname, port, pathname } = new URL(redirect, base)
  const isOwn = !redirect.includes('//') || (port === '' && namesOf(name, site).includes(hostname))
  const path = parsedOrNull(() => decodeURIComponent(pathname)) ?? pathname
  const isCircle = isOwn && locationFor(site, path) === location
  return [
    'redirect',
    isCircle && `leads back to itself; a redirect between two names needs two sites`,
  ]
}

function ofHeaders(location: SpecLocation): Candidate[] {
  const { headers = {}, requestHeaders = {} } = location
  const users = { ...location.access?.users, ...location.access?.passwords }
  const many = (field: keyof typeof ENTRIES_MAX, entries: object) =>
    Object.keys(entries).length > ENTRIES_MAX[field] && `the limit is ${ENTRIES_MAX[field]}`
  const named = Object.entries({ headers, requestHeaders }).flatMap(([field, values]) =>
    Object.keys(values).map((name, at, names): Candidate => {
      const isTwice = names.findIndex(other => other.toLowerCase() === name.toLowerCase()) < at
      const mistake = isTwice ? 'is named twice' : FRAMING.test(name) && 'nginx sets it itself'
      return [`${field}.${name}`, mistake]
    }),
  )
  return [
    ['headers', many('headers', headers)],
    ['requestHeaders', many('requestHeaders', requestHeaders)],
    ['access.users', many('users', users)],
    ...named,
  ]
}

function ofPath(site: SiteSpec, path: SpecPath, earlier: readonly SpecPath[]): string | false {
  const key = pathKey(path)
  if (key === '/') return 'the site itself serves /: leave the path out, or make it exact'
  if (earlier.some(other => pathKey(other) === key)) return `${path.path} is named twice`
  if (targetsOf(path).length > 0) return false
  const outer = site.paths?.find(
    other => targetsOf(other).length > 0 && `${path.path}/`.startsWith(`${pathKey(other)}/`),
  )
  const lack = `${path.path} needs servers, a pool, a redirect or a directory`
  if (outer) return `${lack}, since it lies below ${outer.path}`
  return targetsOf(site).length === 0 && lack
}
