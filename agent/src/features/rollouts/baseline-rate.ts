/**
 * Estimates how many requests the changed gateways would have had without the change. That expected count is their baseline rate, scaled
 * by the growth of the traffic in the control group. Pure.
 */
import { countOf, type Sums } from '../traffic/feature.ts'

/** The baseline is read in steps of this length. */
export const STEP_SECONDS = 10

/** The requests per second of one gateway before the change. */
export interface BaselineRate {
  readonly requests: number
  /** This rate excludes 4xx responses, because scanners cause any number of them. */
  readonly served: number
  /** The ratio of variance to mean, at least 1. It is higher if requests arrive in bursts, as those of one page do. */
  readonly burstiness: number
}

interface GatewayRate {
  readonly now: Sums
  readonly rate: BaselineRate | undefined
}

/** A baseline rate needs traffic in this many of the latest steps, and this many requests in a typical step. */
const KNOWN = { steps: 3, requests: 2 }
const FEW_STEPS = 6
/** A control gateway is an outlier if it has this many requests, and this multiple of the others' growth. */
const OUTLIER = { requests: 10, times: 3 }

/** @param steps the newest first */
export function baselineRateOf(steps: readonly Sums[]): BaselineRate | null {
  if (Array.from({ length: KNOWN.steps }, (_, at) => servedOf(steps[at] ?? [])).includes(0))
    return null
  const busy = steps.filter(sums => servedOf(sums) > 0)
  // If the traffic began within the oldest step, that partial step would inflate the variance.
  const whole = busy.length < steps.length && busy.length > KNOWN.steps ? busy.slice(0, -1) : busy
  // The lower tercile is robust against bursts, which only add requests.
  const usual = (of: (sums: Sums) => number): number =>
    busy.map(of).sort((a, b) => a - b)[Math.floor(busy.length / 3)] ?? 0
  const requests = usual(requestsOf)
  const served = usual(servedOf)
  if (served < KNOWN.requests) return null
  const burstiness = burstinessOf(whole.map(servedOf))
  return { requests: requests / STEP_SECONDS, served: served / STEP_SECONDS, burstiness }
}

/** Returns variance over mean. The variance is taken from successive differences, so a slow trend adds little. */
function burstinessOf(counts: readonly number[]): number {
  const squares = counts.slice(1).map((count, at) => (count - (counts[at] ?? 0)) ** 2 / 2)
  const ratio = sum(squares) / squares.length / (sum(counts) / counts.length)
  // With few steps, the variance may be low by chance.
  return Math.max(1, ratio, FEW_STEPS / squares.length)
}

/** Returns the expected count. For a gateway without a baseline rate, that is its observed count. */
export function expectedCount(
  changed: readonly GatewayRate[],
  unchanged: readonly GatewayRate[],
  seconds: number,
): number {
  const grown = unchanged.length === 0 ? seconds : equivalentSeconds(unchanged)
  const expected = changed.map(({ now, rate }) =>
    rate && grown !== null ? rate.requests * grown : requestsOf(now),
  )
  return sum(expected)
}

/** Returns how many seconds at the baseline rate the observed requests amount to, or null without a baseline rate. */
function equivalentSeconds(gateways: readonly GatewayRate[]): number | null {
  const controls = gateways
    .flatMap(({ now, rate }) => (rate ? { served: servedOf(now), rate: rate.served } : []))
    .sort((a, b) => b.served / b.rate - a.served / a.rate)
  const pooled = (some: typeof controls): number =>
    sum(some.map(({ served }) => served)) / sum(some.map(({ rate }) => rate))
  const [top, ...rest] = controls
  if (top === undefined) return null
  const isOutlier =
    rest.length > 0 &&
    top.served >= OUTLIER.requests &&
    pooled([top]) > OUTLIER.times * pooled(rest)
  return pooled(isOutlier ? rest : controls)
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
