/** Whether an operator has switched something off, or closed a site to visitors. Neither is an outage. */

import type { CommonFields } from '../rules/api-types.ts'
import { namesOf } from '../sites/parts.ts'
import type { Site } from '../sites/site.ts'
import { isStream } from '../sites/streams.ts'

/** Whether the rule exists and acts on requests: it is neither switched off nor count-only (`dryRun`). */
export function isEnforced(rule: CommonFields | undefined): boolean {
  return rule !== undefined && !rule.off && !rule.dryRun
}

export function isInMaintenance(
  name: string,
  site: Site,
  rules: ReadonlyMap<string, { readonly rule: CommonFields }>,
): boolean {
  if (isStream(site)) return false
  const hasMaintenanceRule = (host: string): boolean => isEnforced(rules.get(host)?.rule)
  // Maintenance is set in the site itself, or by a rule for all hosts (`*`) or for each of its
  // names.
  return (
    site.maintenance?.on || hasMaintenanceRule('*') || namesOf(name, site).every(hasMaintenanceRule)
  )
}
