/**
 * Query parameters that are probably mistyped. `PUT /v1/kv/lock?tll=30s` would create a key that never ends. All other unknown
 * parameters are ignored, as in Consul.
 */

import { meantBy } from '../../lib/os/nearest.ts'
import type { Endpoint, Route } from '../../platform/http/exchange.ts'
import { quote, type Refusal, refuse } from '../../platform/http/reply.ts'

/** Parameters of Consul that look like others: it accepts this misspelling itself. */
const ACCEPTED: ReadonlySet<string> = new Set(['seperator'])

/** Before the name of a parameter if the URL was copied from HTML: `?flags=1&amp;ttl=1s`. */
const FROM_HTML = /^(?:amp;)+/

/** What `PUT /v1/kv/<key>` can do, and writes of `/key` cannot. They would ignore the parameter. */
const VALUE_PARAMETERS = ['acquire', 'cas', 'flags', 'release', 'ttl'] as const

export function checkParameters(
  { name: route }: Route,
  { doc, parameters }: Endpoint,
  query: ReadonlyMap<string, string>,
): Refusal | null {
  if (doc === null) return null
  const isPlainWrite = route === 'keys' || (route === 'key' && parameters.length === 0)
  for (const name of query.keys()) {
    if (parameters.includes(name) || ACCEPTED.has(name)) continue
    const hint = isPlainWrite ? hintForPlainWrite(name) : hintFor(name, parameters)
    if (hint === null) continue
    return refuse(400, 'BAD_QUERY', `Invalid query parameter: ${quote(name)}; ${hint}`)
  }
  return null
}

/** Null: the parameter is ignored. */
function hintFor(name: string, parameters: readonly string[]): string | null {
  const written = name.replace(FROM_HTML, '')
  const meant = meantBy(written, parameters) ?? (written === name ? null : written)
  return meant === null ? null : `did you mean ${meant}?`
}

function hintForPlainWrite(name: string): string | null {
  const meant = meantBy(name.replace(FROM_HTML, ''), VALUE_PARAMETERS)
  return meant === null
    ? hintFor(name, [])
    : `this route ignores it; use PUT /v1/kv/<key>?${meant}=`
}
