/**
 * The part of `raft-nginx explain` that predicts whether a site refuses a request. The causes are a
 * path that is too long or internal, a denied User-Agent or method, and an unsafe rewrite. The file
 * also covers fixed responses and error pages. site-steps.ts calls these checks. Their results must
 * match the nginx configuration that sites/site/render writes.
 *
 * Each `…Refusal` function returns the refusal, or null if the request goes on. `refused` builds
 * that `Outcome` from a reason code, an HTTP status and a text. A `ResolvedLocation` is one path of
 * a site, with the settings that it inherits. The `Trail` collects the steps that the command
 * prints.
 */
import type { Outcome } from '../model/explain.ts'
import {
  allowsAnyOrigin,
  type Cors,
  corsMethodsOf,
  corsOf,
  originExpression,
} from '../model/sites/cors.ts'
import { pathLimitOf, type ResolvedLocation } from '../model/sites/locations.ts'
import { methodsOf, pathKey, type SiteLocation } from '../model/sites/parts.ts'
import { closedPaths, isIn, UNSAFE_PATH } from '../model/sites/rewrites.ts'
import { requiresContentLength } from '../site/feature.ts'
import { headerValue, type Visit } from './visit.ts'
import { refused, served, type Trail } from './world.ts'

export const INTERNAL_PATH_REFUSAL = refused(
  'no-path',
  404,
  'this path is internal: visitors cannot request it directly. It is served only as the target of X-Accel-Redirect, an error page or a rewrite',
)

/** Refuses a path that is too long. Only a site with path patterns has such a limit. */
export function lengthRefusal(
  locations: readonly ResolvedLocation[],
  path: Buffer,
): Outcome | null {
  const limit = pathLimitOf(locations)
  if (limit === null || path.length <= limit) return null
  const text = `the path is too long: the site's patterns allow paths of up to ${limit} bytes`
  return refused('bad-request', 414, text)
}

export function userAgentRefusal(
  { denyUserAgents = [] }: ResolvedLocation,
  userAgent = '',
): Outcome | null {
  const text = denyUserAgents.find(fragment =>
    userAgent.toLowerCase().includes(fragment.toLowerCase()),
  )
  return text === undefined ? null : refused('access-list', 403, `User-Agent contains "${text}"`)
}

export function methodRefusal(location: ResolvedLocation, method: string): Outcome | null {
  const methods = methodsOf(location)
  if (methods === undefined || methods.includes(method)) return null
  return refused('bad-request', 405, `only ${methods.join(', ')} are allowed here`)
}

/**
 * Checks the result of a rewrite. The new path must be normalized. A rewrite may also copy a part
 * of the visitor's path through a capture such as `$1`, and the visitor must not reach an internal
 * path in that way.
 * @param rewrite the target of the rewrite as it is configured
 * @param path the new path
 */
export function rewriteRefusal(
  locations: readonly ResolvedLocation[],
  rewrite: string,
  path: Buffer,
): Outcome | null {
  const isUnsafe = new RegExp(UNSAFE_PATH).test(path.toString('latin1'))
  const text = 'the rewritten path has //, a dot segment or a control character'
  if (isUnsafe) return refused('bad-request', 400, text)

  // `closedPaths` lists the internal paths that this rewrite must not reach through a capture.
  const isClosed = (): boolean => closedPaths(rewrite, locations).some(closed => isIn(closed, path))
  return lengthRefusal(locations, path) ?? (isClosed() ? INTERNAL_PATH_REFUSAL : null)
}

/**
 * Returns the outcome of a fixed response. A status below 400 gives the kind `directory`, although
 * no directory is involved. The API has no other kind for a response that nginx
 * serves without a backend.
 */
export function fixedOutcome(location: ResolvedLocation, status: number): Outcome {
  // `pathKey` names the location as the command line does, such as `/api`.
  const text = `the site has a fixed response for ${pathKey(location)}`
  if (status >= 400) return refused('no-path', status, text)
  return { ...served('directory', `${text}, with the status ${status}`), status }
}

/**
 * Adds the error page for the outcome's status to the printed steps, unless a fixed response has
 * its own body.
 */
