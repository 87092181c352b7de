/** Accumulates the traffic of one stage for each site and pool. regression.ts tests it. Pure. */
import type { Figures, Progress, Signal } from '../../model/rollouts/api-types.ts'
import { countOf, percentileOf, type Sums, totalOf } from '../traffic/feature.ts'
import { type BaselineRate, baselineRateOf, expectedCount, servedOf } from './baseline-rate.ts'
import { COUNTED, type Counted, type Finding } from './finding.ts'
import {
  type Evidence,
  regressionIn,
  shareOf,
  suspectedRegressionIn,
  type TrafficWindow,
} from './regression.ts'
import { Dispersion } from './statistics.ts'

/** A reading is what one gateway has counted in some seconds, by subject: `site NAME`, `pool NAME` or `ALL`. */
export type Reading = Readonly<Record<string, Sums>>

/** An interval has the readings of the same seconds, by gateway. */
export interface Interval {
  readonly seconds: number
  readonly changed: ReadonlyMap<string, Reading>
  readonly unchanged: ReadonlyMap<string, Reading>
}

/** The baseline has each gateway's readings before the change, in steps of `STEP_SECONDS`, the newest first. */
export type Baseline = ReadonlyMap<string, readonly Reading[]>

/** With `https`, the site loses HTTPS but is still served by HTTP. */
export type Ending = 'removed' | 'https'

export interface Expectations {
  /** These signals are not tested. */
  readonly expect: readonly Signal[]
  /** The sites and pools that the change ends, by subject. */
  readonly endings?: ReadonlyMap<string, Ending>
  /** With probes, a stage passes without traffic. */
  readonly hasProbes?: boolean
}

/** This subject is the sum of all affected traffic. */
export const ALL = 'the affected traffic'
/** A stage needs this many requests at the changed gateways, and some of them in its last third. */
export const REQUESTS_MIN = 30
const LATE_REQUESTS_MIN = 5
/** Further subjects are judged only as a part of `ALL`. */
export const SUBJECTS_MAX = 200
const INTERVALS_MAX = 600

const NOTHING: TrafficWindow = { changed: [], unchanged: [], expected: 0 }

interface Series {
  /** The cumulative sums, one for each entry of `#times`. */
  readonly sums: TrafficWindow[]
  readonly dispersions: ReadonlyMap<Counted, Dispersion>
  /** The baseline totals by gateway. */
  readonly before: ReadonlyMap<string, Sums>
  /** The baseline rates by gateway. A gateway with too little or too irregular traffic has none. */
  readonly rates: ReadonlyMap<string, BaselineRate>
  /** Whether the change removes the subject. Without a baseline rate, the control group then gives the expected count. */
  readonly isRemoved: boolean
}

export class Comparison {
  readonly #baseline: Baseline
  readonly #expected: Expectations
  readonly #tracks = new Map<string, Series>()
  /** The end of each interval, in seconds since the stage began. */
  readonly #times = [0]
  #last: Interval = { seconds: 0, changed: new Map(), unchanged: new Map() }

  constructor(baseline: Baseline, expected: Expectations) {
    this.#baseline = baseline
    this.#expected = expected
    this.#track(ALL)
  }

  add(interval: Interval): void {
    for (const reading of [...interval.changed.values(), ...interval.unchanged.values()])
      for (const subject of Object.keys(reading)) this.#track(subject)
    this.#last = interval
    const dropped = this.#times.push(this.#now + interval.seconds) > INTERVALS_MAX ? 1 : 0
    this.#times.splice(0, dropped)
    for (const [subject, track] of this.#tracks) {
      extend(track, subject, interval)
      track.sums.splice(0, dropped)
    }
  }

  regression(): Finding | null {
    return this.#find(regressionIn)
  }

  suspectedRegression(): Finding | null {
    return this.#find(suspectedRegressionIn)
  }

