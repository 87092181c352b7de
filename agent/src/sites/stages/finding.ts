/**
 * Defines a rollout's finding: the description of a regression, that is, of traffic that is worse
 * at the gateways with the change. It is unrelated to the findings of guards. The tests for sites,
 * pools, host names and paths all use this file to write the text of their findings. For example:
 *
 *     12 % of 250 requests in 30 s failed, and 0.4 % at unchanged gateways
 */
import type { Signal } from '../model/stages/api-types.ts'
import { expectationText } from '../model/stages/words.ts'
import { fractionOf, type Share } from './statistics.ts'

export interface Finding {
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
export interface Difference {
  /** What happened to the requests, such as `failed`. */
  readonly words: string
  readonly seconds: number
  readonly changed: Share
  /** The share at the gateways without the change. Null if these gateways had too few requests. */
  readonly unchanged: Share | null
  /** The share before the change. Null if there were too few requests. */
  readonly before: Share | null
}

export function differenceText({ words, seconds, changed, unchanged, before }: Difference): string {
  const changedText = `${percent(changed)} of ${changed.whole} requests in ${Math.round(seconds)} s ${words}`
  if (unchanged !== null) return `${changedText}, and ${percent(unchanged)} at unchanged gateways`
  return before === null ? changedText : `${changedText}, and ${percent(before)} before`
}

function percent(share: Share): string {
  return `${Number((100 * fractionOf(share)).toPrecision(3))} %`
}

/**
 * Returns the finding's text, followed by the `--stage-expect` option that would let the change
 * pass.
 */
export function textWithRemedy({ signal, text }: Finding): string {
  return `${text}. If that is intended, add ${expectationText([signal])}`
}
