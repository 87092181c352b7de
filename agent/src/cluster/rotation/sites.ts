/** Reaches the secrets of the sites' certificates, which the fleet keeps. */

import type { Calls } from '../../lib/children/calls.ts'
import type { SiteSecrets } from '../../platform/offers.ts'
import type { Agent } from '../../server/feature.ts'

/** A call rejects with `SiteManagerAway` while the fleet does not run. The step then waits, and shows that as its reason. */
export type Sites = Calls<SiteSecrets>

/** Null if the state machine stores no certificates. */
export function sitesOf({
  engine,
  siteManager: fleet,
}: Pick<Agent, 'engine' | 'siteManager'>): Sites | null {
  if (engine.kind !== 'keys') return null
  return { call: (method, ...args) => fleet.call('siteSecrets', method, args) as Promise<never> }
}
