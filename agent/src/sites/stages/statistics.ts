/**
 * The statistics that a rollout uses to distinguish a real regression from random variation.
 * `confidenceInterval` gives the range in which a true share, such as an error rate, probably lies.
 * `Dispersion` estimates how much wider that range must be, because requests are not independent of
 * each other.
 *
 * The tests for sites, pools, host names and paths all describe their result as a `Regression`.
 */

import type { Signal } from '../model/stages/api-types.ts'
import { expectationText } from '../model/stages/words.ts'

/** A share is `part` requests out of `whole`. */
export interface Share {
  readonly part: number
  readonly whole: number
}

/**
 * The z-score of the confidence intervals. With 2.5, each bound is wrong about once in 160 times. A
 * regression is reported only if several bounds are exceeded at once, so false alarms are far
 * rarer.
 */
const Z = 2.5

export function fractionOf({ part, whole }: Share): number {
  return whole > 0 ? part / whole : 0
}

/**
 * Returns Wilson's score interval for the true share.
 * @param dispersion the number of requests that count as one observation, because their outcomes
 * are correlated
 */
export function confidenceInterval(
  share: Share,
  dispersion = 1,
): { readonly low: number; readonly high: number } {
  if (share.whole <= 0) return { low: 0, high: 1 }
  const p = Math.min(1, fractionOf(share))
  const weight = (Z * Z * dispersion) / share.whole
  const halfWidth = Math.sqrt(weight * p * (1 - p) + (weight * weight) / 4)
  const middle = p + weight / 2

  // The bounds are clamped so that they include `p`. Otherwise a rounding error could put the upper
  // bound of a share of 100 % below 1.
  return {
    low: Math.min(p, (middle - halfWidth) / (1 + weight)),
    high: Math.max(p, (middle + halfWidth) / (1 + weight)),
  }
}

/**
 * Estimates overdispersion: the factor by which gateways with the same rules differ more from each
 * other than random variation would explain. The estimate is Pearson's chi-square divided by its
 * degrees of freedom.
 */
export class Dispersion {
  #chiSquare = 0
  #degreesOfFreedom = 0

  /** The estimate, which is at least 1. Callers pass it to `confidenceInterval` as `dispersion`. */
  get factor(): number {
    return Math.max(1, this.#chiSquare / Math.max(1, this.#degreesOfFreedom))
  }

  /** Adds the observations of one period of time, with one share for each gateway. */
  add(shares: readonly Share[]): void {
    const busy = shares.filter(({ whole }) => whole > 0)
    const sum = (field: keyof Share) => busy.reduce((total, share) => total + share[field], 0)
    const p = fractionOf({ part: sum('part'), whole: sum('whole') })
    this.#degreesOfFreedom += Math.max(0, busy.length - 1)
    if (p <= 0 || p >= 1) return
    for (const { part, whole } of busy)
      this.#chiSquare += (part - p * whole) ** 2 / (whole * p * (1 - p))
  }
}

/** Traffic that is worse at the gateways with the change. */
export interface Regression {
  /**
   * The kind of difference. A "signal" is a word such as `errors` or `latency`. The change passes
   * if the user names the signal in `--stage-expect`.
   */
  readonly signal: Signal
  /** The text is for an operator, and includes the figures. */
  readonly text: string
  /**
   * The requests that the finding is about: `SITE`, `SITE HOSTNAME`, `SITE /PATH`, or `*` for all.
   */
  readonly key?: string
}

/**
 * The signals that are counted from response statuses, as opposed to `latency` and `rate`.
 * `refusals` are requests that a rule has refused, and `missing` are all other requests with a 4xx
 * status.
 */
export const STATUS_SIGNALS = ['errors', 'refusals', 'redirects', 'missing'] as const
export type StatusSignal = (typeof STATUS_SIGNALS)[number]

/** For each signal, the words that say what happened to the requests. */
export const SIGNAL_PHRASES: Readonly<Record<StatusSignal, string>> = {
  errors: 'failed',
  refusals: 'were refused',
  redirects: 'were redirected',
  missing: 'got a 4xx status or were abandoned',
}

/**
 * The share of bad responses at the gateways with the change, and the shares to compare it with. A
 * `Share` is `part` requests out of `whole`.
 */
interface Difference {
  /** What happened to the requests, such as `failed`. */
  readonly words: string
  readonly seconds: number
  readonly changed: Share
  /** The share at the gateways without the change. Null if these gateways had too few requests. */
  readonly unchanged?: Share | null
  /** The share before the change. Null if there were too few requests. */
  readonly before?: Share | null
}

/** Such as `12 % of 250 requests in 30 s failed, and 0.4 % at unchanged gateways`. */
export function differenceText({ words, seconds, changed, unchanged, before }: Difference): string {
  const changedText = `${percent(changed)} of ${changed.whole} requests in ${Math.round(seconds)} s ${words}`
  if (unchanged) return `${changedText}, and ${percent(unchanged)} at unchanged gateways`
  return before ? `${changedText}, and ${percent(before)} before` : changedText
}

function percent(share: Share): string {
  return `${Number((100 * fractionOf(share)).toPrecision(3))} %`
}

/**
 * Returns the finding's text, followed by the `--stage-expect` option that would let the change
 * pass.
 */
export function textWithRemedy({ signal, text }: Regression): string {
  return `${text}. If that is intended, add ${expectationText([signal])}`
}
