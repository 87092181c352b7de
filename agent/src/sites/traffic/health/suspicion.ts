/**
 * A suspicion is a possible problem of this gateway, such as a pool without a healthy backend.
 * problems.ts and capacity.ts produce the suspicions anew each second, and monitor.ts reports a
 * suspicion as a problem once it has persisted.
 */
import type { ServingProblem, SiteFault } from '../../../types/gateways/serving-status.ts'

export interface Suspicion extends Omit<ServingProblem, 'since'> {
  /** The suspicion becomes a problem once it has lasted this long. */
  readonly waitMs?: number
  /**
   * What the problem adds to the status of its site: a text, and whether the site is down. The
   * field is left out if the status shows the problem anyway, as it does for a pending reload or
   * for a high error rate. The fault of a problem without a site applies to all sites.
   */
  readonly fault?: Omit<SiteFault, 'site'>
  /** The evidence is too weak for an alert, so only the status of the site shows the fault. */
  readonly isWeak?: boolean
}
