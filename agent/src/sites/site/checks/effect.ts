/**
 * Checks for options that are valid, but do not do what they seem to.
 *
 * An `entry` is the site itself or one of its paths, with only the options that the user has set
 * there. A `location` has the inherited options too.
 */

import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { isProxied } from '../../model/sites/machines.ts'
import { valueAt } from '../../model/sites/options/option.ts'
import { barePath, covers, type SpecLocation } from '../../model/sites/parts.ts'
import { runsPhp } from '../../model/sites/php.ts'
import type { SiteSpec } from '../../model/sites/site.ts'
import { inEachLocation, type Remark, type SiteCheck, versionsAt } from './site-check.ts'

/** Something that the options in `fields` need in order to have an effect. */
interface Prerequisite {
  readonly fields: readonly string[]
  /** Completes "has no effect without …". */
  readonly what: string
  isMet(location: ResolvedLocation): boolean
}

const PREREQUISITES: readonly Prerequisite[] = [
  {
    fields: ['requestHeaders', 'requestHeadersFrom', 'forwardedFor', 'connectTimeout'],
    what: 'backends (--to, --pool or --php)',
    isMet: location => isProxied(location) || location.access?.service !== undefined,
  },
  {
    fields: ['cache', 'interceptErrors', 'timeout', 'bufferResponses'],
    what: 'backends (--to, --pool or --php)',
    // These options also apply to a login service (`access.service`).
    isMet: ({ pool, access }) => pool !== undefined || access?.service !== undefined,
  },
  {
    fields: ['upgrades', 'rewriteLocation', 'cookieFlags'],
    what: 'backends that speak HTTP',
    isMet: location => isProxied(location) && (location.protocol ?? 'http').startsWith('http'),
  },
  {
    fields: ['serveScripts', 'extensions', 'listing', 'precompressed', 'followLinks'],
    what: 'a directory (--directory)',
    isMet: ({ directory }) => directory !== undefined,
  },
  { fields: ['frontController'], what: 'php (--php)', isMet: runsPhp },
  {
    fields: ['cacheShared', 'credentialHeaders', 'cacheSize'],
    what: 'cache (--cache)',
    isMet: ({ cache }) => Boolean(cache),
  },
  {
    fields: ['interceptErrors'],
    what: 'errorPages (--error-page)',
    isMet: ({ errorPages = {} }) => Object.keys(errorPages).length > 0,
  },
  {
    fields: ['keepRedirects', 'normalizePath'],
    what: 'strip (--strip)',
    isMet: ({ strip }) => strip === true,
  },
  {
    fields: ['serverTls.ca'],
    what: 'verification (--verify on)',
    isMet: ({ serverTls }) => serverTls?.verify !== false,
  },
  {
    fields: ['respond.type'],
    what: 'a body (--body)',
    isMet: ({ respond }) => respond?.body !== undefined,
  },
  {
    fields: ['errorPages.404'],
    what: "interceptErrors (--intercept-errors), because the 404 is the backend's own",
    isMet: ({ pool, directory, interceptErrors, internal }) =>
      pool === undefined || Boolean(interceptErrors || internal || directory),
  },
]

/**
 * Reports options that have no effect on any request of their site or path, such as `cache` without
 * backends.
 */
export const EFFECT_CHECK: SiteCheck = {
  reason: 'NO_EFFECT',
  severity: 'inform',
  isReportedOnce: true,
  check: inEachLocation(function* (entry, { spec, locations }) {
    // An option has an effect if its prerequisite is met in at least one location that inherits the
    // option.
    const inheritors = locations.filter(location => mayInherit(location, entry))
    // A rewritten request continues in another location, where the option may have an effect.
    if (inheritors.some(({ rewrite }) => rewrite !== undefined)) return
    for (const { fields, what, isMet } of PREREQUISITES) {
      // `valueAt` reads a field whose name may have dots, such as `serverTls.ca`.
      const given = fields.filter(field => isOn(valueAt(entry, field)))
      if (given.length === 0 || inheritors.some(isMet)) continue
      const place = entry.path === undefined ? '' : ` in ${entry.path}`
      for (const field of given)
        yield {
          field,
          message: `${field}${place} has no effect without ${what}`,
          remedy: 'add what is missing, or remove the option',
        }
    }
    yield* uselessCertificateHeaders(entry, spec)
  }),
}

/**
 * Whether the location may inherit the options of `entry`, which is the site or one of its paths.
 */
function mayInherit(location: ResolvedLocation, entry: SpecLocation): boolean {
  const path = barePath(entry)
  // `covers` tests whether the location's path is `path` or lies below it.
  return entry.exact ? location.path === path : covers({ path }, location.path)
}

function isOn(value: unknown): boolean {
  return typeof value === 'object' ? Object.keys(value ?? {}).length > 0 : Boolean(value)
}

