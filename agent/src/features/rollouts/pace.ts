/** How many requests the changed gateways would have had without the change: their usual number, grown like that of the others. Pure. */
import { countOf, type Sums } from '../traffic/feature.ts'

/** The traffic before a change is read in such steps. */
export const STEP_SECONDS = 10

/** Of one gateway, in a usual second before the change. */
export interface Pace {
  readonly requests: number
  /** without those with a 4xx status, of which scanners send any number */
  readonly served: number
  /** At least 1: so many requests come together, as those of a page do. */
  readonly burstiness: number
}

interface Paced {
  readonly now: Sums
  readonly pace: Pace | undefined
}

/** A pace is known if so many of the last steps had requests, and a usual one had so many. */
const KNOWN = { steps: 3, requests: 2 }
const FEW_STEPS = 6
/** A gateway with so many requests, and so many times the growth of the others, has a crawler. */
const OUTLIER = { requests: 10, times: 3 }

/** @param steps the newest first */
export function paceOf(steps: readonly Sums[]): Pace | null {
  if (Array.from({ length: KNOWN.steps }, (_, at) => servedOf(steps[at] ?? [])).includes(0))
    return null
  const busy = steps.filter(sums => servedOf(sums) > 0)
  // Traffic that has begun within the oldest step is not fitful for that.
  const whole = busy.length < steps.length && busy.length > KNOWN.steps ? busy.slice(0, -1) : busy
  // The lower third: bursts only add requests.
  const usual = (of: (sums: Sums) => number): number =>
    busy.map(of).sort((a, b) => a - b)[Math.floor(busy.length / 3)] ?? 0
  const requests = usual(requestsOf)
  const served = usual(servedOf)
  if (served < KNOWN.requests) return null
  const burstiness = burstinessOf(whole.map(servedOf))
  return { requests: requests / STEP_SECONDS, served: served / STEP_SECONDS, burstiness }
}

/** The variance over the mean. It is taken from the differences of neighbours, so that a slow wave adds little. */
function burstinessOf(counts: readonly number[]): number {
  const squares = counts.slice(1).map((count, at) => (count - (counts[at] ?? 0)) ** 2 / 2)
  const ratio = sum(squares) / squares.length / (sum(counts) / counts.length)
  // Few steps may agree by chance.
  return Math.max(1, ratio, FEW_STEPS / squares.length)
}

/** Where that cannot be told, a gateway's own requests are due. */
export function requestsDue(
  changed: readonly Paced[],
  unchanged: readonly Paced[],
  seconds: number,
): number {
  const grown = unchanged.length === 0 ? seconds : usualSeconds(unchanged)
  const due = changed.map(({ now, pace }) =>
    pace && grown !== null ? pace.requests * grown : requestsOf(now),
  )
  return sum(due)
}

/** How many usual seconds' worth of requests these gateways had; null if none has a pace. */
function usualSeconds(gateways: readonly Paced[]): number | null {
  const guides = gateways
    .flatMap(({ now, pace }) => (pace ? { served: servedOf(now), pace: pace.served } : []))
    .sort((a, b) => b.served / b.pace - a.served / a.pace)
  const pooled = (some: typeof guides): number =>
    sum(some.map(({ served }) => served)) / sum(some.map(({ pace }) => pace))
  const [top, ...rest] = guides
  if (top === undefined) return null
  const isOutlier =
    rest.length > 0 &&
    top.served >= OUTLIER.requests &&
    pooled([top]) > OUTLIER.times * pooled(rest)
  return pooled(isOutlier ? rest : guides)
}

function requestsOf(sums: Sums): number {
  return countOf(sums, 'requests')
}

export function servedOf(sums: Sums): number {
  return requestsOf(sums) - countOf(sums, '4xx')
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((all, one) => all + one, 0)
}
