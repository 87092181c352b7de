/** Adds the members' steps up to curves. Percentiles come from the sum of the buckets, as in Prometheus. */
import { quantileOf } from '../../lib/histogram.ts'
import type { Curves, FleetHistory, Mark, NamedCurves } from './fleet-types.ts'
import { type Counts, HOUR_MS, type Recording, STEP_MS } from './report.ts'
import { HOSTS_MAX, OTHER } from './traffic.ts'

export interface MemberRecording extends Recording {
  /** added to its times, gives those of this agent */
  readonly offsetMs: number
}

/** Counts, and the position of their step on the curve. */
type Placed = Counts & { readonly name: string; readonly position: number }

const STEPS = HOUR_MS / STEP_MS

/** @param end a multiple of `STEP_MS` */
export function historyOf(
  members: readonly MemberRecording[],
  end: number,
): Omit<FleetHistory, 'incomplete'> {
  const start = end - HOUR_MS
  const place = (kind: 'gateways' | 'hosts'): Placed[] =>
    members.flatMap(({ steps, offsetMs }) =>
      steps.flatMap(step => {
        const position = Math.floor((step.at - start) / STEP_MS) + Math.round(offsetMs / STEP_MS)
        return position >= 0 && position < STEPS
          ? step[kind].map(counts => ({ ...counts, position }))
          : []
      }),
    )
  const marks = marksOf(members)
  const firstMark = Math.floor(((marks[0]?.at ?? start) - start) / STEP_MS)
  const gateways = place('gateways')
  const first = gateways.reduce((lowest, { position }) => Math.min(lowest, position), firstMark)
  const named = ([name, placed]: [string, Placed[]]): NamedCurves => ({
    name,
    ...curvesOf(placed, first),
  })
  return {
    stepMs: STEP_MS,
    times: Array.from({ length: STEPS }, (_, position) => start + position * STEP_MS),
    total: curvesOf(gateways, first),
    gateways: [...byName(gateways)].sort(([a], [b]) => (a < b ? -1 : 1)).map(named),
    hosts: busiest(place('hosts')).map(named),
    marks: marks.filter(({ at }) => at >= start),
  }
}

/** Ascending. Each election once, at the time when the first member saw it. */
export function marksOf(members: readonly MemberRecording[]): readonly Mark[] {
  const terms = new Set<number>()
  return members
    .flatMap(({ marks, offsetMs }) => marks.map(mark => ({ ...mark, at: mark.at + offsetMs })))
    .sort((a, b) => a.at - b.at)
    .filter(mark => mark.kind !== 'election' || (!terms.has(mark.term) && terms.add(mark.term)))
}

function byName(all: readonly Placed[]): Map<string, Placed[]> {
  const groups = new Map<string, Placed[]>()
  for (const placed of all) {
    const group = groups.get(placed.name) ?? []
    group.push(placed)
    groups.set(placed.name, group)
  }
  return groups
}

function busiest(all: readonly Placed[]): [string, Placed[]][] {
  const groups = new Map(
    [...byName(all)]
      .filter(([name]) => name !== OTHER)
      .map(group => ({
        group,
        requests: sum(group[1].map(({ reads, writes }) => sum(reads) + sum(writes))),
      }))
      .sort((a, b) => b.requests - a.requests)
      .slice(0, HOSTS_MAX)
      .map(({ group }) => group),
  )
  const rest = all.filter(({ name }) => !groups.has(name))
  if (rest.length > 0) groups.set(OTHER, rest)
  return [...groups]
}

/** @param first position of the first step in which an agent is known to have run */
function curvesOf(all: readonly Placed[], first: number): Curves {
  const steps = Array.from({ length: STEPS }, (): Counts => ({ reads: [], writes: [], errors: 0 }))
  for (const { position, reads, writes, errors } of all) {
    const step = steps[position] as Counts
    addTo(step.reads, reads)
    addTo(step.writes, writes)
    step.errors += errors
  }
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
  for (const [at, count] of counts.entries()) sums[at] = (sums[at] ?? 0) + count
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, one) => total + one, 0)
}
