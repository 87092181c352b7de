/**
 * Explains the proxying options. It mirrors cors.ts, upgrades.ts and their neighbours in
 * features/sites/render.
 */
import type { Outcome } from '../../model/explain.ts'
import {
  allowsAnyOrigin,
  type Cors,
  corsMethodsOf,
  corsOf,
  originExpression,
} from '../../model/sites/cors.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { needsLength } from '../sites/feature.ts'
import { headerValue, type Visit } from './visit.ts'
import { refused, served, type Trail } from './world.ts'

const SAFE_METHODS = ['GET', 'HEAD', 'POST']

/** Runs the checks that precede the access check. Returns null if the request continues. */
export function checkProxying(location: SiteLocation, visit: Visit, trail: Trail): Outcome | null {
  const preflight = checkCors(location, visit, trail)
  if (preflight !== null) return trail.end('cors', preflight)
  if (needsLength(location) && headerValue(visit, 'transfer-encoding')) {
    const text = 'FastCGI without request buffering needs a Content-Length'
    return trail.end('path', refused('bad-request', 411, text))
  }
  const { connectionsPerClient: limit } = location
  if (limit) {
    const text = `429 if this gateway is processing ${limit} requests of the address`
    trail.note('connections', text, { effect: 'may-answer' })
  }
  noteUpgrade(location, visit, trail)
  return null
}

function checkCors(location: SiteLocation, visit: Visit, trail: Trail): Outcome | null {
  const cors = corsOf(location)
  const origin = headerValue(visit, 'origin')
  if (cors === undefined || !origin) return null
  const isAllowed =
    allowsAnyOrigin(cors) ||
    cors.origins.some(each => new RegExp(`${originExpression(each)}$`).test(origin))
  const method = headerValue(visit, 'access-control-request-method')
  if (visit.method !== 'OPTIONS' || !method) {
    trail.note('cors', `pages of ${origin} may ${isAllowed ? '' : 'not '}read the response`)
    return null
  }
  const missing = isAllowed ? notAllowed(cors, method, visit) : `the origin ${origin}`
  const verdict = missing === null ? `allows ${method} from ${origin}` : `does not allow ${missing}`
  return { ...served('directory', `nginx answers the preflight, and ${verdict}`), status: 204 }
}

function notAllowed(cors: Cors, method: string, visit: Visit): string | null {
  if (![...SAFE_METHODS, ...corsMethodsOf(cors)].includes(method)) return `the method ${method}`
  const allowed = (cors.headers ?? []).map(name => name.toLowerCase())
  const asked = headerValue(visit, 'access-control-request-headers')?.match(/[^\s,]+/g) ?? []
  const other = asked.find(name => !allowed.includes(name.toLowerCase()))
  return allowed.length > 0 && other !== undefined ? `the header ${other}` : null
}

function noteUpgrade(location: SiteLocation, visit: Visit, trail: Trail): void {
  const { pool, protocol = 'http', upgrades = [] } = location
  const asked = headerValue(visit, 'upgrade')
  if (!asked || pool === undefined || !protocol.startsWith('http')) return
  const allowed = ['websocket', ...upgrades]
  const text = allowed.includes(asked.toLowerCase())
    ? `the backend may switch to ${asked}`
    : `the backend gets no Upgrade header: it must be one of ${allowed.join(', ')}`
  trail.note('upgrade', text)
}
