/**
 * Whether a name or a path that used to work fails at the changed gateways. Pure.
 *
 * A path with 3 % of the requests is lost in the sums of its site. By itself it has few requests, so they are not cut into thirds as
 * in judge.ts. Instead the worst seconds are left out, and the rest must still be worse than before and than at the other gateways.
 *
 * Paths that have always worked are judged together too. Scanners hardly ask for them, so a few percent of 404s there are harm,
 * although they vanish in the sums of the site.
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
import { boundsOf, fractionOf, type Share } from './statistics.ts'

/** Of the gateways that tell them; older gateways do not. */
export interface OutcomeSides {
  readonly changed: readonly OutcomeReading[]
  readonly unchanged: readonly OutcomeReading[]
}

/** The signals that are not judged for a path of a site. */
export type Intended = (site: string, path: string) => readonly Signal[]

interface Pair {
  readonly changed: Outcomes
  readonly unchanged: Outcomes
}

interface Step extends Pair {
  /** its end, in seconds since the beginning */
  readonly at: number
}

interface Track {
  readonly before: Pair
  /** those with requests, the oldest first */
  readonly steps: Step[]
}

/** The last seconds of one name or path. */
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
/** Trouble that lasts no longer is no harm. */
const BURST_SECONDS = 3
/** Without the burst, it takes so many bad responses. */
const BAD_MIN = 4
/** A name or path has worked if it had so many good responses. */
const GOOD_MIN = 3
/** Any visitor can cause a 4xx status, so it takes more of those. */
const MARGINS = { errors: 0.1, missing: 0.3, refusals: 0.3, redirects: 0.3 }
/** A path with so many times its usual part of the site's requests has a scanner, or somebody who tries passwords. */
const CROWD = 2
/** A 4xx status or a redirect counts only if less than this part of the usual good responses is left. */
const GOOD_LEFT = 0.4
/** Paths that are judged together: the bad share that each may have had, and what they may have now beyond the usual one. */
const SPREAD = { usual: 0.01, margin: 0.01, paths: 3 }

export class PathComparison {
  readonly #baseline: OutcomeSides
  readonly #intended: Intended
  readonly #tracks = new Map<string, Track>()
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

  harm(): Finding | null {
    const found = this.#find((window, signal) => {
      const own = withoutBurst(window.steps, signal)
      const limit = usualOf(window, signal, share => boundsOf(share).high) + MARGINS[signal]
      return own.part >= BAD_MIN && boundsOf(own).low > limit && isServedElsewhere(window)
    })
    return found ?? this.#spread()
  }

  /** What has only failed lately, but too seldom for a verdict. */
  suspicion(): Finding | null {
    return this.#find((window, signal) => {
      const own = shareOf(signal, window.now.changed)
      return own.part >= 2 && own.part === own.whole && usualOf(window, signal, fractionOf) < 0.2
    })
  }

  /** One that was seen only once may be a random path. */
  #trackWorking(readings: readonly OutcomeReading[]): void {
    for (const key of readings.flatMap(Object.keys)) {
      if (this.#tracks.has(key) || this.#tracks.size >= TRACKS_MAX) continue
      const isRecurring = readings.reduce((sum, own) => sum + (own[key]?.[0] ?? 0), 0) > 1
      if (isRecurring) this.#tracks.set(key, { before: pairOf(this.#baseline, key), steps: [] })
    }
  }

  #find(isWorse: (window: Window, signal: Counted) => boolean): Finding | null {
    for (const key of this.#tracks.keys()) {
      // A whole site is judged by its sums.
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

  /** Harm to some requests for many paths. One of them may be a visitor's own doing, so the worst is left out. */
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
    const usual = usualOf(rest, signal, share => boundsOf(share).high)
    if (own.part < 2 * BAD_MIN || boundsOf(own).low <= 1.5 * usual + SPREAD.margin) return null
    const seconds = this.#secondsOfHarm(rest, signal)
    const recent = reliable.map(({ key }) => this.#window(key, seconds))
    return findingOf(joined(site, recent), signal)
  }

  /** A folder or a name shares what is intended for any of its paths. */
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

  /** The whole site, unless the rest of it has fared much better since the first bad response. */
  #extentOf(window: Window, signal: Counted): Window {
    const seconds = this.#secondsOfHarm(window, signal)
    const site = this.#window(siteOf(window.key), seconds)
    const own = shareOf(signal, this.#window(window.key, seconds).now.changed)
    const all = shareOf(signal, site.now.changed)
    const rest = { part: all.part - own.part, whole: all.whole - own.whole }
    const isConfined = rest.whole > 0 && fractionOf(rest) < fractionOf(own) / 2
    return isConfined || all.part < own.part ? window : site
  }

  #secondsOfHarm({ steps }: Window, signal: Counted): number {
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

  /** Harm takes good responses away. The requests of a scanner come on top of them. */
  #hasLostVisitors(window: Window): boolean {
    const site = this.#window(siteOf(window.key), window.seconds)
    const usual = fractionOf({ part: referenceOf(window)[0], whole: referenceOf(site)[0] })
    const [good] = window.now.changed
    const requests = requestsOf(window.now.changed)
    const othersGood = Math.max(0, site.now.changed[0] - good)
    if (boundsOf({ part: requests, whole: requests + othersGood }).low > CROWD * usual) return false
    // The rest of the site tells how many were to be expected, unless that rest is the smaller part.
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

/** @param windows of the same seconds */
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

/** All requests that have not met the change. */
function referenceOf({ before, now }: Window): Outcomes {
  return sumOf([before.changed, before.unchanged, now.unchanged])
}

function hasWorked(window: Window): boolean {
  return referenceOf(window)[0] >= GOOD_MIN
}

/** A path that the other gateways have too, but had no request for, may be failing everywhere. */
function isServedElsewhere({ before, now }: Window): boolean {
  return before.unchanged[0] === 0 || now.unchanged[0] >= 2
}

/** The share that the changed gateways might have without the change. */
function usualOf(window: Window, signal: Counted, estimate: (share: Share) => number): number {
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
