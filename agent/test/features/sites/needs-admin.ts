import { RuleRights } from '../../../src/changes/plan/rights.ts'
import { SITE } from '../../../src/features/sites/kind.ts'
import { Scopes } from '../../../src/model/scopes.ts'
import type { Site } from '../../../src/model/sites/site.ts'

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
