/** The keys of the buckets that a request fills. */

import type { CompiledLimit } from '../../../../agent/src/types/njs-types.ts'
import credentialsOf from './limit-credentials.ts'
import valuesOf from './limit-fields.ts'

/** njs's module `crypto`. The build imports it under this name. */
declare const njsCrypto: {
  createHash(algorithm: 'sha256'): {
    update(text: string): { digest(encoding: 'base64url'): string }
  }
}

const VISITORS_MAX = 8

/**
 * A header or cookie may be a secret, and of any length, so only its hash is stored and shared. A request without it counts
 * by its address: leaving it out must not lift the limit. One that has it several times counts for each value, because the
 * application may take any.
 * @returns one empty key if there are too many
 */
export default function (r: NginxHTTPRequest, limit: CompiledLimit): string[] {
  const prefix = limit[2]
  const by = limit[3]
  if (by === 'all') return [`${prefix}*`]
  const names = by === 'ip' ? [] : visitorNames(r, by)
  const keys: string[] = []
  for (let at = 0; at < names.length; at++) {
    const name = names[at] as string
    if (name === '' || (at > 0 && names.indexOf(name) < at)) continue
    if (keys.length === VISITORS_MAX) return ['']
    const hash = njsCrypto.createHash('sha256').update(prefix + name)
    keys[keys.length] = prefix + hash.digest('base64url').slice(0, 22)
  }
  if (keys.length > 0) return keys
  const address = r.remoteAddress
  if (address.startsWith('unix:')) return [`${prefix}unix`]
  if (address.indexOf('.') > 0) return [prefix + address.slice(address.lastIndexOf(':') + 1)]
  // One IPv6 subscriber has a whole /64.
  return [prefix + (r.rawVariables.binary_remote_addr as Buffer).toString('hex', 0, 8)]
}

function visitorNames(r: NginxHTTPRequest, by: string): readonly string[] {
  const variables = r.variables
  if (by === 'account') return [variables.raft_account || variables.remote_user || '']
  if (by !== 'key' && by !== '$http_authorization') return valuesOf(r, by.slice(1), {})
  if (by === 'key' && variables.http_x_api_key) return valuesOf(r, 'http_x_api_key', {})
  // An expression of an old njs throws on bytes that are no UTF-8, unless they are converted.
  const raw = r.rawVariables
  if (variables.http_authorization) return credentialsOf(`${raw.http_authorization?.toString()}`)
  // HTTP signatures may have headers of their own.
  const signature = by === 'key' && (raw.http_signature_input ?? raw.http_signature)?.toString()
  return signature && /keyid=/i.test(signature) ? credentialsOf(signature) : []
}
