/** Finds the sites that need a deployed state machine ("module") which cannot respond on this gateway. */
import type { ServingState } from '../../../types/visitors.ts'
import { MACHINE_FAULTS } from '../../model/health/machine.ts'
import { type Catalog, isOpenOn } from '../catalog.ts'
import type { Suspicion } from './suspicion.ts'

/** Each deployment starts a module anew. Requests wait for that, and for an election. */
const WAIT_MS: { [State in ServingState | 'missing']?: number } = {
  starting: 10_000,
  'no-secrets': 10_000,
  'no-leader': 5_000,
}

export function machineFaults(
  node: string,
  { sites }: Catalog,
  states: ReadonlyMap<string, ServingState>,
): Suspicion[] {
  return [...sites].flatMap(([site, known]) =>
    (known.modules ?? []).flatMap(({ name, isMain }): Suspicion[] => {
      const state = states.get(name) ?? 'missing'
      if (state === 'running' || !isOpenOn(node, known)) return []
      const [what, remedy] = MACHINE_FAULTS[state]
      const problem = `the state machine ${name} ${what}`
      // Queries still work then, and the missing leader has its own alert.
      const lacksLeader = state === 'no-leader'
      return [
        {
          alert: 'RaftNginxSiteNotServed',
          site,
          subject: name,
          detail: `${site} needs the state machine ${name}, which ${what}`,
          remedy,
          waitMs: WAIT_MS[state] ?? 0,
          fault: { problem, isDown: isMain && !lacksLeader },
          isWeak: lacksLeader,
        },
      ]
    }),
  )
}