export function noteErrorPage(location: ResolvedLocation, outcome: Outcome, trail: Trail): void {
  const { errorPages = {}, respond } = location
  const page = errorPages[String(outcome.status)]
  const hasOwnBody = respond?.body !== undefined && respond.status === outcome.status
  if (page !== undefined && !hasOwnBody) trail.note('path', `the error page is ${page}`)
}

// The part of `raft-nginx explain` that predicts a site's options for CORS, FastCGI request bodies,
// connections per client and protocol upgrades. The predictions must match the nginx configuration
// that sites/site/render writes. site-steps.ts calls `checkProxying`.
//
// A `Visit` is the request to explain. The `Trail` collects the steps that the command prints:
// `note` adds a step, and `end` adds the step that ends the request. The effect `may-answer` marks
// a step that might end the real request.

/**
 * Browsers allow these methods across origins even if the preflight response does not list them.
 */
const SAFE_METHODS = ['GET', 'HEAD', 'POST']

/**
 * Runs the checks that come before the access check. Returns nginx's own response, or null if the
 * request goes on.
 */
export function checkProxying(location: SiteLocation, visit: Visit, trail: Trail): Outcome | null {
  const preflight = checkCors(location, visit, trail)
  if (preflight !== null) return trail.end('cors', preflight)

  // FastCGI without request buffering cannot take a body of unknown length.
  if (requiresContentLength(location) && headerValue(visit, 'transfer-encoding')) {
    const text = 'FastCGI without request buffering needs a Content-Length'
    return trail.end('path', refused('bad-request', 411, text))
  }

  const { connectionsPerClient: limit } = location
  if (limit) {
    const text = `429 if this gateway is processing ${limit} requests of the address`
    trail.mayAnswer('connections', text)
  }

  noteUpgrade(location, visit, trail)
  return null
}

/**
 * Returns nginx's response to a CORS preflight. For any other request it only adds a note, and
 * returns null.
 */
function checkCors(location: SiteLocation, visit: Visit, trail: Trail): Outcome | null {
  const cors = corsOf(location)
  const origin = headerValue(visit, 'origin')
  if (cors === undefined || !origin) return null

  const isAllowed =
    allowsAnyOrigin(cors) ||
    cors.origins.some(allowedOrigin =>
      new RegExp(`${originExpression(allowedOrigin)}$`).test(origin),
    )
  const method = headerValue(visit, 'access-control-request-method')
  if (visit.method !== 'OPTIONS' || !method) {
    trail.note('cors', `pages of ${origin} may ${isAllowed ? '' : 'not '}read the response`)
    return null
  }

  const forbidden = isAllowed ? forbiddenPartOf(cors, method, visit) : `the origin ${origin}`
  const verdict =
    forbidden === null ? `allows ${method} from ${origin}` : `does not allow ${forbidden}`
  // The API has no separate kind of outcome for a preflight. The kind `directory` is used for every
  // response that nginx serves without a backend.
  return { ...served('directory', `nginx answers the preflight, and ${verdict}`), status: 204 }
}

/** Names the method or header of a preflight that the site does not allow, or returns null. */
function forbiddenPartOf(cors: Cors, method: string, visit: Visit): string | null {
  if (![...SAFE_METHODS, ...corsMethodsOf(cors)].includes(method)) return `the method ${method}`
  const allowed = (cors.headers ?? []).map(name => name.toLowerCase())
  const requested = headerValue(visit, 'access-control-request-headers')?.match(/[^\s,]+/g) ?? []
  const unlisted = requested.find(name => !allowed.includes(name.toLowerCase()))
  return allowed.length > 0 && unlisted !== undefined ? `the header ${unlisted}` : null
}

function noteUpgrade(location: SiteLocation, visit: Visit, trail: Trail): void {
  const { pool, protocol = 'http', upgrades = [] } = location
  const requested = headerValue(visit, 'upgrade')
  if (!requested || pool === undefined || !protocol.startsWith('http')) return

  const allowed = ['websocket', ...upgrades]
  const text = allowed.includes(requested.toLowerCase())
    ? `the backend may switch to ${requested}`
    : `the backend gets no Upgrade header: it must be one of ${allowed.join(', ')}`
  trail.note('upgrade', text)
}
