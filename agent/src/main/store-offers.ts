/** What the store does for the site manager. */

import { type KeyFileAgent, obtainKey } from '../access/key-file/feature.ts'
import { addToKeyFile, ownKey, StoreKey } from '../platform/key-file.ts'
import type { StoreOffers } from '../platform/offers.ts'
import type { StoreServices } from './store-features.ts'

export function storeOffersOf(
  agent: KeyFileAgent,
  { recorder, modules }: Required<StoreServices>,
): StoreOffers {
  return {
    ...keyFileOffersOf(agent),
    ownReport: after => recorder.report(after),
    absences: () => recorder.absences,
    machineStates: () => modules?.visitors.states(agent.node.status()) ?? null,
  }
}

export function keyFileOffersOf(
  agent: KeyFileAgent,
): Pick<StoreOffers, 'ownKey' | 'addKey' | 'obtainKey'> {
  const { keyFile } = agent.config.certificates
  return {
    ownKey: async () => (await ownKey(keyFile)).line(),
    addKey: line => addToKeyFile(keyFile, new StoreKey(line)),
    obtainKey: id => obtainKey(agent, id),
  }
}

export function memoryReadsStateOf({ edgeReads: memoryReads }: StoreServices): string | null {
  return memoryReads?.status().state ?? null
}
