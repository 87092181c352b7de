/** Both halves in one process, for an edge. A member has the site manager in a child process: see `startHalves` in agent.ts. */

import { localCalls } from '../lib/children/calls.ts'
import type { MountedFeature } from '../platform/http/exchange.ts'
import { visibleStatus } from '../platform/http/visible-report.ts'
import type { Agent } from '../server/feature.ts'
import { SiteManagerAway } from '../server/site-manager/away.ts'
import type { SiteManager } from '../server/site-manager/interface.ts'
import { sentReport } from '../sites/status/feature.ts'
import {
  mountSiteManager,
  type SiteManagerServices,
  startSiteManager,
} from './site-manager-features.ts'
import { factsOf, siteManagerOffersOf } from './site-manager-offers.ts'
import { type Mounted, mountStore, type StoreServices, startStore } from './store-features.ts'
import { memoryReadsStateOf, storeOffersOf } from './store-offers.ts'

export type Services = StoreServices & SiteManagerServices

export async function startFeatures(core: Omit<Agent, 'siteManager'>): Promise<Required<Services>> {
  let ofFleet: Required<SiteManagerServices> | null = null
  const since = core.clock.wallMs()
  const siteManager: SiteManager = {
    ...localCalls(() => {
      if (ofFleet === null) throw new SiteManagerAway('it is starting')
      return siteManagerOffersOf(ofFleet)
    }),
    facts: () => ofFleet && factsOf(ofFleet),
    state: () => ({ state: 'running', since, restarts: 0, lastFailure: null, mayLead: true }),
  }
  const ofStore = await startStore({ ...core, siteManager })
  const offers = storeOffersOf(core, ofStore)
  ofFleet = await startSiteManager({
    ...core,
    tokens: ofStore.tokens,
    store: localCalls(() => offers),
    memoryReadsState: () => memoryReadsStateOf(ofStore),
  })
  return { ...ofStore, ...ofFleet }
}

/** What the HTTP server gets of the features. */
export function mountFeatures(services: Services, isEdge = false): Mounted {
  const features = mountSiteManager(services, isEdge).map(
    ({ status, ...feature }): MountedFeature => ({
      ...feature,
      status: status && {
        ...status,
        of: request => visibleStatus(status.field, status.of(request), request),
      },
    }),
  )
  return mountStore(services, { features, reportSchema: sentReport }, isEdge)
}
