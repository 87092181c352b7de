/**
 * Adds up the traffic during one stage of a rollout, separately for the gateways with the change
 * ("changed") and for the control group without it ("unchanged"). observer.ts adds an interval
 * about once a second, and stage-watch.ts asks for regressions. The statistical tests are in
 * regression.ts.
 */
import type { Figures, Progress, Signal } from '../model/stages/api-types.ts'
import { countOf, percentileOf, type Sums, totalOf } from '../traffic/feature.ts'
import {
  type BaselineRate,
  baselineRateOf,
  expectedCount,
  non4xxCount,
  STEP_SECONDS,
} from './baseline-rate.ts'
import {
  type Evidence,
  findRegression,
  findSuspectedRegression,
  shareOf,
  type TrafficWindow,
} from './regression.ts'
import { type StreamSubjects, starvedSessionsIn } from './sessions.ts'
import { Dispersion, type Regression, STATUS_SIGNALS, type StatusSignal } from './statistics.ts'

/**
 * The traffic of one gateway for some seconds, by "subject": `site NAME`, `pool NAME`, or
 * `ALL_TRAFFIC` for their total. `Sums` is an array of request counters, by status and latency.
 */
export type TrafficReading = Readonly<Record<string, Sums>>

/** The readings of all gateways for the same seconds, by gateway name. */
export interface Interval {
  readonly seconds: number
  readonly changed: ReadonlyMap<string, TrafficReading>
  readonly unchanged: ReadonlyMap<string, TrafficReading>
}

/**
 * The baseline has each gateway's readings before the change, in steps of `STEP_SECONDS`, the
 * newest first.
 */
export type Baseline = ReadonlyMap<string, readonly TrafficReading[]>

/**
 * How a change ends a site or pool: it is `removed`, or a site loses `https` but is still served by
 * HTTP.
 */
export type Ending = 'removed' | 'https'

export interface Expectations {
  /**
   * A "signal" is a kind of difference between the two groups, such as `errors` or `latency`. The
   * user has declared these signals as intended with `--stage-expect`, so they are not tested.
   */
  readonly expect: readonly Signal[]
  /** The sites and pools that the change ends, by subject. */
  readonly endings?: ReadonlyMap<string, Ending>
  /**
   * Whether the rollout has "probes": test requests to the URLs of `--stage-probe`. With probes, a
   * stage can pass without any visitors.
   */
  readonly hasProbes?: boolean
  /** The TCP and UDP sites, and their pools. */
  readonly streams?: StreamSubjects
}

/** This subject is the sum of all affected traffic. */
export const ALL_TRAFFIC = 'the affected traffic'
/** A stage needs this many requests at the changed gateways. */
export const REQUESTS_MIN = 30
/** A stage also needs this many requests in the last third of its time. */
const LATE_REQUESTS_MIN = 5
/**
 * At most this many sites and pools are tested separately. The others count only in `ALL_TRAFFIC`.
 */
export const SUBJECTS_MAX = 200
/** Only this many of the latest intervals are kept. */
const INTERVALS_MAX = 600

/**
 * A `TrafficWindow` has the counters of both groups. `expected` is the number of requests that the
 * changed gateways would have had without the change.
 */
const NO_TRAFFIC: TrafficWindow = { changed: [], unchanged: [], expected: 0 }

/** The traffic of one subject. */
interface Series {
  /** The cumulative sums, one for each entry of `#times`. */
  readonly sums: TrafficWindow[]
  /**
   * How much the control gateways differ from each other, for each signal that is counted from
   * response statuses.
   */
  readonly dispersions: ReadonlyMap<StatusSignal, Dispersion>
  /** The baseline totals by gateway. */
  readonly before: ReadonlyMap<string, Sums>
  /**
   * Each gateway's requests per second in the baseline. A gateway with too little or too irregular
   * traffic has no entry.
   */
  readonly rates: ReadonlyMap<string, BaselineRate>
  /**
   * Whether the change removes this site or pool, and the rollout has no probes. This matters if
   * one of the two groups has no baseline rates. The expected number of requests of each changed
   * gateway is then the average of the control gateways, counting only requests without a 4xx
   * status.
   */
  readonly isRemovedWithoutProbes: boolean
}

