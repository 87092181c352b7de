/**
 * The statistical tests by which a rollout decides that one site or pool does worse at the gateways
 * with a staged change. comparison.ts calls them with the traffic of the stage.
 *
 * The tests compare a share of requests, such as the error rate, with that of the control group,
 * the gateways without the change. The share is worse if its lower confidence bound exceeds the
 * control group's upper bound by a margin. A difference that the two groups already had in the
 * baseline, the traffic before the change, is allowed.
 *
 * A "window" is the most recent part of the stage, such as its last 30 seconds. A worse share is a
 * regression only if it is worse in each third of a window. Windows of several lengths are tested,
 * so a severe regression shows in seconds, and a slight regression in minutes. The tests ignore a
 * fault of all gateways, a gateway that has always been slower, one burst of errors, and the extra
 * requests of a scanner.
 *
 * A "signal" names a kind of difference: `errors`, `refusals`, `redirects`, `missing` (other 4xx
 * statuses), `latency`, or `rate` (lost requests). The first four are counted from statuses, and
 * have the type `StatusSignal`. A `Regression` describes a regression. `Sums` is an array of request
 * counters, and a `Share` is `part` requests out of `whole`.
 */
import type { Signal } from '../model/stages/api-types.ts'
import { countOf, percentileOf, type Sums, slowerThan, totalOf } from '../traffic/feature.ts'
import { non4xxCount } from './baseline-rate.ts'
import {
  confidenceInterval,
  differenceText,
  fractionOf,
  type Regression,
  type Share,
  SIGNAL_PHRASES,
  STATUS_SIGNALS,
  type StatusSignal,
} from './statistics.ts'

/** The request counters of the gateways with the change, and of the control group. */
export interface Sides {
  readonly changed: Sums
  readonly unchanged: Sums
}

export interface TrafficWindow extends Sides {
  /**
   * The number of requests that the changed gateways would have had without the change: see
   * baseline-rate.ts.
   */
  readonly expected: number
}

/** The traffic of one site or pool during a stage. */
export interface Evidence {
  /** The number of seconds for which the stage has been watched. */
  readonly seconds: number
  /** The baseline of both groups. */
  readonly before: Sides
  /** Returns the traffic from `from` seconds ago until `to` seconds ago. */
  window(from: number, to: number): TrafficWindow
  /**
   * Returns how many requests count as one independent observation. A higher number widens the
   * confidence intervals.
   */
  dispersion(signal: StatusSignal): number
  /**
   * How unevenly requests arrive at the changed gateways: 1 for independent arrivals, more for
   * bursts, and infinite if it is unknown.
   */
  readonly burstiness: number
  /**
   * Whether the change removes the site or turns its HTTPS off. If the traffic then stops, the
   * change is the likely cause.
   */
  readonly isEnding: boolean
}

/** The lengths of one third of each tested window, in seconds. */
const THIRD_SECONDS = [5, 10, 20, 30, 60, 180]
/**
 * A regression is severe if the share is worse by 50 percentage points (`margin`). It is then
 * enough to see it in a window of 6 seconds, whose thirds last 2 seconds each.
 */
const SEVERE = { third: 2, margin: 0.5 }
/** A share must exceed the usual share, the one to be expected without the change, by this much. */
const MARGINS = { errors: 0.01, refusals: 0.05, redirects: 0.05, missing: 0.05 }
/**
 * The three latency tests. In each, a request is slow if it takes longer than twice the usual
 * latency at this quantile plus 50 ms, and longer than `floorMs`.
 */
const LATENCY_TESTS = [
  { quantile: 0.5, floorMs: 0, margin: 0.1 },
  { quantile: 0.95, floorMs: 0, margin: 0.1 },
  { quantile: 0.99, floorMs: 2_000, margin: 0.01 },
]
/** A control group or a baseline needs this many requests to serve as a reference. */
const REFERENCE_MIN = 20
/** This error rate is allowed if there is nothing to compare with, as for a new site. */
const ERRORS_ALLOWED = 0.05
/** One page view causes about this many requests. */
const PAGE_REQUESTS = 10
/** Traffic counts as stopped only if at least this many requests were expected. */
const EXPECTED_MIN = 15
/**
 * A suspected regression needs 3 bad responses. The test uses the shortest of these windows that
 * has at least 20 requests.
 */
const SUSPICION = { seconds: [3, 6, 12, 25, 50, 100], requests: 20, bad: 3 }

/** One share of requests to test, such as those that failed or those that took more than 200 ms. */
interface Measure {
  readonly signal: Exclude<Signal, 'rate'>
  /** What happened to the requests, for the text of a finding. */
  readonly words: string
  readonly dispersion: number
  readonly margin: number
  /**
   * Whether the short `SEVERE` window is tested. This is false for moderate latencies, because cold
   * caches and new connections slow requests down for some seconds after any change.
   */
  readonly canBeSevere: boolean
  shareOf(sums: Sums): Share
}

