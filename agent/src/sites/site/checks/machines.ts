/** Checks of a site that names a deployed state machine. */
import type { ServingState } from '../../../types/visitors.ts'
import { MACHINE_FAULTS } from '../../model/health/machine.ts'
import { machinesOf } from '../../model/sites/machines.ts'
import { locationsOf } from '../../model/sites/parts.ts'
import {
  fullFieldName,
  isRetargeted,
  type Remark,
  type SiteCheck,
  type SlowSiteCheck,
} from './site-check.ts'

type States = ReadonlyMap<string, ServingState> | null

export const MACHINE_BODY_CHECK: SiteCheck = {
  reason: 'MACHINE_BODY_LIMIT',
  severity: 'inform',
  *check(site) {
    for (const { machine, ignoredBodySize, owner } of site.locations) {
      if (ignoredBodySize === undefined) continue
      yield {
        field: fullFieldName(site, owner, 'machine'),
        message: `the state machine ${machine} takes bodies of at most 8 MiB, although bodySize is ${ignoredBodySize}; larger ones get 413`,
        remedy: 'send larger uploads to a backend, and write --body-size 8m after --machine',
      }
    }
  },
}

/** Warns if the state machine cannot respond on the leader. It may be deployed next, so a new site or path gets only a warning. */
export function machineCheck(readStates: () => Promise<States>): SlowSiteCheck {
  return {
    reason: 'MACHINE_UNAVAILABLE',
    severity: 'inform',
    isLoss: isRetargeted,
    check({ after }) {
      const uses = locationsOf(after?.spec ?? {}).flatMap(([prefix, location]) =>
        machinesOf(location).map(name => ({
          name,
          handler: location.access?.service?.url.replace(/^machine:|\?.*/g, '') ?? '',
          field: prefix + (name === location.machine ? 'machine' : 'access.service.url'),
        })),
      )
      const remarksFor = (states: States): Remark[] =>
        uses.flatMap(({ name: module, handler, field }) => {
          const name = handler.startsWith(`${module}/`) && states?.has(handler) ? handler : module
          const state = states?.get(name) ?? 'missing'
          if (states === null || state === 'running' || state === 'starting') return []
          const [what, remedy] = MACHINE_FAULTS[state]
          return { field, message: `the state machine ${name} ${what}`, remedy }
        })
      return uses.length === 0 ? [] : readStates().then(remarksFor, () => [])
    },
  }
}
