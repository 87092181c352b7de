/**
 * Renders the option `cors` (Cross-Origin Resource Sharing, as in the Fetch standard).
 *
 * All blocks of a site have the same `add_header` lines, whose values are variables. Each location
 * sets these variables. So a location's CORS headers are also sent if another block makes the
 * response, such as a 502 or the 401 of a login service. nginx adds the headers after its cache, so
 * they are never stored.
 *
 * `corsOf` returns the CORS settings of a location, or undefined if it has none. The first of
 * `locations` is the site itself, and the others are its paths.
 */

import {
  comment,
  directive,
  entry,
  ifBlock,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import type { Statement } from '../../model/rules/directives.ts'
import {
  allowsAnyOrigin,
  type Cors,
  corsMethodsOf,
  corsOf,
  originExpression,
  preflightSecondsOf,
} from '../../model/sites/cors.ts'
import type { InheritedSettings } from '../../model/sites/locations.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import type { SiteScope } from './context.ts'
import { digestNamedMap, namedMap, settableVariable } from './variables.ts'

export const ALLOWED_ORIGIN = settableVariable('rn_cors_origin')
const CREDENTIALS = settableVariable('rn_cors_creds')
const EXPOSED = settableVariable('rn_cors_expose')
const METHODS = settableVariable('rn_cors_method')
const HEADERS = settableVariable('rn_cors_header')
const MAX_AGE = settableVariable('rn_cors_age')
const VARY = settableVariable('rn_cors_vary')
/** This variable is 1 once the variables above have been set for the request. */
const IS_SET = settableVariable('rn_cors_is_set')

const CORS_HEADERS: ReadonlyMap<string, Value> = new Map([
  ['Access-Control-Allow-Origin', ALLOWED_ORIGIN],
  ['Access-Control-Allow-Credentials', CREDENTIALS],
  ['Access-Control-Expose-Headers', EXPOSED],
  ['Access-Control-Allow-Methods', METHODS],
  ['Access-Control-Allow-Headers', HEADERS],
  ['Access-Control-Max-Age', MAX_AGE],
])

const IS_PREFLIGHT = namedMap(
  'rn_preflight',
  template`$request_method $http_access_control_request_method $http_origin`,
  [entry(String.raw`~^OPTIONS \S+ \S`, 1)],
)

/**
 * Returns the CORS headers and their variables. `corsOverrides` lists the CORS headers that a path
 * sets itself with the option `headers` or `headersFrom`; these are left out.
 */
export function corsHeadersOf({ corsOverrides = [] }: InheritedSettings): [string, Value][] {
  return [...CORS_HEADERS].filter(([name]) => !corsOverrides.includes(name.toLowerCase()))
}

/** Returns the `add_header` lines. nginx omits a header whose variable is empty. */
export function corsHeaders(location: InheritedSettings, { locations }: SiteScope): Statements {
  if (!locations.some(corsOf)) return []
  const headers = [...corsHeadersOf(location), ['Vary', VARY] as const]
  return headers.map(([name, value]) => directive('add_header', verbatim(name), value, 'always'))
}

/**
 * Sets the CORS variables to the site's values, in the server block. These lines run before the
 * cluster's bans and rate limits, so that a 403 or 429 also has CORS headers and a script in a web
 * page can read it. Subrequests and internal redirects run the lines again. `IS_SET` then keeps
 * them from overwriting the values of a location.
 */
export function siteCors({ locations: [site] }: SiteScope): Statements {
  const cors = corsOf(site)
  return when<Statement>(
    cors,
    comment('The values of the CORS headers, unless a location has set its own.'),
    ifBlock([IS_SET, '=', ''], assignments(cors)),
  )
}

/**
 * Sets the CORS variables to a location's values if these differ from the site's, and responds to
 * preflights. A preflight skips the access checks, because nginx runs `return` first. That is
 * intended: browsers send no credentials with a preflight.
 */
export function locationCors(location: SiteLocation, { locations: [site] }: SiteScope): Statements {
  const cors = corsOf(location)
  return [
    ...when(cors !== corsOf(site), ...assignments(cors)),
    ...(cors ? [ifBlock([IS_PREFLIGHT], preflight(cors))] : []),
  ]
}

/** Returns the `set` lines for these settings. Without settings, they clear the variables. */
function assignments(cors: Cors | undefined): Statements {
  return [
    directive('set', IS_SET, 1),
    directive('set', ALLOWED_ORIGIN, cors ? allowedOrigin(cors) : ''),
    directive('set', CREDENTIALS, cors?.credentials ? 'true' : ''),
    directive('set', EXPOSED, text(cors?.exposeHeaders?.join(', ') ?? '')),
    // If any origin is allowed, every response has the same `Access-Control-Allow-Origin: *`, so it
    // needs no `Vary: Origin`.
    directive('set', VARY, cors && !allowsAnyOrigin(cors) ? 'Origin' : ''),
  ]
}

/** Returns the value of Access-Control-Allow-Origin. It is empty if the origin is not allowed. */
function allowedOrigin(cors: Cors): Value {
  if (allowsAnyOrigin(cors)) return text('*')
  const origin = variable('http_origin')
  return digestNamedMap(
    'origin',
    origin,
    cors.origins.map(allowed => entry(String.raw`~${originExpression(allowed)}\z`, origin)),
  )
}

/** Responds to a preflight with the allowed methods and headers. */
function preflight(cors: Cors): Statements {
  const { headers = [] } = cors
  const requestedHeaders = variable('http_access_control_request_headers')
  return [
    directive('set', METHODS, text(corsMethodsOf(cors).join(', '))),
    directive('set', HEADERS, headers.length > 0 ? text(headers.join(', ')) : requestedHeaders),
    directive('set', MAX_AGE, preflightSecondsOf(cors)),
    directive('set', VARY, 'Origin, Access-Control-Request-Headers'),
    directive('return', 204),
  ]
}
