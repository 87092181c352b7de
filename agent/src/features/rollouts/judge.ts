/**
 * Whether the visitors of one site or pool fare worse at the changed gateways. Pure.
 *
 * A share, such as that of errors, is worse if its lower bound exceeds, by a margin, the upper bound at the unchanged gateways in the
 * same seconds. What the two sides differed before the change is allowed for. It is harm only if it is worse in each third of a
 * stretch that ends now. Stretches of several lengths are tried: gross harm shows in seconds, slight harm in minutes.
 *
 * So none of these is harm: a fault of all gateways, a gateway that has always been slower, one burst of errors, or a scanner,
 * whose requests come on top of those of the visitors.
 */
import type { Signal } from '../../model/rollouts/api-types.ts'
import { countOf, percentileOf, type Sums, slowerThan, totalOf } from '../traffic/feature.ts'
import { COUNTED, type Counted, differenceText, type Finding, WORDS } from './finding.ts'
import { servedOf } from './pace.ts'
import { boundsOf, fractionOf, type Share } from './statistics.ts'

export interface Sides {
  readonly changed: Sums
  readonly unchanged: Sums
}

export interface Stretch extends Sides {
  /** Requests that the changed gateways would have had without the change; their own number where that is unknown. */
  readonly due: number
}

export interface Evidence {
  /** For how long it was watched. */
  readonly seconds: number
  /** The same gateways before the change. */
  readonly before: Sides
  /** Between these many seconds ago. */
  stretch(from: number, to: number): Stretch
  /** How many requests count as one observation. */
  clump(signal: Counted): number
  /** The same for the arrival of requests at the changed gateways; infinite if it is unknown. */
  readonly burstiness: number
  /** The change ends the site, or its HTTPS. If its requests stop, that is no coincidence. */
  readonly isEnding: boolean
}

/** Seconds of a third. */
const THIRDS = [5, 10, 20, 30, 60, 180]
/** Harm to half of all requests needs less time. */
const GROSS = { third: 2, margin: 0.5 }
const MARGINS = { errors: 0.01, refusals: 0.05, redirects: 0.05, missing: 0.05 }
/** Slow is twice the usual quantile plus 50 ms, and at least `floorMs`. The further beyond the usual, the fewer it takes. */
const SLOW = [
  { quantile: 0.5, floorMs: 0, margin: 0.1 },
  { quantile: 0.95, floorMs: 0, margin: 0.1 },
  { quantile: 0.99, floorMs: 2_000, margin: 0.01 },
]
/** Fewer requests are no basis for a comparison. */
const REFERENCE_MIN = 20
/** Without any basis, as for a new site, this share of errors is allowed. */
const ERRORS_ALLOWED = 0.05
/** A page is about so many requests. */
const PAGE_REQUESTS = 10
/** Observations that must have been due, before a gateway that serves nobody is taken as broken. */
const SILENCE_MIN = 15
const DOUBT = { seconds: [3, 6, 12, 25, 50, 100], requests: 20, bad: 3 }

interface Measure {
  readonly signal: Exclude<Signal, 'rate'>
  readonly words: string
  readonly clump: number
  readonly margin: number
  /** false: caches and connections that are cold for some seconds may cause it */
  readonly canBeGross: boolean
  shareOf(sums: Sums): Share
}

export function shareOf(signal: Counted, sums: Sums): Share {
  const whole = countOf(sums, 'requests')
  const refused = countOf(sums, 'refused')
  const parts = {
    // A retry hides a server that does not respond.
    errors: Math.max(countOf(sums, 'errors'), countOf(sums, 'failedAttempts')),
    refusals: refused,
    redirects: countOf(sums, '3xx'),
    missing: Math.max(0, countOf(sums, '4xx') - refused),
  }
  return { part: Math.min(whole, parts[signal]), whole }
}

/** @param intended signals that are not judged */
export function harmIn(evidence: Evidence, intended: readonly Signal[]): Finding | null {
  return worseIn(evidence, intended) ?? (intended.includes('rate') ? null : silenceIn(evidence))
}

/** Requests that hang, or fail before nginx has read them, are in no log. */
function silenceIn(evidence: Evidence): Finding | null {
  const { isEnding, burstiness } = evidence
  for (const seconds of (isEnding ? [3, 6, 9] : [6, 9]).filter(each => each <= evidence.seconds)) {
    const { changed, unchanged, due } = evidence.stretch(seconds, 0)
    const isMissed = isEnding
      ? due >= SILENCE_MIN
      : due >= SILENCE_MIN * burstiness && servedOf(unchanged) > 0
    // A 4xx status has its own signals, but a visitor who gives up is only one of many who wait.
    const isSilent = servedOf(changed) === 0 && countOf(changed, 'requests') < due / 2
    if (isMissed && isSilent) return lossOf({ changed, unchanged, due }, seconds)
  }
  return null
}

function lossOf({ changed, due }: Stretch, seconds: number): Finding {
  const got = countOf(changed, 'requests')
  const text = `${got} requests in ${seconds} s, where ${Math.round(due)} were expected`
  return { signal: 'rate', text }
}

function worseIn(evidence: Evidence, intended: readonly Signal[]): Finding | null {
  for (const third of [GROSS.third, ...THIRDS]) {
    if (3 * third > evidence.seconds) break
    const whole = evidence.stretch(3 * third, 0)
    const thirds = [0, 1, 2].map(at => evidence.stretch((at + 1) * third, at * third))
    const isGross = third === GROSS.third
    const measure = measuresOf(evidence, whole, intended).find(measure => {
      if (isGross && !measure.canBeGross) return false
      const usual = usualOf(measure, whole, evidence.before)
      const margin = isGross ? GROSS.margin : measure.margin
      return thirds.every(part => {
        const own = ownShare(measure, part)
        const reference = Math.max(usual, fractionOf(measure.shareOf(part.unchanged)))
        return own.part >= 2 && boundsOf(own, measure.clump).low > limitOf(reference, margin)
      })
    })
    if (measure) return findingOf(measure, whole, evidence.before, 3 * third)
    if (!isGross && !intended.includes('rate') && thirds.every(hasLostRequests))
      return lossOf(whole, 3 * third)
  }
  return null
}

