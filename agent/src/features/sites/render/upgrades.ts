/** Upgrades to the protocols that a site names. Only a header with exactly one of them passes, so none can bring h2c along. */
import { entry } from '../../../compiler/output/directives.ts'
import { type Value, variable } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { escapeRegex } from './escapes.ts'
import { mapped } from './variables.ts'

/** The request's `Upgrade` if it may pass, or else empty. Null: the location allows only WebSockets. */
export function allowedUpgrade({ upgrades = [] }: SiteLocation): Value | null {
  if (upgrades.length === 0) return null
  const names = ['websocket', ...upgrades].map(escapeRegex).join('|')
  const asked = variable('http_upgrade')
  return mapped('upgrade', asked, [entry(String.raw`~*^(?:${names})\z`, asked)])
}

export function namedUpgradeHeaders(location: SiteLocation): [name: string, value: Value][] {
  const upgrade = allowedUpgrade(location)
  if (upgrade === null) return []
  return [
    ['Connection', mapped('conn', upgrade, [entry('', ''), entry('default', 'upgrade')])],
    ['Upgrade', upgrade],
  ]
}
