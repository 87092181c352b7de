import type { ServingProblem, SiteFault } from '../../../model/traffic/problems.ts'

export interface Suspicion extends Omit<ServingProblem, 'since'> {
  /** The suspicion becomes a problem once it has lasted this long. */
  readonly waitMs?: number
  /**
   * The effect on the site's state. It is set only if neither the gateway's report nor
   * `sitesWithErrors` covers it.
   */
  readonly fault?: Omit<SiteFault, 'site'>
}