/** Reports headers that are filled from a client certificate, in a site that asks for none. */
function* uselessCertificateHeaders(entry: SpecLocation, spec: SiteSpec): Generator<Remark> {
  if (spec.clientCertificates !== undefined) return
  for (const field of ['headersFrom', 'requestHeadersFrom'] as const) {
    for (const [name, source] of Object.entries(entry[field] ?? {})) {
      if (!source.startsWith('client-certificate')) continue
      yield {
        field: `${field}.${name}`,
        message: `${name} gets no certificate, because the site asks visitors for none`,
        remedy: 'add clientCertificates (--client-ca)',
      }
    }
  }
}

/** The prefixes of nginx's variables, such as `http` in `$http_host`. */
const VARIABLE_PREFIXES =
  'http|upstream|ssl|arg|cookie|remote|request|server|proxy|fastcgi|document|realpath|content|time|sent_http|geoip2?'
/** The variables of nginx that have no such prefix. */
const NAMES = 'host|hostname|https|scheme|uri|args|is_args|query_string|connection_upgrade|msec'
const VARIABLE = new RegExp(String.raw`\$\{?((?:${VARIABLE_PREFIXES})_\w+|${NAMES})\b`)

/** One text of a location: its field, its name in the message, its value, and the advice. */
type Text = readonly [field: string, subject: string, text: string | undefined, remedy: string]

type MapField = 'headers' | 'requestHeaders' | 'params' | 'errorPages' | 'rewriteLocation'

const USE_LITERAL_REMEDY = 'write the value itself'
const REDIRECT_RULE_REMEDY =
  "keepPath (--keep-path) appends the path; for captures, use a rule: raft-nginx redirect set '~PATTERN' TARGET --host NAME"
/** These fields are prose or opaque values, in which `$5` may be a price. */
const FREE_TEXT = /^(?:respond|headers|requestHeaders|params)\./

/**
 * Reports nginx variables, such as `$host`, and captures, such as `$1`. Options are plain text, so
 * these are not expanded. That surprises users who come from an nginx file.
 */
export const VARIABLE_CHECK: SiteCheck = {
  reason: 'NGINX_VARIABLE',
  severity: 'inform',
  isLoss: (change, { field = '' }) =>
    /(?:^|\.)(?:redirect|directory)$/.test(field) && versionsAt(change, field).old !== undefined,
  check: inEachLocation(function* (location) {
    for (const [field, subject, text = '', remedy] of textsOf(location)) {
      const capture = captureIn(text, field, location)
      if (capture !== undefined)
        yield {
          field,
          message: `${subject} has the text ${capture}, which is not replaced: only a rewrite has captures`,
          remedy: field === 'redirect' ? REDIRECT_RULE_REMEDY : USE_LITERAL_REMEDY,
        }
      const [, name] = VARIABLE.exec(text) ?? []
      if (name === undefined) continue
      yield {
        field,
        message: `${subject} has the text $${name}, which is not replaced: site options do not support nginx variables`,
        remedy,
      }
    }
  }),
}

/** Returns the first reference to a capture, by number or by a name from the location's pattern. */
function captureIn(
  text: string,
  field: string,
  { pattern = '' }: SpecLocation,
): string | undefined {
  if (FREE_TEXT.test(field) && !pattern.includes('(')) return undefined
  const references = [...text.matchAll(/\$\{?([1-9](?!\d)|[a-z_]\w*)\}?/gi)]
  const isCapture = (name = ''): boolean => /^\d/.test(name) || pattern.includes(`<${name}>`)
  return references.find(([, name]) => isCapture(name))?.[0]
}

/** Returns all texts of a location in which users may try a variable. */
function textsOf(location: SpecLocation): Text[] {
  const entries = (field: MapField, noun: string, remedy: string): Text[] =>
    Object.entries(location[field] ?? {}).map(([name, value]) => {
      const text = field === 'rewriteLocation' ? `${name} ${value}` : value
      return [`${field}.${name}`, `${noun} ${name}`, text, remedy]
    })
  const { service } = location.access ?? {}
  return [
    ['redirect', 'the redirect', location.redirect, 'keepPath (--keep-path) appends the path'],
    ['directory', 'the directory', location.directory, USE_LITERAL_REMEDY],
    ['phpRoot', 'the directory for php-fpm', location.phpRoot, USE_LITERAL_REMEDY],
    ['fallback', 'the fallback', location.fallback, USE_LITERAL_REMEDY],
    ['respond.body', 'the body', location.respond?.body, USE_LITERAL_REMEDY],
    ['access.service.url', 'the URL', service?.url, 'the service gets the URL in X-Original-URL'],
    ['access.service.signIn', 'the URL', service?.signIn, 'the URL of the request is appended'],
    ...entries('headers', 'the header', 'headersFrom (--header-from) offers values of the request'),
    ...entries(
      'requestHeaders',
      'the request header',
      'the forwarding headers are set automatically, and requestHeadersFrom (--request-header-from) offers other values',
    ),
    ...entries(
      'params',
      'the parameter',
      'remove it: the standard parameters, such as SCRIPT_FILENAME, are set automatically',
    ),
    ...entries('errorPages', 'the error page for', USE_LITERAL_REMEDY),
    ...entries(
      'rewriteLocation',
      'the replacement of',
      "a value that begins with / keeps the visitor's host",
    ),
  ]
}
