/**
 * Site checks that find likely mistakes in the options for headers, redirects and cookies, such as
 * a `Cache-Control` that browsers do not understand, or nginx syntax copied into a value. The user
 * sees their remarks as warnings when the site is written.
 *
 * `inEachLocation` runs a check on the site itself and on each of its paths. The severity `warn`
 * refuses the change in strict mode, and `inform` never does. With `isReportedOnce`, a remark is
 * omitted if the stored site gets the same remark.
 */
import { meantBy } from '../../../lib/os/nearest.ts'
import { inEachLocation, isServing, type Remark, type SiteCheck } from './site-check.ts'

/** The directives of Cache-Control that take a number of seconds. */
const WITH_SECONDS = ['max-age', 's-maxage', 'stale-while-revalidate', 'stale-if-error']
/**
 * The response directives of RFC 9111, 8246 and 5861. `pre-check` and `post-check` are obsolete,
 * but common in old configurations.
 */
const DIRECTIVES = [
  ...WITH_SECONDS,
  ...['public', 'private', 'no-cache', 'no-store', 'no-transform', 'immutable'],
  ...['must-revalidate', 'proxy-revalidate', 'must-understand', 'pre-check', 'post-check'],
]
/** The units of nginx's `expires`. */
const UNIT_SECONDS: Readonly<Record<string, number>> = {
  '': 1,
  s: 1,
  m: 60,
  h: 3_600,
  d: 86_400,
  w: 604_800,
  M: 2_592_000,
  y: 31_536_000,
}

const ONLY_IN_RESPONSES =
  /^(?:strict-transport-security|content-security-policy|x-frame-options|x-content-type-options|referrer-policy|permissions-policy|x-robots-tag|access-control-(?:allow|expose)-.*)$/i
const ONLY_IN_REQUESTS = /^(?:host|x-real-ip|x-forwarded-(?:for|proto|host|port|prefix|ssl))$/i

/**
 * For some response headers: a pattern for the name, a pattern for the valid values, and an example
 * for the advice. Browsers ignore or reject other values.
 */
