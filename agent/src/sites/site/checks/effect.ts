/**
 * A site check that reports options which are valid, but have no effect on any request of their
 * site or path, such as `cache` without backends. `PREREQUISITES` lists what each option depends
 * on. The user sees the remarks as warnings when the site is written.
 *
 * An `entry` is the site itself or one of its paths, with only the options that the user has set
 * there. A `location` is the same with all inherited options too.
 */
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { isProxied } from '../../model/sites/machines.ts'
import { valueAt } from '../../model/sites/options/option.ts'
import { barePath, covers, type SpecLocation } from '../../model/sites/parts.ts'
import { runsPhp } from '../../model/sites/php.ts'
import type { SiteSpec } from '../../model/sites/site.ts'
import { inEachLocation, type Remark, type SiteCheck } from './site-check.ts'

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
