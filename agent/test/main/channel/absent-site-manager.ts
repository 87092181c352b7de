import { SiteManagerAway } from '../../../src/server/site-manager/away.ts'
import type { SiteManager } from '../../../src/server/site-manager/interface.ts'

/** A site manager whose process has failed before it sent anything. */
export const ABSENT_SITE_MANAGER: SiteManager = {
  call: () => Promise.reject(new SiteManagerAway('it has failed')),
  facts: () => null,
  state: () => ({ state: 'down', since: 0, restarts: 1, lastFailure: 'a test', mayLead: true }),
}
