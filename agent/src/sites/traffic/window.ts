/**
 * Converts a range of `top`, such as `1h`, into a window: the exact seconds that it covers, and
 * their division into equal steps. Each step is one point of a curve. The history stores counts at
 * several resolutions, called tiers, and the window also says which tiers to read. Times are Unix
 * seconds, unless a name ends in `Ms`.
 */
import type { Range } from '../model/traffic/api-types.ts'

/**
 * A request is counted up to this long after it ends, because nginx buffers its log and the
 * collector polls it. So a window ends this many seconds before now. Otherwise its last seconds
 * would seem to have fewer requests than they had.
 */
export const SETTLE_SECONDS = 2

/**
 * The lengths in seconds that are used for each range:
 * - `span`: the length of the range
 * - `fine`: the tier from which a detailed curve is read, with one point for each stored step
 * - `coarse`: the tier from which totals, and the small curves of an overview, are read
 * - `small`: the time that one point of such a small curve covers
 */
const STEPS: Readonly<Record<Range, Record<'span' | 'fine' | 'coarse' | 'small', number>>> = {
  '1m': { span: 60, fine: 1, coarse: 1, small: 2 },
  '5m': { span: 300, fine: 10, coarse: 10, small: 10 },
  '1h': { span: 3_600, fine: 10, coarse: 60, small: 120 },
  '24h': { span: 86_400, fine: 600, coarse: 600, small: 3_000 },
  '7d': { span: 604_800, fine: 3_600, coarse: 3_600, small: 21_600 },
}

export interface Window {
  readonly from: number
  /** The first second after the window. */
  readonly end: number
  /**
   * The number of seconds that each point of a curve covers. The last point lasts until `end`, so
   * it covers 0.5 to 1.5 steps.
   */
  readonly step: number
  /** The number of points in a curve. */
  readonly steps: number
  /** The resolution, in seconds, of the stored counts from which curves are drawn. */
  readonly curveTier: number
  /** The resolution, in seconds, of the stored counts from which totals are summed. */
  readonly sumTier: number
}

export function windowOf(range: Range, nowMs: number, isDetail: boolean): Window {
  const { span, fine, coarse, small } = STEPS[range]
  const end = Math.floor(nowMs / 1000) - SETTLE_SECONDS
  const from = Math.floor((end - span) / coarse) * coarse
  const [step, curveTier] = isDetail ? [fine, fine] : [small, coarse]
  return { from, end, step, steps: Math.round((end - from) / step), curveTier, sumTier: coarse }
}

/**
 * Returns a window with a single step from `from` to `end`. The history keeps counts by second for
 * only about a minute. If `from` is older than that, the tier of 10 s is read, and the window
 * covers the stored steps that begin within it.
 */
export function spanWindow(from: number, end: number, nowMs: number): Window {
  const tier = nowMs / 1000 - from > STEPS['1m'].span ? STEPS['1h'].fine : STEPS['1m'].fine
  return { from, end, step: end - from, steps: 1, curveTier: tier, sumTier: tier }
}

/** Returns the index of the step that contains this second. */
export function stepIndexAt({ from, step, steps }: Window, second: number): number {
  return Math.min(steps - 1, Math.floor((second - from) / step))
}

/**
 * Returns how many seconds of each step were counted.
 * @param since the first second that was counted
 */
export function countedSeconds({ from, end, step, steps }: Window, since: number): number[] {
  return Array.from({ length: steps }, (_, index) => {
    const begin = from + index * step
    return Math.max(0, (index === steps - 1 ? end : begin + step) - Math.max(begin, since))
  })
}
