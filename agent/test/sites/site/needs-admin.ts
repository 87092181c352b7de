import { RuleRights } from '../../../src/sites/changes/plan/rights.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { SITE } from '../../../src/sites/site/kind.ts'
import { Scopes } from '../../../src/types/scopes.ts'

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
