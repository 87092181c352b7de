/**
 * Tests each name and path that used to work for a regression at the changed gateways. Pure.
 *
 * A path with 3 % of the requests is lost in the totals of its site. It has too few requests to split a window into thirds, as
 * regression.ts does. Instead the worst burst is left out, and the rest must still be worse than the baseline and the control group.
 *
 * The paths that have always worked are also tested together. Scanners rarely request them, so a few percent of 404s on them are a
 * regression, although the totals of the site hide that.
 */
import { groupBy } from '../../lib/group-by.ts'
import type { Signal } from '../../model/rollouts/api-types.ts'
import { COUNTED, type Counted, differenceText, type Finding, WORDS } from './finding.ts'
import {
  NO_OUTCOMES,
  OUTCOME_AT,
  type OutcomeReading,
  type Outcomes,
  requestsOf,
  siteOf,
  sumOf,
} from './outcomes.ts'
import { confidenceInterval, fractionOf, type Share } from './statistics.ts'

/** The readings of both groups. Gateways of 1.2 report none. */
export interface OutcomeSides {
  readonly changed: readonly OutcomeReading[]
  readonly unchanged: readonly OutcomeReading[]
}

/** Returns the signals that are not tested for a path of a site. */
export type Intended = (site: string, path: string) => readonly Signal[]

interface Pair {
  readonly changed: Outcomes
  readonly unchanged: Outcomes
}

interface Step extends Pair {
  /** The end of the step, in seconds since the stage began. */
  readonly at: number
}

interface Series {
  readonly before: Pair
  /** The steps that had requests, the oldest first. */
  readonly steps: Step[]
}

/** A window has the last seconds of one name or path. */
interface Window {
  readonly key: string
  readonly seconds: number
  readonly steps: readonly Step[]
  readonly before: Pair
  readonly now: Pair
}

const WINDOWS = [10, 20, 45, 90, 180] as const
const KEPT_SECONDS = 180
const TRACKS_MAX = 2_000
/** A burst of bad responses of this length is no regression. */
const BURST_SECONDS = 3
/** A regression needs this many bad responses outside the worst burst. */
const BAD_MIN = 4
/** A name or path counts as working if it had this many good responses. */
const GOOD_MIN = 3
/** Any visitor can cause a 4xx status, so those signals have wider margins. */
const MARGINS = { errors: 0.1, missing: 0.3, refusals: 0.3, redirects: 0.3 }
/** If a path has this multiple of its baseline share of the site's requests, a scanner or a password guesser is at work. */
const SURGE_FACTOR = 2
/** A 4xx status or a redirect counts only if less than this fraction of the expected good responses is left. */
const GOOD_LEFT = 0.4
/** The test of several paths has a limit for each path's baseline share, a margin, and a minimum number of paths. */
const SPREAD = { usual: 0.01, margin: 0.01, paths: 3 }

export class PathComparison {
  readonly #baseline: OutcomeSides
  readonly #intended: Intended
  readonly #tracks = new Map<string, Series>()
  #now = 0

  constructor(baseline: OutcomeSides, intended: Intended) {
    this.#baseline = baseline
    this.#intended = intended
    this.#trackWorking([...baseline.changed, ...baseline.unchanged])
  }

  add(sides: OutcomeSides, seconds: number): void {
    this.#now += seconds
    this.#trackWorking(sides.unchanged)
    for (const [key, { steps }] of this.#tracks) {
      const pair = pairOf(sides, key)
      if (requestsOf(pair.changed) + requestsOf(pair.unchanged) > 0)
        steps.push({ ...pair, at: this.#now })
      while ((steps[0]?.at ?? this.#now) <= this.#now - KEPT_SECONDS) steps.shift()
    }
  }

  regression(): Finding | null {
    const found = this.#find((window, signal) => {
      const own = withoutBurst(window.steps, signal)
      const limit =
        baselineShareOf(window, signal, share => confidenceInterval(share).high) + MARGINS[signal]
      return own.part >= BAD_MIN && confidenceInterval(own).low > limit && isServedElsewhere(window)
    })
    return found ?? this.#spread()
  }

  /** Returns a name or path whose latest requests have all failed, but are too few to be significant. */
  suspectedRegression(): Finding | null {
    return this.#find((window, signal) => {
      const own = shareOf(signal, window.now.changed)
      return (
        own.part >= 2 && own.part === own.whole && baselineShareOf(window, signal, fractionOf) < 0.2
      )
    })
  }