export function shareOf(signal: StatusSignal, sums: Sums): Share {
  const whole = countOf(sums, 'requests')
  const refused = countOf(sums, 'refused')
  const parts = {
    // Failed attempts to reach a backend count too. Otherwise nginx's successful retry at another
    // backend would hide the failure.
    errors: Math.max(countOf(sums, 'errors'), countOf(sums, 'failedAttempts')),
    refusals: refused,
    redirects: countOf(sums, '3xx'),
    missing: Math.max(0, countOf(sums, '4xx') - refused),
  }
  return { part: Math.min(whole, parts[signal]), whole }
}

/**
 * Returns a significant regression, or null.
 * @param intended the signals that are not tested
 */
export function findRegression(evidence: Evidence, intended: readonly Signal[]): Regression | null {
  return (
    worseShareIn(evidence, intended) ?? (intended.includes('rate') ? null : trafficStopIn(evidence))
  )
}

/**
 * Detects that traffic has stopped. Requests that hang, or that fail before nginx has read them,
 * appear in no log, so only their absence shows the fault.
 */
function trafficStopIn(evidence: Evidence): Regression | null {
  const { isEnding, burstiness } = evidence
  // A shorter time without traffic is enough if the change itself removes the site or its HTTPS.
  const windowSeconds = isEnding ? [3, 6, 9] : [6, 9]
  for (const seconds of windowSeconds.filter(length => length <= evidence.seconds)) {
    const window = evidence.window(seconds, 0)
    const { changed, unchanged, expected } = window
    const expectsTraffic = isEnding
      ? expected >= EXPECTED_MIN
      : expected >= EXPECTED_MIN * burstiness && non4xxCount(unchanged) > 0
    // When nginx hangs, visitors give up and are logged with 499. So the traffic counts as stopped
    // even if there are a few 4xx responses.
    const hasStopped = non4xxCount(changed) === 0 && countOf(changed, 'requests') < expected / 2
    if (expectsTraffic && hasStopped) return lostRequestsFinding(window, seconds)
  }
  return null
}

function lostRequestsFinding({ changed, expected }: TrafficWindow, seconds: number): Regression {
  const got = countOf(changed, 'requests')
  const text = `${got} requests in ${seconds} s, where ${Math.round(expected)} were expected`
  return { signal: 'rate', text }
}

/**
 * Tests each window, the shortest first, for a share that is worse in all three thirds, and for
 * lost requests.
 */
function worseShareIn(evidence: Evidence, intended: readonly Signal[]): Regression | null {
  for (const third of [SEVERE.third, ...THIRD_SECONDS]) {
    if (3 * third > evidence.seconds) break
    const fullWindow = evidence.window(3 * third, 0)
    const thirds = [0, 1, 2].map(index => evidence.window((index + 1) * third, index * third))
    const isSevere = third === SEVERE.third

    const measure = measuresOf(evidence, fullWindow, intended).find(measure => {
      if (isSevere && !measure.canBeSevere) return false
      const usual = usualShareOf(measure, fullWindow, evidence.before)
      const margin = isSevere ? SEVERE.margin : measure.margin
      return thirds.every(window => {
        const observed = shareWithoutScanners(measure, window)
        const reference = Math.max(usual, fractionOf(measure.shareOf(window.unchanged)))
        return (
          observed.part >= 2 &&
          confidenceInterval(observed, measure.dispersion).low >
            highestAllowedShare(reference, margin)
        )
      })
    })

    if (measure) return findingOf(measure, fullWindow, evidence.before, 3 * third)
    if (!isSevere && !intended.includes('rate') && thirds.every(hasLostRequests))
      return lostRequestsFinding(fullWindow, 3 * third)
  }
  return null
}

/**
 * Returns a difference in the latest requests that is not significant yet. Such a suspicion delays
 * the end of the stage.
 */
export function findSuspectedRegression(
  evidence: Evidence,
  intended: readonly Signal[],
): Regression | null {
  const isEnough = (seconds: number): boolean =>
    countOf(evidence.window(seconds, 0).changed, 'requests') >= SUSPICION.requests
  const seconds = Math.min(evidence.seconds, SUSPICION.seconds.find(isEnough) ?? evidence.seconds)
  const last = evidence.window(seconds, 0)

  const measure = measuresOf(evidence, last, intended).find(measure => {
    const observed = shareWithoutScanners(measure, last)
    const usual = usualShareOf(measure, last, evidence.before, fractionOf)
    return (
      observed.part >= SUSPICION.bad &&
      fractionOf(observed) > highestAllowedShare(usual, measure.margin)
    )
  })
  return measure ? findingOf(measure, last, evidence.before, seconds) : null
}

