/** What the leader has against a change, in one wording whether a site, a pool, a name or a path shows it. Pure. */
import type { Signal } from '../../model/rollouts/api-types.ts'
import { fractionOf, type Share } from './statistics.ts'

export interface Finding {
  /** `--stage-expect` with it lets the change pass */
  readonly signal: Signal
  /** with the figures, for an operator */
  readonly text: string
  /** The requests that it is about, as the key of an `OutcomeReading`; `*` for all. */
  readonly key?: string
}

export const COUNTED = ['errors', 'refusals', 'redirects', 'missing'] as const
export type Counted = (typeof COUNTED)[number]

export const WORDS: Readonly<Record<Counted, string>> = {
  errors: 'failed',
  refusals: 'were refused',
  redirects: 'were redirected',
  missing: 'got a 4xx status or were abandoned',
}

export interface Difference {
  readonly words: string
  readonly seconds: number
  readonly changed: Share
  /** Each is null if it has too few requests. */
  readonly unchanged: Share | null
  readonly before: Share | null
}

export function differenceText({ words, seconds, changed, unchanged, before }: Difference): string {
  const own = `${percent(changed)} of ${changed.whole} requests in ${Math.round(seconds)} s ${words}`
  if (unchanged !== null) return `${own}, and ${percent(unchanged)} at unchanged gateways`
  return before === null ? own : `${own}, and ${percent(before)} before`
}

function percent(share: Share): string {
  return `${Number((100 * fractionOf(share)).toPrecision(3))} %`
}

export function withRemedy({ signal, text }: Finding): string {
  return `${text}. If that is intended, add --stage-expect ${signal}`
}