const VALID_RESPONSE_VALUES = [
  [/^strict-transport-security$/i, /(?:^|;)\s*max-age="?\d+"?\s*(?:;|$)/i, 'max-age=31536000'],
  [/^x-frame-options$/i, /^(?:deny|sameorigin|allowall)$/i, 'DENY or SAMEORIGIN'],
  [/^x-content-type-options$/i, /^nosniff$/i, 'nosniff'],
  [
    /^expires$/i,
    /^(?:0|-1|\w{3}, .*)$/,
    'a date, or set a lifetime with cacheControl (--cache-control)',
  ],
  [
    /^access-control-allow-origin$/i,
    /^(?:\*|null|[\w+.-]+:\/\/[^\s,/*]+)$/,
    'one origin such as https://app.example, or name several with cors (--cors-origin)',
  ],
] as const

/**
 * Matches a keyword of Content-Security-Policy that lacks its single quotes, usually because a
 * shell has removed them.
 */
const BARE_KEYWORD = /(?<=\s)(?:self|none|unsafe-inline|unsafe-eval|strict-dynamic)(?=[\s;,]|$)/i

const CACHE_CONTROL: SiteCheck = {
  reason: 'CACHE_CONTROL_INVALID',
  severity: 'warn',
  check: inEachLocation(function* ({ cacheControl, headers = {} }) {
    const values = Object.entries(headers)
      .filter(([name]) => name.toLowerCase() === 'cache-control')
      .map(([name, value]) => [`headers.${name}`, value] as const)
    for (const [field, value] of [['cacheControl', cacheControl] as const, ...values]) {
      const remedy = value && cacheControlRemedy(value)
      if (remedy)
        yield { field, message: `browsers do not understand Cache-Control: ${value}`, remedy }
    }
  }),
}

/**
 * Returns advice for a faulty Cache-Control value, or null if the value works. An unknown directive
 * is accepted as an extension if the value also has a known directive.
 */
function cacheControlRemedy(value: string): string | null {
  const [, withoutName] = /^cache-control\s*:\s*(.*)/i.exec(value) ?? []
  if (withoutName !== undefined) return `leave out the header's name: write ${withoutName}`

  // A quoted argument may contain commas and spaces, which must not split the directive.
  const parts = value
    .replace(/=\s*"([^"]*)"/g, (_, quoted) => `=${quoted.replace(/[\s,]/g, '')}`)
    .split(',')
  const directives = parts.map(part => part.trim()).filter(Boolean)
  for (const directive of directives) {
    const remedy = directiveRemedy(directive)
    if (remedy !== null) return remedy
  }

  const isKnown = (directive: string) =>
    DIRECTIVES.includes(directive.replace(/=.*/, '').toLowerCase())
  return directives.some(isKnown) ? null : 'write directives such as max-age=3600 or no-store'
}

/** Returns advice for one faulty directive, such as `1h` or `max-age=1h`, or null. */
function directiveRemedy(directive: string): string | null {
  const seconds = secondsOf(directive)
  if (seconds !== null) return `write max-age=${seconds}`
  if (/[\s;:"']/.test(directive))
    return 'separate the directives with commas, as in public, max-age=3600'
  const [given = '', argument = ''] = directive.split('=')
  const name = given.toLowerCase()
  if (WITH_SECONDS.includes(name) && !/^\d+$/.test(argument))
    return `give the time in seconds: write ${name}=${secondsOf(argument) ?? 3_600}`
  // `meantBy` returns the known directive with a similar spelling, or null.
  const meant = DIRECTIVES.includes(name) ? null : meantBy(name, DIRECTIVES)
  return meant && `write ${meant} in place of ${given}`
}

/** Converts a time such as `30m` into seconds. Returns null for any other text. */
function secondsOf(time: string): number | null {
  const [, count, unit = ''] = /^(\d{1,9}) ?([smhdwMy]?)$/.exec(time) ?? []
  return count === undefined ? null : Number(count) * (UNIT_SECONDS[unit] ?? 1)
}

/** Reports response headers that browsers do not understand, and a `Host` that backends refuse. */
const HEADER_VALUE: SiteCheck = {
  reason: 'HEADER_INVALID',
  severity: 'warn',
  // Browsers ignore other invalid headers, but a wrong policy blocks the page's own scripts.
  isLoss: (change, { field = '' }) =>
    isServing(change) && /requestHeaders\.|\.content-security-policy$/i.test(field),
  check: inEachLocation(function* ({ headers = {}, requestHeaders = {}, pool, to }) {
    for (const [name, value] of Object.entries(headers)) {
      const problem = value === '' ? null : responseProblem(name, value)
      if (problem) yield { field: `headers.${name}`, ...problem }
    }
    for (const [name, value] of Object.entries(requestHeaders)) {
      // The options `pool` and `to` name HTTP backends, which need a `Host`. An empty value removes
      // the header.
      const isHttp = (pool ?? to) !== undefined
      const isBadHost = value === '' ? isHttp : /[\s/]/.test(value)
      if (name.toLowerCase() !== 'host' || !isBadHost) continue
      yield {
        field: `requestHeaders.${name}`,
        message: `backends respond with 400 to a request ${value === '' ? 'without Host' : `with Host: ${value}`}`,
        remedy: 'give only a host name, such as app.internal',
      }
    }
  }),
}

function responseProblem(name: string, value: string): Remark | null {
  // Other checks report these values: `CACHE_CONTROL` above, and effect.ts.
  if (name.toLowerCase() === 'cache-control' || value.includes('$')) return null

  // A value copied from `add_header` may still end in `always` or a semicolon.
  const [, bare] = /^(.*\S)\s+always;?$/.exec(value) ?? /^(".*");$/.exec(value) ?? []
  if (bare !== undefined)
    return {
      message: `the header ${name} is sent with nginx's syntax in its value, ${value}`,
      remedy: `write ${bare.replace(/^"(.*)"$/, '$1')}`,
    }

  const [keyword] = (/^content-security-policy/i.test(name) && BARE_KEYWORD.exec(value)) || []
  if (keyword !== undefined)
    return {
      message: `browsers read ${keyword} in ${name} as a host name`,
      remedy: `write '${keyword}' with single quotes; in a shell, put double quotes around the header`,
    }

  const [, validValues, example] = VALID_RESPONSE_VALUES.find(([names]) => names.test(name)) ?? []
  if (validValues === undefined || validValues.test(value)) return null
  return { message: `browsers do not understand ${name}: ${value}`, remedy: `write ${example}` }
}

/** Reports a request header among the response headers, and the reverse. */
const HEADER_DIRECTION: SiteCheck = {
  reason: 'HEADER_DIRECTION',
  severity: 'inform',
  isReportedOnce: true,
  check: inEachLocation(function* ({ headers = {}, requestHeaders = {} }) {
    for (const [name, value] of Object.entries(headers)) {
      if (value === '' || !ONLY_IN_REQUESTS.test(name)) continue
      yield {
        field: `headers.${name}`,
        message: `${name} is sent to visitors, but only backends read it`,
        remedy: 'use requestHeaders (--request-header)',
      }
    }
    for (const [name, value] of Object.entries(requestHeaders)) {
      if (value === '' || !ONLY_IN_RESPONSES.test(name)) continue
      yield {
        field: `requestHeaders.${name}`,
        message: `${name} is sent to the backends, but only visitors read it`,
        remedy: 'use headers (--header)',
      }
    }
  }),
}

/**
 * Reports `Content-Encoding`, or an HTML `Content-Type`, that is set for a whole site. Such a
 * header may be right for all files of one path, but hardly for all responses of a site.
 */
const HEADER_FOR_ALL: SiteCheck = {
  reason: 'HEADER_FOR_ALL',
  severity: 'inform',
  isLoss: isServing,
  isReportedOnce: true,
  *check({ spec: { headers = {}, respond } }) {
    for (const [name, value] of Object.entries(headers)) {
      const isEncoding = /^content-encoding$/i.test(name) && value !== ''
      const isPageType = /^content-type$/i.test(name) && /^text\/html/i.test(value) && !respond
      if (!isEncoding && !isPageType) continue
      yield {
        field: `headers.${name}`,
        message: `every response gets ${name}: ${value}, so browsers misread those of another kind`,
        remedy: isEncoding
          ? 'use compress (--compress) or precompressed (--precompressed)'
          : 'set the header on a path or a suffix',
      }
    }
  },
}

/**
 * Reports a `rewriteLocation` entry with a final slash on only one side. nginx replaces exactly the
 * given prefix, so the slash would be doubled or lost.
 */
const LOCATION_SLASH: SiteCheck = {
  reason: 'LOCATION_SLASH',
  severity: 'warn',
  isLoss: isServing,
  check: inEachLocation(function* ({ rewriteLocation = {} }) {
    for (const [from, to] of Object.entries(rewriteLocation)) {
      if (from.endsWith('/') === to.endsWith('/') || from.endsWith('//')) continue
      const rest = from.endsWith('/') ? 'cart' : '/cart'
      const [left, right] = [from, to].map(url => url.replace(/\/?$/, '/'))
      yield {
        field: `rewriteLocation.${from}`,
        message: `a redirect to ${from}${rest} becomes one to ${to}${rest}`,
        remedy: `end both sides with a slash: ${left}=${right}`,
      }
    }
  }),
}

/** Reports `cookieFlags` with which browsers drop the cookie. */
const REJECTED_COOKIE: SiteCheck = {
  reason: 'COOKIE_REJECTED',
  severity: 'inform',
  isLoss: isServing,
  isReportedOnce: true,
  check: inEachLocation(function* ({ cookieFlags = {} }, { spec }) {
    const common = cookieFlags['*'] ?? spec.cookieFlags?.['*'] ?? []
    for (const [name, flags] of Object.entries(cookieFlags)) {
      const field = `cookieFlags.${name}`
      if (flags.includes('secure') && spec.tls === 'off')
        yield {
          field,
          message: `browsers drop the secure cookie ${name} over HTTP, and this site has no TLS`,
          remedy: 'remove the flag, unless a load balancer in front serves HTTPS',
        }
      else if (flags.includes('samesite=none') && ![...flags, ...common].includes('secure'))
        yield {
          field,
          message: `browsers drop the cookie ${name} with samesite=none unless it is secure`,
          remedy: 'add the flag secure',
        }
    }
  }),
}

export const HEADER_CHECKS: readonly SiteCheck[] = [
  CACHE_CONTROL,
  HEADER_VALUE,
  HEADER_DIRECTION,
  HEADER_FOR_ALL,
  LOCATION_SLASH,
  REJECTED_COOKIE,
]
