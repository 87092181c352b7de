/** What the site manager does for the store, and tells it. */

import type { SiteManagerOffers } from '../platform/offers.ts'
import type { SiteManagerFacts } from '../server/site-manager/interface.ts'
import {
  type CertificateService,
  SiteSecrets,
  sharedMachineKey,
  storeKeyId,
} from '../sites/certificates/feature.ts'
import { labelsOf, writeLabelChange } from '../sites/changes/labels.ts'
import type { RuleBook } from '../sites/changes/rule-book.ts'
import type { ConfigSyncService } from '../sites/config-sync/routes.ts'
import type { Pools } from '../sites/pools/feature.ts'
import type { FleetView } from '../sites/status/feature.ts'
import { parseScopes } from '../types/scope-text.ts'
import { RULE_KINDS } from './rule-kinds.ts'

/** Null: the feature is off. */
interface Services {
  readonly fleet: FleetView
  readonly rules: RuleBook | null
  readonly certificates: CertificateService | null
  readonly configSync: ConfigSyncService | null
  readonly pools: Pools | null
}

export function siteManagerOffersOf({
  rules,
  certificates,
}: Omit<Services, 'fleet' | 'pools'>): SiteManagerOffers {
  return {
    parseScopes: texts => parseScopes(RULE_KINDS, texts),
    labelsOf: names => labelsOf(required(rules), names),
    writeLabels: change => writeLabelChange(required(rules), change),
    storeKeyId: () => storeKeyId(required(certificates).certificates),
    sharedMachineKey: (name, id) => sharedMachineKey(required(certificates).certificates, name, id),
    siteSecrets(method, args) {
      const secrets = new SiteSecrets(required(certificates).certificates)
      return Reflect.apply(secrets[method], secrets, args)
    },
  }
}

export function factsOf({ fleet, configSync, pools }: Services): SiteManagerFacts {
  return {
    hasCompanion: (configSync?.tracker.status().state ?? 'none') !== 'none',
    cgiSockets: pools === null ? [] : pools.cgiSockets(),
    part: fleet.ownPart(),
  }
}

function required<Service>(service: Service | null): Service {
  if (service === null) throw new Error('this needs the key-value state machine')
  return service
}
