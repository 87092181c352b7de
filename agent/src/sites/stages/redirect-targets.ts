/**
 * Tests during a rollout that the redirects of a staged change lead to working pages. If a change
 * redirects `/old` to `/new`, and `/new` responds with 404, the change is withdrawn.
 *
 * path-comparison.ts cannot detect this fault, because it only tests paths that worked before the
 * change. The "targets" of the redirects come from the replay of recent requests (forecast.ts).
 * observer.ts adds the responses once a second.
 *
 * An `Impact` of the replay is a group of requests that the change affects, and its `sample` lists
 * them. `Outcomes` counts responses by class, and `OUTCOME_INDEX` has the position of each class. A
 * "reading" has one gateway's outcomes by path. The baseline consists of the readings from before
 * the change.
 */

import type { Impact } from '../explain/feature.ts'
import type { Signal } from '../model/stages/api-types.ts'
import { differenceText, type Finding, SIGNAL_PHRASES } from './finding.ts'
import {
  folderOf,
  NO_OUTCOMES,
  OUTCOME_INDEX,
  type OutcomeReading,
  type Outcomes,
  requestsOf,
  sumOf,
} from './outcomes.ts'
import { confidenceInterval } from './statistics.ts'

/**
 * These classes of responses ("signals") count as failures of a target: `missing` is 4xx, and
 * `errors` is 5xx.
 */
const SIGNALS = ['missing', 'errors'] as const
/**
 * A target is broken if the lower confidence bound of its failure rate exceeds this value. At least
 * 3 failures are needed to exceed it.
 */
const FAILURE_RATE_MAX = 0.3

export class RedirectTargets {
  readonly #signals: readonly (typeof SIGNALS)[number][]
  /**
   * The responses of each target at the changed gateways. A key is `SITE /PATH` or
   * `SITE /FOLDER/*`.
   */
  readonly #outcomes = new Map<string, Outcomes>()
  #seconds = 0

  constructor(
    impacts: readonly Impact[],
    baseline: readonly OutcomeReading[],
    expected: readonly Signal[],
  ) {
    // `expected` has the signals that `--stage-expect` allows.
    this.#signals = SIGNALS.filter(signal => !expected.includes(signal))
    for (const { target } of impacts.flatMap(({ sample }) => sample)) {
      // A redirect to a host name that belongs to no site cannot be watched.
      if (target?.site === undefined) continue
      const { pathname } = new URL(target.url)
      const folder = folderOf(pathname)
      const folderKey = `${target.site} ${folder}*`
      const before = sumOf(baseline.map(reading => reading[folderKey]))

      // The replay finds only some of the targets, such as `/product/7`. So the whole folder
      // `/product/` is watched too, unless requests to that folder failed before the change.
      if (folder !== undefined && SIGNALS.every(signal => before[OUTCOME_INDEX[signal]] === 0))
        this.#outcomes.set(folderKey, NO_OUTCOMES)
      this.#outcomes.set(`${target.site} ${pathname}`, NO_OUTCOMES)
    }
  }

  /** Adds the responses that the gateways with the change have given in the last `seconds`. */
  add(changed: readonly OutcomeReading[], seconds: number): void {
    this.#seconds += seconds
    for (const [key, sum] of this.#outcomes)
      this.#outcomes.set(key, sumOf([sum, ...changed.map(reading => reading[key])]))
  }

  regression(): Finding | null {
    for (const [key, outcomes] of this.#outcomes) {
      for (const signal of this.#signals) {
        const changed = { part: outcomes[OUTCOME_INDEX[signal]], whole: requestsOf(outcomes) }
        if (confidenceInterval(changed).low <= FAILURE_RATE_MAX) continue

        const figures = differenceText({
          words: SIGNAL_PHRASES[signal],
          seconds: this.#seconds,
          changed,
          unchanged: null,
          before: null,
        })
        const [site, path] = key.split(' ')
        return {
          signal,
          key,
          text: `site ${site}: the change redirects to ${path}, where ${figures}`,
        }
      }
    }
    return null
  }
}
