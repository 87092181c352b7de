/**
 * Renders the request headers `Upgrade` and `Connection` for backends. WebSockets are always
 * allowed, and the option `upgrades` names further protocols. `Upgrade` is passed on only if its
 * value is exactly one allowed protocol. Otherwise a visitor could upgrade to h2c (HTTP/2 without
 * TLS), and send requests to the backend that nginx never checks.
 */
import { entry } from '../../compiler/output/directives.ts'
import { type Value, variable } from '../../compiler/output/values.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { escapeRegex } from './escapes.ts'
import { digestNamedMap } from './variables.ts'

/**
 * Returns a variable that has the request's `Upgrade` header if that protocol is allowed, and is
 * empty otherwise. Returns null if the location allows only WebSockets.
 */
export function allowedUpgrade({ upgrades = [] }: SiteLocation): Value | null {
  if (upgrades.length === 0) return null
  const names = ['websocket', ...upgrades].map(escapeRegex).join('|')
  const requested = variable('http_upgrade')
  return digestNamedMap('upgrade', requested, [entry(String.raw`~*^(?:${names})\z`, requested)])
}

/**
 * Returns the two headers. If only WebSockets are allowed, their values are variables that the
 * installed snippets define.
 */
export function upgradeHeaders(location: SiteLocation): [name: string, value: Value][] {
  const upgrade = allowedUpgrade(location)
  const connection =
    upgrade && digestNamedMap('conn', upgrade, [entry('', ''), entry('default', 'upgrade')])
  return [
    ['Connection', connection ?? variable('raft_pool_conn')],
    ['Upgrade', upgrade ?? variable('raft_upgrade')],
  ]
}
