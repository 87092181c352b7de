/** The traffic of one stage, as the leader has collected it. Pure; `judge.ts` draws the conclusions. */
import type { Figures, Progress, Signal } from '../../model/rollouts/api-types.ts'
import { countOf, percentileOf, type Sums, totalOf } from '../traffic/feature.ts'
import { COUNTED, type Counted, type Finding } from './finding.ts'
import { doubtIn, type Evidence, harmIn, type Stretch, shareOf } from './judge.ts'
import { type Pace, paceOf, requestsDue, servedOf } from './pace.ts'
import { Dispersion } from './statistics.ts'

/** What one gateway has counted in some seconds, by subject: `site NAME`, `pool NAME` or `ALL`. */
export type Reading = Readonly<Record<string, Sums>>

/** The readings of the same seconds, by gateway. */
export interface Slice {
  readonly seconds: number
  readonly changed: ReadonlyMap<string, Reading>
  readonly unchanged: ReadonlyMap<string, Reading>
}

/** By gateway: steps of `STEP_SECONDS` before the change, the newest first. */
export type Baseline = ReadonlyMap<string, readonly Reading[]>

/** `https`: the site goes on by plain HTTP. */
export type Ending = 'removed' | 'https'

export interface Expectations {
  /** signals that are not judged */
  readonly expect: readonly Signal[]
  /** By subject: what the change ends. */
  readonly endings?: ReadonlyMap<string, Ending>
  /** With probes, a stage passes without traffic. */
  readonly hasProbes?: boolean
}

/** The subject that sums up the affected traffic. */
export const ALL = 'the affected traffic'
/** A stage needs so many requests at the changed gateways, and some of them in its last third. */
export const REQUESTS_MIN = 30
const LATE_REQUESTS_MIN = 5
/** Further subjects are judged only as a part of `ALL`. */
export const SUBJECTS_MAX = 200
const SLICES_MAX = 600

const NOTHING: Stretch = { changed: [], unchanged: [], due: 0 }

interface Track {
  /** running sums, one for each of `#times` */
  readonly sums: Stretch[]
  readonly dispersions: ReadonlyMap<Counted, Dispersion>
  /** by gateway */
  readonly before: ReadonlyMap<string, Sums>
  /** by gateway; missing if its traffic was too thin or fitful */
  readonly paces: ReadonlyMap<string, Pace>
  /** Without a pace, it is due to have as many requests as the other gateways: it cannot have any of its own. */
  readonly isRemoved: boolean
}

export class Comparison {
  readonly #baseline: Baseline
  readonly #expected: Expectations
  readonly #tracks = new Map<string, Track>()
  /** seconds since the beginning, at which slices have ended */
  readonly #times = [0]
  #last: Slice = { seconds: 0, changed: new Map(), unchanged: new Map() }

  constructor(baseline: Baseline, expected: Expectations) {
    this.#baseline = baseline
    this.#expected = expected
    this.#track(ALL)
  }

  add(slice: Slice): void {
    for (const reading of [...slice.changed.values(), ...slice.unchanged.values()])
      for (const subject of Object.keys(reading)) this.#track(subject)
    this.#last = slice
    const dropped = this.#times.push(this.#now + slice.seconds) > SLICES_MAX ? 1 : 0
    this.#times.splice(0, dropped)
    for (const [subject, track] of this.#tracks) {
      extend(track, subject, slice)
      track.sums.splice(0, dropped)
    }
  }

  harm(): Finding | null {
    return this.#find(harmIn)
  }

  doubt(): Finding | null {
    return this.#find(doubtIn)
  }

