/** Which limits apply to a request, and whose bucket it fills. The rows: agent/src/ops/rules/kinds/limit.ts. */

import { row } from './memory.ts'
import { pathOf } from './request.ts'

/** njs's module `crypto`. The build imports it under this name. */
declare const njsCrypto: {
  createHash(algorithm: 'sha256'): {
    update(text: string): { digest(encoding: 'base64url'): string }
  }
}

/** A list, because njs parses an object several times slower. */
export type CompiledLimit = readonly [
  /** each a variable, or `/` for the path, followed by the values of which it must have one */
  conditions: readonly (readonly string[])[],
  bucketPrefix: string,
  by: string,
  costMs: number,
  burst: number,
  id: string,
  quota: number,
  windowSeconds: number,
  dryRun: boolean,
  headers: boolean,
]

/** The limits that may apply; `matches` decides. */
export function candidates(r: NginxHTTPRequest, head: string): CompiledLimit[] {
  let limits: CompiledLimit[] = head.length === 2 ? [] : JSON.parse(head.slice(2))
  if (head[0] === 'h') {
    const ofHost = row(`limit ${r.variables.host}`)
    if (ofHost !== undefined) limits = limits.concat(JSON.parse(ofHost))
  }
  if (head[1] === 'p') {
    const path = pathOf(r)
    const end = path.indexOf('/', 1)
    const ofPath = row(`limit ${end < 0 ? path : path.slice(0, end)}`)
    if (ofPath !== undefined) limits = limits.concat(JSON.parse(ofPath))
  }
  return limits
}

export function matches(r: NginxHTTPRequest, conditions: CompiledLimit[0]): boolean {
  for (let at = 0; at < conditions.length; at++) {
    const condition = conditions[at] as string[]
    const name = condition[0] as string
    const value = name === '/' ? pathOf(r) : r.variables[name] || ''
    let left = condition.length - 1
    while (left > 0 && !fits(name, value, condition[left] as string)) left--
    if (left === 0) return false
  }
  return true
}

function fits(name: string, value: string, wanted: string): boolean {
  if (value === wanted) return true
  if (name === '/')
    return value.startsWith(wanted.endsWith('*') ? wanted.slice(0, -1) : `${wanted}/`)
  return name === 'host' && wanted[0] === '*' && value.endsWith(wanted.slice(1))
}

/**
 * A header or cookie may be a secret, and of any length, so only its hash is stored and shared. A request without it counts
 * by its address: leaving it out must not lift the limit.
 */
export function bucketOf(r: NginxHTTPRequest, prefix: string, by: string): string {
  if (by === 'all') return `${prefix}*`
  const name = by === 'ip' ? '' : visitorName(r, by)
  if (name) {
    const hash = njsCrypto.createHash('sha256').update(prefix + name)
    return prefix + hash.digest('base64url').slice(0, 22)
  }
  const address = r.remoteAddress
  if (address.startsWith('unix:')) return `${prefix}unix`
  if (address.indexOf('.') > 0) return prefix + address.slice(address.lastIndexOf(':') + 1)
  // One IPv6 subscriber has a whole /64.
  return prefix + (r.rawVariables.binary_remote_addr as Buffer).toString('hex', 0, 8)
}

function visitorName(r: NginxHTTPRequest, by: string): string | undefined {
  const variables = r.variables
  if (by === 'account') return variables.raft_account || variables.remote_user
  if (by !== 'key') return variables[by.slice(1)]
  const credentials = variables.http_x_api_key || variables.http_authorization
  return credentials?.slice(credentials.lastIndexOf(' ') + 1)
}