/** Returns the shares to test: one for each class of statuses, and the latency tests. */
function measuresOf(evidence: Evidence, now: Sides, intended: readonly Signal[]): Measure[] {
  const statusMeasures = STATUS_SIGNALS.map(signal => ({
    signal,
    words: SIGNAL_PHRASES[signal],
    dispersion: evidence.dispersion(signal),
    margin: MARGINS[signal],
    canBeSevere: true,
    shareOf: (sums: Sums) => shareOf(signal, sums),
  }))

  // The usual latency is the higher of the control group's and the baseline's. Without either,
  // latency is not tested.
  const references = [now.unchanged, evidence.before.changed].filter(hasEnoughRequests)
  const latencyMeasures = (references.length === 0 ? [] : LATENCY_TESTS).map(
    ({ quantile, floorMs, margin }): Measure => {
      const usualMs = 1000 * Math.max(...references.map(sums => percentileOf(quantile, sums) ?? 0))
      const ms = Math.round(Math.max(floorMs, 2 * usualMs + 50))
      return {
        signal: 'latency',
        words: `took more than ${ms} ms`,
        dispersion: 2,
        margin,
        canBeSevere: floorMs > 0,
        shareOf: sums => ({ part: slowerThan(ms, sums), whole: countOf(sums, 'requests') }),
      }
    },
  )

  // The change may repair a site that was failing. The site's usual redirects, 404s and slow
  // responses then come back, and must not count as regressions. So only errors are tested after a
  // repair.
  const isRepair = hasMoreSuccesses(now, evidence.before)
  return [...statusMeasures, ...latencyMeasures].filter(
    ({ signal }) => !intended.includes(signal) && (signal === 'errors' || !isRepair),
  )
}

/** Whether the success rate is significantly higher than in the control group and the baseline. */
function hasMoreSuccesses(now: Sides, before: Sides): boolean {
  const successes = (sums: Sums): Share => ({
    // `errors` may exceed `5xx`, because a response can break off after a successful status.
    part: countOf(sums, '2xx') - Math.max(0, countOf(sums, 'errors') - countOf(sums, '5xx')),
    whole: countOf(sums, 'requests'),
  })
  const usual = [now.unchanged, before.changed].filter(hasEnoughRequests).map(successes)
  const { low } = confidenceInterval(successes(now.changed))
  return usual.length > 0 && usual.every(share => low > confidenceInterval(share).high)
}

function hasEnoughRequests(sums: Sums): boolean {
  return countOf(sums, 'requests') >= REFERENCE_MIN
}

/**
 * Returns the share that the changed gateways might have without the change.
 * @param estimate turns counts into a fraction, by default the upper confidence bound
 */
function usualShareOf(
  { signal, shareOf, dispersion }: Measure,
  now: Sides,
  before: Sides,
  estimate = (share: Share): number => confidenceInterval(share, dispersion).high,
): number {
  if (hasEnoughRequests(now.unchanged)) {
    const baselineGap = fractionOf(shareOf(before.changed)) - fractionOf(shareOf(before.unchanged))
    const allowedGap = hasEnoughRequests(before.changed) ? Math.max(0, baselineGap) : 0
    return estimate(shareOf(now.unchanged)) + allowedGap
  }

  // The control group has too few requests, so the baseline of the changed gateways is added to the
  // control group's requests.
  const reference = shareOf(totalOf([now.unchanged, before.changed]))
  // Without any requests to compare with, every share is accepted, except for errors.
  if (signal !== 'errors') return reference.whole === 0 ? 1 : estimate(reference)
  return Math.min(estimate(reference), fractionOf(reference) + ERRORS_ALLOWED)
}

/**
 * Returns the share at the changed gateways without the bad responses that a scanner may have
 * caused. A regression replaces good responses, whereas a scanner adds requests. So the number of
 * requests beyond the expected count is subtracted from the bad responses. If there are far more
 * requests than expected, the expected count may be wrong, and only half of that count is used.
 */
function shareWithoutScanners(
  { signal, shareOf }: Measure,
  { changed, expected }: TrafficWindow,
): Share {
  const { part, whole } = shareOf(changed)
  if (signal === 'errors' || signal === 'latency') return { part, whole }
  const surplus = whole - (whole > 1.5 * expected ? expected / 2 : expected)
  const excess = Math.min(part, Math.max(0, surplus))
  return { part: part - excess, whole: whole - excess }
}

/**
 * Returns the highest share that is no regression. A share near 50 % varies most by chance, so the
 * middle term allows more in that range.
 */
function highestAllowedShare(usual: number, margin: number): number {
  return usual + Math.max(0, (usual * (1 - usual)) / 2) + margin
}

/**
 * Whether the changed gateways have had significantly less than half of their expected requests.
 * Without a control group, this is always false.
 */
function hasLostRequests({ changed, unchanged, expected }: TrafficWindow): boolean {
  const observed = countOf(changed, 'requests')
  const others = countOf(unchanged, 'requests')
  const { high } = confidenceInterval({ part: observed, whole: observed + others }, PAGE_REQUESTS)
  return high < fractionOf({ part: expected / 2, whole: expected / 2 + others })
}

function findingOf(measure: Measure, now: Sides, before: Sides, seconds: number): Regression {
  const { signal, words, shareOf } = measure
  const shareIfEnough = (sums: Sums): Share | null =>
    hasEnoughRequests(sums) ? shareOf(sums) : null
  const shares = { unchanged: shareIfEnough(now.unchanged), before: shareIfEnough(before.changed) }
  const text = differenceText({ words, seconds, changed: shareOf(now.changed), ...shares })
  return { signal, text }
}