export class TrafficComparison {
  readonly #baseline: Baseline
  readonly #expectations: Expectations
  /** The series by subject. */
  readonly #series = new Map<string, Series>()
  /** The end of each interval, in seconds since the stage began. */
  readonly #times = [0]
  #lastInterval: Interval = { seconds: 0, changed: new Map(), unchanged: new Map() }

  constructor(baseline: Baseline, expectations: Expectations) {
    this.#baseline = baseline
    this.#expectations = expectations
    this.#startSeries(ALL_TRAFFIC)
  }

  add(interval: Interval): void {
    for (const reading of [...interval.changed.values(), ...interval.unchanged.values()])
      for (const subject of Object.keys(reading)) this.#startSeries(subject)

    this.#lastInterval = interval
    this.#times.push(this.#elapsedSeconds + interval.seconds)
    const dropped = this.#times.length > INTERVALS_MAX ? 1 : 0
    this.#times.splice(0, dropped)

    for (const [subject, series] of this.#series) {
      addInterval(series, subject, interval)
      series.sums.splice(0, dropped)
    }
  }

  /** Returns a description (`Regression`) of a significant regression, or null. */
  regression(): Regression | null {
    return this.#firstFinding(
      (evidence, intended, subject) =>
        findRegression(evidence, intended) ?? this.#starvedSessions(evidence, intended, subject),
    )
  }

  /** Returns a difference in the latest requests that is not significant yet, or null. */
  suspectedRegression(): Regression | null {
    return this.#firstFinding(findSuspectedRegression)
  }

  /**
   * Returns a text about the subjects that had too few requests in the last `seconds`, or null if
   * all subjects had enough.
   * @param subjectLists the subjects that must have traffic. The requests of one list are added up,
   * so the two pools of a canary, for example, need enough requests only together.
   */
  missingTraffic(subjectLists: readonly (readonly string[])[], seconds: number): string | null {
    const shortfalls = subjectLists.flatMap(subjects => {
      const all = this.#requestsOf(subjects, seconds)
      const inLastThird = this.#requestsOf(subjects, seconds / 3)
      const noun = this.hasSessions(subjects) ? 'sessions' : 'requests'
      if (all < REQUESTS_MIN)
        return `${subjects[0]} had ${all} of the ${REQUESTS_MIN} ${noun} needed`
      return inLastThird < LATE_REQUESTS_MIN ? `${subjects[0]} has fallen silent` : []
    })

    const more = shortfalls.length > 3 ? `, and ${shortfalls.length - 3} more have too few` : ''
    return shortfalls.length === 0 ? null : shortfalls.slice(0, 3).join(', ') + more
  }

  /** Whether these subjects are all for TCP or UDP. */
  hasSessions(subjects: readonly string[]): boolean {
    return subjects.every(subject => this.#expectations.streams?.has(subject))
  }

  /**
   * Returns the requests a second that these subjects will probably get: the highest rate of the
   * last `seconds`, of the baseline, and of the baseline's newest step.
   */
  likelyRate(subjects: readonly string[], seconds: number): number {
    const steps = subjects.map(subject => this.#baselineSteps(subject, this.#countedSides))
    const rateOf = (count: number): number => {
      const sums = totalOf(steps.flatMap(own => own.slice(0, count)))
      return countOf(sums, 'requests') / (Math.max(1, count) * STEP_SECONDS)
    }
    const now = this.#requestsOf(subjects, seconds) / Math.max(1, seconds)
    return Math.max(now, rateOf(1), rateOf(steps[0]?.length ?? 0))
  }

  /** Returns the totals that `rollout show` prints. */
  figures(): Pick<Progress, 'changed' | 'unchanged'> {
    const { changed, unchanged } = this.#series.get(ALL_TRAFFIC)?.sums.at(-1) ?? NO_TRAFFIC
    return {
      changed: figuresOf(changed, this.#lastInterval.changed.size),
      unchanged: figuresOf(unchanged, this.#lastInterval.unchanged.size),
    }
  }

  get #elapsedSeconds(): number {
    return this.#times.at(-1) ?? 0
  }

  /**
   * The signal `rate` means that the changed gateways get fewer requests than expected. If the user
   * intends that, the requests of the control group count as traffic too.
   */
  get #countedSides(): readonly Side[] {
    return this.#expectations.expect.includes('rate') ? SIDES : ['changed']
  }

  #requestsOf(subjects: readonly string[], fromAgo: number): number {
    return subjects
      .flatMap(subject => this.#countedSides.map(side => this.#window(subject, fromAgo, 0)[side]))
      .reduce((sum, sums) => sum + countOf(sums, 'requests'), 0)
  }

  /** Returns a subject's counters for each step of the baseline, the newest first. */
  #baselineSteps(subject: string, sides: readonly Side[]): Sums[] {
    const gateways = sides.flatMap(side => [...this.#lastInterval[side].keys()])
    const readings = gateways.map(gateway => this.#baseline.get(gateway) ?? [])
    const length = Math.max(0, ...readings.map(steps => steps.length))
    return Array.from({ length }, (_, step) =>
      totalOf(readings.map(steps => steps[step]?.[subject] ?? [])),
    )
  }

  #starvedSessions(
    evidence: Evidence,
    intended: readonly Signal[],
    subject: string,
  ): Regression | null {
    const transport = this.#expectations.streams?.get(subject)
    if (transport === undefined || intended.includes('errors')) return null
    return starvedSessionsIn(evidence, this.#baselineSteps(subject, ['changed']), transport)
  }

  /** Returns the signals that are not tested for a subject. */
  #intendedFor(subject: string): Signal[] {
    const { expect, endings, streams } = this.#expectations
    const intended = [...expect]
    // A change may move requests to another pool on purpose, and may change when sessions end.
    const parts = subject === ALL_TRAFFIC ? [...this.#series.keys()] : [subject]
    if (isPool(subject) || parts.some(part => streams?.has(part))) intended.push('rate')
    // When a site is removed, its pool disappears before nginx is reloaded. The site's requests
    // fail in between, so these errors are intended.
    if (endings?.get(subject) === 'removed') intended.push('errors')
    return intended
  }

  /** Starts to record a subject's traffic, unless the subject is already recorded. */
  #startSeries(subject: string): void {
    if (this.#series.has(subject) || this.#series.size > SUBJECTS_MAX) return
    const before = new Map<string, Sums>()
    const rates = new Map<string, BaselineRate>()
    for (const [gateway, readings] of this.#baseline) {
      const steps = readings.map(reading => reading[subject] ?? [])
      const rate = baselineRateOf(steps)
      before.set(gateway, totalOf(steps))
      if (rate !== null) rates.set(gateway, rate)
    }

    const dispersions = new Map(STATUS_SIGNALS.map(signal => [signal, new Dispersion()]))
    const { endings, hasProbes } = this.#expectations
    const isRemovedWithoutProbes = endings?.get(subject) === 'removed' && !hasProbes
    const sums = this.#times.map(() => NO_TRAFFIC)
    this.#series.set(subject, { sums, dispersions, before, rates, isRemovedWithoutProbes })
  }

  /**
   * Runs a test on each subject, and returns the first finding. Sites come before pools, and pools
   * before `ALL_TRAFFIC`.
   */
  #firstFinding(
    test: (evidence: Evidence, intended: readonly Signal[], subject: string) => Regression | null,
  ): Regression | null {
    const { endings, hasProbes } = this.#expectations
    const rankOf = (subject: string): number =>
      subject === ALL_TRAFFIC ? 2 : Number(isPool(subject))
    for (const [subject, series] of [...this.#series].sort(([a], [b]) => rankOf(a) - rankOf(b))) {
      const ending = endings?.get(subject)
      const baselineOf = (side: Side): Sums =>
        totalOf([...this.#lastInterval[side].keys()].map(node => series.before.get(node) ?? []))
      // The evidence is the input of the statistical tests for one subject.
      const evidence: Evidence = {
        seconds: this.#elapsedSeconds - (this.#times[0] ?? 0),
        before: { changed: baselineOf('changed'), unchanged: baselineOf('unchanged') },
        window: (fromAgo, toAgo) => this.#window(subject, fromAgo, toAgo),
        dispersion: signal => series.dispersions.get(signal)?.factor ?? 1,
        // Burstiness says how unevenly requests arrive. The higher it is, the more requests must be
        // missing before the traffic counts as stopped. If the change ends this site or pool and
        // the rollout has probes, a drop in traffic is expected. An infinite value then turns off
        // the test for stopped traffic.
        burstiness: ending && hasProbes ? Number.POSITIVE_INFINITY : this.#burstinessOf(series),
        // If the change ends this site or pool and the rollout has no probes, the test for stopped
        // traffic is stricter: it ignores burstiness, and a shorter time without traffic is enough.
        isEnding: ending !== undefined && !hasProbes,
      }

      const found = test(evidence, this.#intendedFor(subject), subject)
      // A finding's `key` names the requests that it is about: those of one site, or `*` for all.
      const key = subject.startsWith('site ') ? subject.slice('site '.length) : '*'
      if (found !== null) return { ...found, key, text: `${subject}: ${found.text}` }
    }
    return null
  }

  /**
   * Returns the highest burstiness among the changed gateways. The result is infinite if a changed
   * gateway has no baseline rate.
   */
  #burstinessOf({ rates }: Series): number {
    const gateways = [...this.#lastInterval.changed.keys()]
    return Math.max(1, ...gateways.map(gateway => rates.get(gateway)?.burstiness ?? Infinity))
  }

  /** Returns a subject's traffic from `fromAgo` seconds ago until `toAgo` seconds ago. */
  #window(subject: string, fromAgo: number, toAgo: number): TrafficWindow {
    const sums = this.#series.get(subject)?.sums ?? []
    const [first, last] = [fromAgo, toAgo].map(ago => {
      const index = this.#times.findLastIndex(time => time <= this.#elapsedSeconds - ago)
      return sums[Math.max(0, index)] ?? NO_TRAFFIC
    }) as [TrafficWindow, TrafficWindow]
    const between = (side: Side): Sums =>
      last[side].map((count, index) => count - (first[side][index] ?? 0))
    const expected = last.expected - first.expected
    return { changed: between('changed'), unchanged: between('unchanged'), expected }
  }
}

const SIDES = ['changed', 'unchanged'] as const
type Side = (typeof SIDES)[number]

function isPool(subject: string): boolean {
  return subject.startsWith('pool ')
}

/** Adds an interval to the cumulative sums of one subject. */
function addInterval(series: Series, subject: string, interval: Interval): void {
  const { sums, dispersions, rates, isRemovedWithoutProbes } = series
  const last = sums.at(-1) ?? NO_TRAFFIC
  const sumsAt = (side: Side) => [...interval[side].values()].map(reading => reading[subject] ?? [])
  const changed = sumsAt('changed')
  const unchanged = sumsAt('unchanged')
  for (const [signal, dispersion] of dispersions)
    dispersion.add(unchanged.map(counters => shareOf(signal, counters)))

  const ratesAt = (side: Side) =>
    Array.from(interval[side], ([gateway, reading]) => ({
      now: reading[subject] ?? [],
      rate: rates.get(gateway),
    }))
  const hasRates = SIDES.every(side => ratesAt(side).some(({ rate }) => rate))
  // Estimate how many requests the changed gateways would have had without the change.
  const expected =
    isRemovedWithoutProbes && !hasRates && unchanged.length > 0
      ? (non4xxCount(totalOf(unchanged)) * changed.length) / unchanged.length
      : expectedCount(ratesAt('changed'), ratesAt('unchanged'), interval.seconds)

  sums.push({
    changed: totalOf([last.changed, ...changed]),
    unchanged: totalOf([last.unchanged, ...unchanged]),
    expected: last.expected + expected,
  })
}

function figuresOf(sums: Sums, gateways: number): Figures {
  const partOf = (signal: StatusSignal): number => shareOf(signal, sums).part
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
