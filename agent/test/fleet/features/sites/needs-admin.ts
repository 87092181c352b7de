import { RuleRights } from '../../../../src/fleet/changes/plan/rights.ts'
import { SITE } from '../../../../src/fleet/features/sites/kind.ts'
import type { Site } from '../../../../src/fleet/model/sites/site.ts'
import { Scopes } from '../../../../src/shared/model/scopes.ts'

/** Whether the leader refuses this change to a token that has the site and its pools. */
export function needsAdmin(before: Site, after: Site): boolean {
  const rights = new RuleRights(new Scopes(['site:*', 'pool:*']), [])
  try {
    rights.requireFieldScopes(SITE, [after, before], () => true)
    return false
  } catch (error) {
    if (String(error).includes('the role admin')) return true
    throw error
  }
}
