/** Adds the members' steps up to curves. Percentiles come from the sum of the buckets, as in Prometheus. */
import { quantileOf } from '../../lib/histogram.ts'
import type { Work } from '../../lib/work.ts'
import { HOSTS_MAX, OTHER } from './client-requests.ts'
import type { Curves, FleetHistory, Mark, NamedCurves } from './fleet-types.ts'
import { type Counts, HOUR_MS, type Recording, STEP_MS, type Step } from './report.ts'

export interface MemberRecording extends Recording {
  /** Adding this to the member's times converts them to this agent's clock. */
  readonly offsetMs: number
}

/** The sums of one curve, indexed by step. A step without requests is undefined. */
type Series = (Counts | undefined)[]

const STEPS = HOUR_MS / STEP_MS
const NO_REQUESTS: Counts = { reads: [], writes: [], errors: 0 }

/**
 * Builds the curves. It yields often, because a busy hour is too much work for one turn of a
 * leader's event loop.
 * @param end a multiple of `STEP_MS`
 */
export function* historyOf(
  members: readonly MemberRecording[],
  end: number,
): Work<Omit<FleetHistory, 'incomplete'>> {
  const start = end - HOUR_MS
  const placed = members
    .flatMap(({ steps, offsetMs }) =>
      steps.map(step => ({
        step,
        position: Math.floor((step.at - start) / STEP_MS) + Math.round(offsetMs / STEP_MS),
      })),
    )
    .filter(({ position }) => position >= 0 && position < STEPS)
  const marks = marksOf(members)
  let first = Math.floor(((marks[0]?.at ?? start) - start) / STEP_MS)
  const total: Series = []
  const gateways = new Map<string, Series>()
  const busiest = yield* busiestHosts(placed.map(({ step }) => step))
  const hosts = new Map(busiest.map((name): [string, Series] => [name, []]))
  for (const { step, position } of placed) {
    first = Math.min(first, position)
    for (const counts of step.gateways) {
      add(total, position, counts)
      add(seriesOf(gateways, counts.name), position, counts)
    }
    for (const counts of step.hosts)
      add(hosts.get(counts.name) ?? seriesOf(hosts, OTHER), position, counts)
    yield step.gateways.length + step.hosts.length
  }
  return {
    stepMs: STEP_MS,
    times: Array.from({ length: STEPS }, (_, position) => start + position * STEP_MS),
    total: curvesOf(total, first),
    gateways: (yield* namedCurves(gateways, first)).sort((a, b) => (a.name < b.name ? -1 : 1)),
    hosts: yield* namedCurves(hosts, first),
    marks: marks.filter(({ at }) => at >= start),
  }
}

/**
 * Returns the marks in chronological order. Each election appears once, at the time when the first
 * member saw it.
 */
export function marksOf(members: readonly MemberRecording[]): readonly Mark[] {
  const terms = new Set<number>()
  return members
    .flatMap(({ marks, offsetMs }) => marks.map(mark => ({ ...mark, at: mark.at + offsetMs })))
    .sort((a, b) => a.at - b.at)
    .filter(mark => mark.kind !== 'election' || (!terms.has(mark.term) && terms.add(mark.term)))
}

function* busiestHosts(steps: readonly Step[]): Work<readonly string[]> {
  const requests = new Map<string, number>()
  for (const { hosts } of steps) {
    for (const { name, reads, writes } of hosts)
      requests.set(name, (requests.get(name) ?? 0) + sum(reads) + sum(writes))
    yield hosts.length
  }
  requests.delete(OTHER)
  const ranked = [...requests].sort(([, a], [, b]) => b - a)
  return ranked.slice(0, HOSTS_MAX).map(([name]) => name)
}

function seriesOf(all: Map<string, Series>, name: string): Series {
  const series = all.get(name) ?? []
  all.set(name, series)
  return series
}

function add(series: Series, position: number, { reads, writes, errors }: Counts): void {
  const sums = series[position] ?? { reads: [], writes: [], errors: 0 }
  series[position] = sums
  addTo(sums.reads, reads)
  addTo(sums.writes, writes)
  sums.errors += errors
}

function* namedCurves(all: ReadonlyMap<string, Series>, first: number): Work<NamedCurves[]> {
  const named: NamedCurves[] = []
  for (const [name, series] of all) {
    named.push({ name, ...curvesOf(series, first) })
    yield STEPS
  }
  return named
}

/** @param first position of the first step in which an agent is known to have run */
function curvesOf(series: Series, first: number): Curves {
  const steps = Array.from({ length: STEPS }, (_, position) => series[position] ?? NO_REQUESTS)
  const rates = (count: (step: Counts) => number) =>
    steps.map(count).map((found, at) => (at < first ? null : found / (STEP_MS / 1000)))
  const percentiles = (kind: 'reads' | 'writes', quantile: number) =>
    steps
      .map(step => quantileOf(quantile, step[kind]))
      .map(seconds => seconds && Math.round(seconds * 1e6) / 1e6)
  return {
    reads: rates(step => sum(step.reads)),
    writes: rates(step => sum(step.writes)),
    errors: rates(step => step.errors),
    readP50: percentiles('reads', 0.5),
    readP99: percentiles('reads', 0.99),
    writeP50: percentiles('writes', 0.5),
    writeP99: percentiles('writes', 0.99),
  }
}

function addTo(sums: number[], counts: readonly number[]): void {
  for (let at = 0; at < counts.length; at++) sums[at] = (sums[at] ?? 0) + (counts[at] as number)
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, one) => total + one, 0)
}
