/**
 * The part of `raft-nginx explain` that predicts a site's options for CORS, FastCGI request bodies,
 * connections per client and protocol upgrades. The predictions must match the nginx configuration
 * that sites/site/render writes. site-steps.ts calls `checkProxying`.
 *
 * A `Visit` is the request to explain. The `Trail` collects the steps that the command prints:
 * `note` adds a step, and `end` adds the step that ends the request. The effect `may-answer` marks
 * a step that might end the real request.
 */
import type { Outcome } from '../model/explain.ts'
import {
  allowsAnyOrigin,
  type Cors,
  corsMethodsOf,
  corsOf,
  originExpression,
} from '../model/sites/cors.ts'
import type { SiteLocation } from '../model/sites/parts.ts'
import { requiresContentLength } from '../site/feature.ts'
import { headerValue, type Visit } from './visit.ts'
import { refused, served, type Trail } from './world.ts'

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
