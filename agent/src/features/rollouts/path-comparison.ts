/**
 * Whether a name or a path that used to work fails at the changed gateways. Pure.
 *
 * A path with 3 % of the requests is lost in the sums of its site. By itself it has few requests, so they are not cut into thirds as
 * in judge.ts. Instead the worst seconds are left out, and the rest must still be worse than before and than at the other gateways.
 */
import type { Signal } from '../../model/rollouts/api-types.ts'
import { COUNTED, type Counted, type Finding, WORDS } from './judge.ts'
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

/** Of the gateways that tell them; those of version 1.2 do not. */
export interface OutcomeSides {
  readonly changed: readonly OutcomeReading[]
  readonly unchanged: readonly OutcomeReading[]
}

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

export class PathComparison {
  readonly #baseline: OutcomeSides
  readonly #signals: readonly Counted[]
  readonly #tracks = new Map<string, Track>()
  #now = 0

  constructor(baseline: OutcomeSides, intended: readonly Signal[]) {
    this.#baseline = baseline
    this.#signals = COUNTED.filter(signal => !intended.includes(signal))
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
    return this.#find((window, signal) => {
      const own = withoutBurst(window.steps, signal)
      const limit = usualOf(window, signal, share => boundsOf(share).high) + MARGINS[signal]
      return own.part >= BAD_MIN && boundsOf(own).low > limit && isServedElsewhere(window)
    })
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
    for (const [key, { steps }] of this.#tracks) {
      const isAllGood = steps.every(({ changed }) => changed[0] === requestsOf(changed))
      // A whole site is judged by its sums.
      if (isAllGood || siteOf(key) === key) continue
      for (const window of WINDOWS.map(seconds => this.#window(key, seconds)).filter(hasWorked)) {
        const signal = this.#signals.find(
          signal =>
            isWorse(window, signal) && (signal === 'errors' || this.#hasLostVisitors(window)),
        )
        if (signal !== undefined) return findingOf(window, signal)
      }
    }
    return null
  }

  #window(key: string, length: number): Window {
    const { before = pairOf(this.#baseline, key), steps: all = [] } = this.#tracks.get(key) ?? {}
    const steps = all.filter(({ at }) => at > this.#now - length)
    const now = {
      changed: sumOf(steps.map(({ changed }) => changed)),
      unchanged: sumOf(steps.map(({ unchanged }) => unchanged)),
    }
    return { key, seconds: Math.min(length, this.#now), steps, before, now }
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

function findingOf(window: Window, signal: Counted): Finding {
  const [site, own = ''] = window.key.split(' ')
  const { part, whole } = shareOf(signal, window.now.changed)
  const usual = shareOf(signal, referenceOf(window))
  const subject = `site ${site}, ${own.startsWith('/') ? 'path' : 'name'} ${own}`
  const figures = `${part} of ${whole} requests in ${Math.round(window.seconds)} s ${WORDS[signal]}`
  const text = `${subject}: ${figures}, and ${usual.part} of ${usual.whole} without the change`
  return { signal, text }
}