/** What looks worse in the last requests, but is no harm so far. A stage does not end while there is such a thing. */
export function doubtIn(evidence: Evidence, intended: readonly Signal[]): Finding | null {
  const isEnough = (seconds: number): boolean =>
    countOf(evidence.stretch(seconds, 0).changed, 'requests') >= DOUBT.requests
  const seconds = Math.min(evidence.seconds, DOUBT.seconds.find(isEnough) ?? evidence.seconds)
  const last = evidence.stretch(seconds, 0)
  const measure = measuresOf(evidence, last, intended).find(measure => {
    const own = ownShare(measure, last)
    const usual = usualOf(measure, last, evidence.before, fractionOf)
    return own.part >= DOUBT.bad && fractionOf(own) > limitOf(usual, measure.margin)
  })
  return measure ? findingOf(measure, last, evidence.before, seconds) : null
}

function measuresOf(evidence: Evidence, now: Sides, intended: readonly Signal[]): Measure[] {
  const counted = COUNTED.map(signal => ({
    signal,
    words: WORDS[signal],
    clump: evidence.clump(signal),
    margin: MARGINS[signal],
    canBeGross: true,
    shareOf: (sums: Sums) => shareOf(signal, sums),
  }))
  const bases = [now.unchanged, evidence.before.changed].filter(isBasis)
  const slow = (bases.length === 0 ? [] : SLOW).map(({ quantile, floorMs, margin }): Measure => {
    const usualMs = 1000 * Math.max(...bases.map(sums => percentileOf(quantile, sums) ?? 0))
    const ms = Math.round(Math.max(floorMs, 2 * usualMs + 50))
    return {
      signal: 'latency',
      words: `took more than ${ms} ms`,
      clump: 2,
      margin,
      canBeGross: floorMs > 0,
      shareOf: sums => ({ part: slowerThan(ms, sums), whole: countOf(sums, 'requests') }),
    }
  })
  const isRepair = servesMore(now, evidence.before)
  return [...counted, ...slow].filter(
    ({ signal }) => !intended.includes(signal) && (signal === 'errors' || !isRepair),
  )
}

/** A change that opens or repairs a site also brings back its usual redirects, missing pages and slow responses. */
function servesMore(now: Sides, before: Sides): boolean {
  const successes = (sums: Sums): Share => ({
    part: countOf(sums, '2xx') - Math.max(0, countOf(sums, 'errors') - countOf(sums, '5xx')),
    whole: countOf(sums, 'requests'),
  })
  const usual = [now.unchanged, before.changed].filter(isBasis).map(successes)
  const { low } = boundsOf(successes(now.changed))
  return usual.length > 0 && usual.every(share => low > boundsOf(share).high)
}

function isBasis(sums: Sums): boolean {
  return countOf(sums, 'requests') >= REFERENCE_MIN
}

/** The share that the changed gateways might have without the change. */
function usualOf(
  { signal, shareOf, clump }: Measure,
  now: Sides,
  before: Sides,
  estimate = (share: Share): number => boundsOf(share, clump).high,
): number {
  if (isBasis(now.unchanged)) {
    const gap = fractionOf(shareOf(before.changed)) - fractionOf(shareOf(before.unchanged))
    return estimate(shareOf(now.unchanged)) + (isBasis(before.changed) ? Math.max(0, gap) : 0)
  }
  const known = shareOf(totalOf([now.unchanged, before.changed]))
  if (signal !== 'errors') return known.whole === 0 ? 1 : estimate(known)
  return Math.min(estimate(known), fractionOf(known) + ERRORS_ALLOWED)
}

/**
 * Harm takes good responses away. Requests beyond those that were due take none away, so they are left out first. If there are
 * many, as from a scanner, half of the due number is allowed for its error.
 */
function ownShare({ signal, shareOf }: Measure, { changed, due }: Stretch): Share {
  const { part, whole } = shareOf(changed)
  if (signal === 'errors' || signal === 'latency') return { part, whole }
  const surplus = whole - (whole > 1.5 * due ? due / 2 : due)
  const strangers = Math.min(part, Math.max(0, surplus))
  return { part: part - strangers, whole: whole - strangers }
}

function limitOf(usual: number, margin: number): number {
  return usual + Math.max(0, (usual * (1 - usual)) / 2) + margin
}

/** Less than half of what was due. */
function hasLostRequests({ changed, unchanged, due }: Stretch): boolean {
  const own = countOf(changed, 'requests')
  const others = countOf(unchanged, 'requests')
  const { high } = boundsOf({ part: own, whole: own + others }, PAGE_REQUESTS)
  return high < fractionOf({ part: due / 2, whole: due / 2 + others })
}

function findingOf(measure: Measure, now: Sides, before: Sides, seconds: number): Finding {
  const { signal, words, shareOf } = measure
  const basis = (sums: Sums): Share | null => (isBasis(sums) ? shareOf(sums) : null)
  const shares = { unchanged: basis(now.unchanged), before: basis(before.changed) }
  return {
    signal,
    text: differenceText({ words, seconds, changed: shareOf(now.changed), ...shares }),
  }
}
