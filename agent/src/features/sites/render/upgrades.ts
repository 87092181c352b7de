/**
 * Allows upgrades to the protocols that a site names. Only a header with exactly one of them is
 * passed on, so none can smuggle in h2c.
 */
import { entry } from '../../../compiler/output/directives.ts'
import { type Value, variable } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { escapeRegex } from './escapes.ts'
import { mapped } from './variables.ts'

/**
 * Returns a variable with the request's `Upgrade` if it is allowed, and empty otherwise. Null if
 * the location allows only WebSockets.
 */
export function allowedUpgrade({ upgrades = [] }: SiteLocation): Value | null {
  if (upgrades.length === 0) return null
  const names = ['websocket', ...upgrades].map(escapeRegex).join('|')
  const asked = variable('http_upgrade')
  return mapped('upgrade', asked, [entry(String.raw`~*^(?:${names})\z`, asked)])
}

export function upgradeHeaders(location: SiteLocation): [name: string, value: Value][] {
  const named = allowedUpgrade(location)
  const connection = named && mapped('conn', named, [entry('', ''), entry('default', 'upgrade')])
  return [
    ['Connection', connection ?? variable('raft_pool_conn')],
    ['Upgrade', named ?? variable('raft_upgrade')],
  ]
}