  /**
   * What had too few requests in the last seconds; null if nothing had.
   * @param needs the subjects of each entry count together
   */
  lack(needs: readonly (readonly string[])[], seconds: number): string | null {
    // Where fewer requests are intended, the unchanged gateways show that there are visitors.
    const sides = this.#expected.expect.includes('rate') ? SIDES : SIDES.slice(0, 1)
    const requestsOf = (subjects: readonly string[], from: number): number =>
      subjects
        .flatMap(subject => sides.map(side => this.#stretch(subject, from, 0)[side]))
        .reduce((sum, sums) => sum + countOf(sums, 'requests'), 0)
    const lacking = needs.flatMap(subjects => {
      const all = requestsOf(subjects, seconds)
      const late = requestsOf(subjects, seconds / 3)
      if (all < REQUESTS_MIN)
        return `${subjects[0]} had ${all} of the ${REQUESTS_MIN} requests needed`
      return late < LATE_REQUESTS_MIN ? `${subjects[0]} has fallen silent` : []
    })
    const more = lacking.length > 3 ? `, and ${lacking.length - 3} more have too few` : ''
    return lacking.length === 0 ? null : lacking.slice(0, 3).join(', ') + more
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
    const paces = new Map<string, Pace>()
    for (const [gateway, readings] of this.#baseline) {
      const steps = readings.map(reading => reading[subject] ?? [])
      const pace = paceOf(steps)
      before.set(gateway, totalOf(steps))
      if (pace !== null) paces.set(gateway, pace)
    }
    const dispersions = new Map(COUNTED.map(signal => [signal, new Dispersion()]))
    const { endings, hasProbes } = this.#expected
    const isRemoved = endings?.get(subject) === 'removed' && !hasProbes
    const sums = this.#times.map(() => NOTHING)
    this.#tracks.set(subject, { sums, dispersions, before, paces, isRemoved })
  }

  /** A site is named rather than a pool, and that rather than `ALL`. */
  #find(judge: typeof harmIn): Finding | null {
    const { expect, endings, hasProbes } = this.#expected
    const rankOf = (subject: string): number => (subject === ALL ? 2 : Number(isPool(subject)))
    for (const [subject, track] of [...this.#tracks].sort(([a], [b]) => rankOf(a) - rankOf(b))) {
      const ending = endings?.get(subject)
      const beforeAt = (side: Side): Sums =>
        totalOf([...this.#last[side].keys()].map(gateway => track.before.get(gateway) ?? []))
      const evidence: Evidence = {
        seconds: this.#now - (this.#times[0] ?? 0),
        before: { changed: beforeAt('changed'), unchanged: beforeAt('unchanged') },
        stretch: (from, to) => this.#stretch(subject, from, to),
        clump: signal => track.dispersions.get(signal)?.clump ?? 1,
        // Whoever ends a site and gives probes has reckoned with its silence.
        burstiness: ending && hasProbes ? Number.POSITIVE_INFINITY : this.#burstinessOf(track),
        isEnding: ending !== undefined && !hasProbes,
      }
      const intended = [...expect]
      // Requests may be meant to go to another pool.
      if (isPool(subject)) intended.push('rate')
      // Until nginx is reloaded, a removed site lacks its pool.
      if (ending === 'removed') intended.push('errors')
      const found = judge(evidence, intended)
      const key = subject.startsWith('site ') ? subject.slice('site '.length) : '*'
      if (found !== null) return { ...found, key, text: `${subject}: ${found.text}` }
    }
    return null
  }

  #burstinessOf({ paces }: Track): number {
    const known = Array.from(this.#last.changed.keys(), gateway => paces.get(gateway)?.burstiness)
    return Math.max(1, ...known.map(each => each ?? Number.POSITIVE_INFINITY))
  }

  #stretch(subject: string, from: number, to: number): Stretch {
    const sums = this.#tracks.get(subject)?.sums ?? []
    const [first, last] = [from, to].map(ago => {
      const at = this.#times.findLastIndex(time => time <= this.#now - ago)
      return sums[Math.max(0, at)] ?? NOTHING
    }) as [Stretch, Stretch]
    const between = (side: Side): Sums => last[side].map((n, at) => n - (first[side][at] ?? 0))
    return {
      changed: between('changed'),
      unchanged: between('unchanged'),
      due: last.due - first.due,
    }
  }
}

const SIDES = ['changed', 'unchanged'] as const
type Side = (typeof SIDES)[number]

export function isPool(subject: string): boolean {
  return subject.startsWith('pool ')
}

function extend(track: Track, subject: string, slice: Slice): void {
  const { sums, dispersions, paces, isRemoved } = track
  const last = sums.at(-1) ?? NOTHING
  const at = (side: Side) => [...slice[side].values()].map(reading => reading[subject] ?? [])
  const changed = at('changed')
  const unchanged = at('unchanged')
  for (const [signal, dispersion] of dispersions)
    dispersion.add(unchanged.map(own => shareOf(signal, own)))
  const pacedAt = (side: Side) =>
    Array.from(slice[side], ([gateway, own]) => ({
      now: own[subject] ?? [],
      pace: paces.get(gateway),
    }))
  const hasPaces = SIDES.every(side => pacedAt(side).some(({ pace }) => pace))
  const due =
    isRemoved && !hasPaces && unchanged.length > 0
      ? (servedOf(totalOf(unchanged)) * changed.length) / unchanged.length
      : requestsDue(pacedAt('changed'), pacedAt('unchanged'), slice.seconds)
  sums.push({
    changed: totalOf([last.changed, ...changed]),
    unchanged: totalOf([last.unchanged, ...unchanged]),
    due: last.due + due,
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