  /** Starts a series for each name and path with at least two successes. A single one may be a random path. */
  #trackWorking(readings: readonly OutcomeReading[]): void {
    for (const key of readings.flatMap(Object.keys)) {
      if (this.#tracks.has(key) || this.#tracks.size >= TRACKS_MAX) continue
      const isRecurring = readings.reduce((sum, own) => sum + (own[key]?.[0] ?? 0), 0) > 1
      if (isRecurring) this.#tracks.set(key, { before: pairOf(this.#baseline, key), steps: [] })
    }
  }

  #find(isWorse: (window: Window, signal: Counted) => boolean): Finding | null {
    for (const key of this.#tracks.keys()) {
      // regression.ts tests the totals of a site.
      if (siteOf(key) === key || this.#isAllGood(key)) continue
      for (const window of WINDOWS.map(seconds => this.#window(key, seconds)).filter(hasWorked)) {
        const signal = COUNTED.find(
          signal =>
            isWorse(window, signal) &&
            (signal === 'errors' || this.#hasLostVisitors(window)) &&
            !this.#isIntended(key, signal),
        )
        if (signal !== undefined) return findingOf(this.#extentOf(window, signal), signal)
      }
    }
    return null
  }

  /** Tests for a regression that is spread over many paths. The worst path is left out, because one visitor may cause it. */
  #spread(): Finding | null {
    const paths = [...this.#tracks.keys()].filter(key => isPath(key) && !key.endsWith('*'))
    for (const [site, keys] of groupBy(paths, siteOf)) {
      if (keys.filter(key => !this.#isAllGood(key)).length < SPREAD.paths) continue
      const windows = keys.map(key => this.#window(key, KEPT_SECONDS)).filter(hasWorked)
      const [found] = COUNTED.flatMap(signal => this.#spreadOver(site, windows, signal) ?? [])
      if (found !== undefined) return found
    }
    return null
  }

  #spreadOver(site: string, windows: readonly Window[], signal: Counted): Finding | null {
    const badOf = ({ now }: Window): number => shareOf(signal, now.changed).part
    if (windows.filter(badOf).length < SPREAD.paths) return null
    const reliable = windows
      .filter(({ key }) => !this.#isIntended(key, signal))
      .filter(({ before }) => badShareOf(signal, before) <= SPREAD.usual)
      .sort((a, b) => badOf(b) - badOf(a))
    if (reliable.filter(badOf).length < SPREAD.paths) return null
    const rest = joined(site, reliable.slice(1))
    const own = withoutBurst(rest.steps, signal)
    const usual = baselineShareOf(rest, signal, share => confidenceInterval(share).high)
    if (own.part < 2 * BAD_MIN || confidenceInterval(own).low <= 1.5 * usual + SPREAD.margin)
      return null
    const seconds = this.#secondsSinceOnset(rest, signal)
    const recent = reliable.map(({ key }) => this.#window(key, seconds))
    return findingOf(joined(site, recent), signal)
  }

  /** A signal is intended for a folder or a name if it is intended for any of its paths. */
  #isIntended(key: string, signal: Counted): boolean {
    const site = siteOf(key)
    const own = isPath(key) ? key : `${site} /*`
    const start = own.replace(/\*$/, '')
    const below =
      own === start ? [] : [...this.#tracks.keys()].filter(each => each.startsWith(start))
    return [start, ...below].some(each =>
      this.#intended(site, each.slice(site.length + 1)).includes(signal),
    )
  }

  /** Returns the window to report: that of the site, unless the rest of the site has fared much better since the onset. */
  #extentOf(window: Window, signal: Counted): Window {
    const seconds = this.#secondsSinceOnset(window, signal)
    const site = this.#window(siteOf(window.key), seconds)
    const own = shareOf(signal, this.#window(window.key, seconds).now.changed)
    const all = shareOf(signal, site.now.changed)
    const rest = { part: all.part - own.part, whole: all.whole - own.whole }
    const isConfined = rest.whole > 0 && fractionOf(rest) < fractionOf(own) / 2
    return isConfined || all.part < own.part ? window : site
  }

  #secondsSinceOnset({ steps }: Window, signal: Counted): number {
    const first = steps.find(({ changed }) => shareOf(signal, changed).part > 0)
    return this.#now - (first?.at ?? 0) + 1
  }

  #isAllGood(key: string): boolean {
    const { steps = [] } = this.#tracks.get(key) ?? {}
    return steps.every(({ changed }) => changed[0] === requestsOf(changed))
  }

  #window(key: string, length: number): Window {
    const { before = pairOf(this.#baseline, key), steps: all = [] } = this.#tracks.get(key) ?? {}
    const steps = all.filter(({ at }) => at > this.#now - length)
    return { key, seconds: Math.min(length, this.#now), steps, before, now: totalOf(steps) }
  }

  /** Whether good responses are missing. A regression replaces them, whereas a scanner only adds bad ones. */
  #hasLostVisitors(window: Window): boolean {
    const site = this.#window(siteOf(window.key), window.seconds)
    const usual = fractionOf({ part: referenceOf(window)[0], whole: referenceOf(site)[0] })
    const [good] = window.now.changed
    const requests = requestsOf(window.now.changed)
    const othersGood = Math.max(0, site.now.changed[0] - good)
    if (
      confidenceInterval({ part: requests, whole: requests + othersGood }).low >
      SURGE_FACTOR * usual
    )
      return false
    // The rest of the site gives the expected count, unless that rest is the smaller part.
    return good === 0 || (usual <= 0.5 && good < (GOOD_LEFT * othersGood * usual) / (1 - usual))
  }
}

function pairOf({ changed, unchanged }: OutcomeSides, key: string): Pair {
  const sumAt = (readings: readonly OutcomeReading[]): Outcomes =>
    readings.some(own => Object.hasOwn(own, key))
      ? sumOf(readings.map(own => own[key]))
      : NO_OUTCOMES
  return { changed: sumAt(changed), unchanged: sumAt(unchanged) }
}

function isPath(key: string): boolean {
  return key.includes(' /')
}

/** @param windows windows that cover the same seconds */
function joined(key: string, windows: readonly Window[]): Window {
  const steps = groupBy(
    windows.flatMap(window => window.steps),
    ({ at }) => at,
  )
  return {
    key,
    seconds: windows[0]?.seconds ?? 0,
    steps: Array.from(steps, ([at, pairs]) => ({ at, ...totalOf(pairs) })).sort(
      (a, b) => a.at - b.at,
    ),
    before: totalOf(windows.map(({ before }) => before)),
    now: totalOf(windows.map(({ now }) => now)),
  }
}

function totalOf(pairs: readonly Pair[]): Pair {
  return {
    changed: sumOf(pairs.map(({ changed }) => changed)),
    unchanged: sumOf(pairs.map(({ unchanged }) => unchanged)),
  }
}

function badShareOf(signal: Counted, { changed, unchanged }: Pair): number {
  return fractionOf(shareOf(signal, sumOf([changed, unchanged])))
}

function shareOf(signal: Counted, outcomes: Outcomes): Share {
  return { part: outcomes[OUTCOME_AT[signal]], whole: requestsOf(outcomes) }
}

/** Returns the outcomes of all requests without the change: the baseline and the control group. */
function referenceOf({ before, now }: Window): Outcomes {
  return sumOf([before.changed, before.unchanged, now.unchanged])
}

function hasWorked(window: Window): boolean {
  return referenceOf(window)[0] >= GOOD_MIN
}

/** Whether the control group still serves the path. If it had no request for it, the path may be failing everywhere. */
function isServedElsewhere({ before, now }: Window): boolean {
  return before.unchanged[0] === 0 || now.unchanged[0] >= 2
}

/** Returns the share that the changed gateways might have without the change. */
function baselineShareOf(
  window: Window,
  signal: Counted,
  estimate: (share: Share) => number,
): number {
  const elsewhere = shareOf(signal, window.now.unchanged)
  return Math.max(
    estimate(shareOf(signal, referenceOf(window))),
    elsewhere.part > 0 ? estimate(elsewhere) : 0,
    fractionOf(shareOf(signal, window.before.changed)),
  )
}

function withoutBurst(steps: readonly Step[], signal: Counted): Share {
  const shares = steps.map(({ at, changed }) => ({ at, ...shareOf(signal, changed) }))
  const total = (some: readonly Share[]): Share => ({
    part: some.reduce((sum, { part }) => sum + part, 0),
    whole: some.reduce((sum, { whole }) => sum + whole, 0),
  })
  const bursts = shares.map(({ at: first }, index) =>
    total(
      shares.slice(index, index + BURST_SECONDS).filter(({ at }) => at < first + BURST_SECONDS),
    ),
  )
  const worst = bursts.reduce((most, each) => (each.part > most.part ? each : most), total([]))
  const all = total(shares)
  return { part: all.part - worst.part, whole: all.whole - worst.whole }
}

function findingOf({ key, seconds, now, before }: Window, signal: Counted): Finding {
  const [site, own] = key.split(' ')
  const part = own === undefined ? '' : `, ${isPath(key) ? 'path' : 'name'} ${own}`
  const basis = (outcomes: Outcomes): Share | null =>
    requestsOf(outcomes) > 0 ? shareOf(signal, outcomes) : null
  const figures = differenceText({
    words: WORDS[signal],
    seconds,
    changed: shareOf(signal, now.changed),
    unchanged: basis(now.unchanged),
    before: basis(sumOf([before.changed, before.unchanged])),
  })
  return { signal, key, text: `site ${site}${part}: ${figures}` }
}
