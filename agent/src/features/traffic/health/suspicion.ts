import type { ServingProblem, SiteFault } from '../../../model/traffic/problems.ts'

export interface Suspicion extends Omit<ServingProblem, 'since'> {
  /** It is a problem only when it has lasted so long. */
  readonly waitMs?: number
  /** for the state of its site, if neither the gateway's report nor `sitesWithErrors` tells it */
  readonly fault?: Omit<SiteFault, 'site'>
}