  /**
   * Describes the subjects that had too few requests in the last seconds, or returns null if all had enough.
   * @param needs the subjects of each entry count together
   */
  missingTraffic(needs: readonly (readonly string[])[], seconds: number): string | null {
    // If a drop in traffic is expected, the requests of the control group count too.
    const sides = this.#expected.expect.includes('rate') ? SIDES : SIDES.slice(0, 1)
    const requestsOf = (subjects: readonly string[], from: number): number =>
      subjects
        .flatMap(subject => sides.map(side => this.#window(subject, from, 0)[side]))
        .reduce((sum, sums) => sum + countOf(sums, 'requests'), 0)
    const shortfalls = needs.flatMap(subjects => {
      const all = requestsOf(subjects, seconds)
      const late = requestsOf(subjects, seconds / 3)
      if (all < REQUESTS_MIN)
        return `${subjects[0]} had ${all} of the ${REQUESTS_MIN} requests needed`
      return late < LATE_REQUESTS_MIN ? `${subjects[0]} has fallen silent` : []
    })
    const more = shortfalls.length > 3 ? `, and ${shortfalls.length - 3} more have too few` : ''
    return shortfalls.length === 0 ? null : shortfalls.slice(0, 3).join(', ') + more
  }

  figures(): Pick<Progress, 'changed' | 'unchanged'> {
    const { changed, unchanged } = this.#tracks.get(ALL)?.sums.at(-1) ?? NOTHING
    return {
      changed: figuresOf(changed, this.#last.changed.size),
      unchanged: figuresOf(unchanged, this.#last.unchanged.size),
    }
  }

  get #now(): number {
    return this.#times.at(-1) ?? 0
  }

  #track(subject: string): void {
    if (this.#tracks.has(subject) || this.#tracks.size > SUBJECTS_MAX) return
    const before = new Map<string, Sums>()
    const rates = new Map<string, BaselineRate>()
    for (const [gateway, readings] of this.#baseline) {
      const steps = readings.map(reading => reading[subject] ?? [])
      const rate = baselineRateOf(steps)
      before.set(gateway, totalOf(steps))
      if (rate !== null) rates.set(gateway, rate)
    }
    const dispersions = new Map(COUNTED.map(signal => [signal, new Dispersion()]))
    const { endings, hasProbes } = this.#expected
    const isRemoved = endings?.get(subject) === 'removed' && !hasProbes
    const sums = this.#times.map(() => NOTHING)
    this.#tracks.set(subject, { sums, dispersions, before, rates, isRemoved })
  }

  /** Returns the first finding. Sites come before pools, and pools before `ALL`. */
  #find(judge: typeof regressionIn): Finding | null {
    const { expect, endings, hasProbes } = this.#expected
    const rankOf = (subject: string): number => (subject === ALL ? 2 : Number(isPool(subject)))
    for (const [subject, track] of [...this.#tracks].sort(([a], [b]) => rankOf(a) - rankOf(b))) {
      const ending = endings?.get(subject)
      const beforeAt = (side: Side): Sums =>
        totalOf([...this.#last[side].keys()].map(gateway => track.before.get(gateway) ?? []))
      const evidence: Evidence = {
        seconds: this.#now - (this.#times[0] ?? 0),
        before: { changed: beforeAt('changed'), unchanged: beforeAt('unchanged') },
        window: (from, to) => this.#window(subject, from, to),
        dispersion: signal => track.dispersions.get(signal)?.factor ?? 1,
        // If the change removes the site and has probes, a drop in traffic is expected.
        burstiness: ending && hasProbes ? Number.POSITIVE_INFINITY : this.#burstinessOf(track),
        isEnding: ending !== undefined && !hasProbes,
      }
      const intended = [...expect]
      // A change may move requests to another pool on purpose.
      if (isPool(subject)) intended.push('rate')
      // A removed site fails until nginx is reloaded, because its pool goes first.
      if (ending === 'removed') intended.push('errors')
      const found = judge(evidence, intended)
      const key = subject.startsWith('site ') ? subject.slice('site '.length) : '*'
      if (found !== null) return { ...found, key, text: `${subject}: ${found.text}` }
    }
    return null
  }

  #burstinessOf({ rates }: Series): number {
    const known = Array.from(this.#last.changed.keys(), gateway => rates.get(gateway)?.burstiness)
    return Math.max(1, ...known.map(each => each ?? Number.POSITIVE_INFINITY))
  }

  #window(subject: string, from: number, to: number): TrafficWindow {
    const sums = this.#tracks.get(subject)?.sums ?? []
    const [first, last] = [from, to].map(ago => {
      const at = this.#times.findLastIndex(time => time <= this.#now - ago)
      return sums[Math.max(0, at)] ?? NOTHING
    }) as [TrafficWindow, TrafficWindow]
    const between = (side: Side): Sums => last[side].map((n, at) => n - (first[side][at] ?? 0))
    return {
      changed: between('changed'),
      unchanged: between('unchanged'),
      expected: last.expected - first.expected,
    }
  }
}

const SIDES = ['changed', 'unchanged'] as const
type Side = (typeof SIDES)[number]

export function isPool(subject: string): boolean {
  return subject.startsWith('pool ')
}

function extend(track: Series, subject: string, interval: Interval): void {
  const { sums, dispersions, rates, isRemoved } = track
  const last = sums.at(-1) ?? NOTHING
  const at = (side: Side) => [...interval[side].values()].map(reading => reading[subject] ?? [])
  const changed = at('changed')
  const unchanged = at('unchanged')
  for (const [signal, dispersion] of dispersions)
    dispersion.add(unchanged.map(own => shareOf(signal, own)))
  const ratesAt = (side: Side) =>
    Array.from(interval[side], ([gateway, own]) => ({
      now: own[subject] ?? [],
      rate: rates.get(gateway),
    }))
  const hasRates = SIDES.every(side => ratesAt(side).some(({ rate }) => rate))
  const expected =
    isRemoved && !hasRates && unchanged.length > 0
      ? (servedOf(totalOf(unchanged)) * changed.length) / unchanged.length
      : expectedCount(ratesAt('changed'), ratesAt('unchanged'), interval.seconds)
  sums.push({
    changed: totalOf([last.changed, ...changed]),
    unchanged: totalOf([last.unchanged, ...unchanged]),
    expected: last.expected + expected,
  })
}

function figuresOf(sums: Sums, gateways: number): Figures {
  const partOf = (signal: Counted): number => shareOf(signal, sums).part
  return {
    gateways,
    requests: countOf(sums, 'requests'),
    errors: partOf('errors'),
    refusals: partOf('refusals'),
    redirects: partOf('redirects'),
    missing: partOf('missing'),
    p95: percentileOf(0.95, sums),
  }
}
