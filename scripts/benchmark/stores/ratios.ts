/** Ratios of raft-nginx to other targets, and the goals for them. */

import { median, rounded } from '../figures.ts'
import type { Setup } from '../host.ts'
import { rateOf, serverCpuOf } from '../load/job.ts'
import type { Target } from '../servers/cluster.ts'
import { shownName } from '../servers/cluster.ts'
import { comparedAs } from './loads.ts'
import type { Point } from './plan.ts'
import type { Run } from './summary.ts'
import {
  type Measurement,
  OURS,
  type Sample,
  type ScenarioSummary,
  type Skipped,
  type Summary,
  summarize,
  summarizeScenarios,
} from './summary.ts'

/**
 * Part of a ratio's name if the two sides use connections differently: each client of raft-nginx has
 * its own, and the clients of etcd share a few.
 */
const CROSSED = '-conns'

/** What each target adds to the load in the name of a ratio: `gateway` gives `writes-nginx/c64/etcd`. */
const SUFFIXES: Partial<Record<Target, string>> = {
  'agent-pipelined': '-pipelined',
  agent: '',
  'edge-pipelined': '-pipelined',
  edge: '',
  gateway: '-nginx',
  'gateway-follower': '-nginx-follower',
  control: '-control',
  'control-gateway': '-nginx-control',
}

/**
 * The same for ratios to the target `etcd`, whose clients share a few connections. So do the clients of
 * our pipelined targets: they are the fair comparison and get no suffix. In the others each client has
 * its own connection, as in `etcd-conns`, so their names get `-conns`.
 */
const BESIDE_ETCD: Partial<Record<Target, string>> = {
  ...SUFFIXES,
  'agent-pipelined': '',
  agent: CROSSED,
  'edge-pipelined': '',
  edge: CROSSED,
}

/** The compared figures. Of operations per second more is better, of latency and CPU time less. */
const FIGURES = [
  { suffix: '', of: rateOf },
  { suffix: '-p50', of: ({ p50Ms }: Measurement['result']) => p50Ms },
  { suffix: '-p99', of: ({ p99Ms }: Measurement['result']) => p99Ms },
  { suffix: '-cpu', of: serverCpuOf },
] as const

interface Goal {
  readonly ratio: string
  readonly bound: 'at least' | 'at most'
  readonly value: number
}

/**
 * Ratios to `etcd` compare clients that share a few connections on both sides. The same ratio to
 * `etcd-conns`, with one connection per client on both sides, must reach the goal too. Requests
 * through nginx always have one connection per client.
 */
export const GOALS: readonly Goal[] = [
  { ratio: 'writes/c1/etcd', bound: 'at least', value: 1.2 },
  { ratio: 'writes/c16/etcd', bound: 'at least', value: 1.2 },
  { ratio: 'writes/c64/etcd', bound: 'at least', value: 3 },
  { ratio: 'writes/c256/etcd', bound: 'at least', value: 3 },
  { ratio: 'writes-nginx/c64/etcd', bound: 'at least', value: 1.5 },
  { ratio: 'writes-nginx/c256/etcd', bound: 'at least', value: 1.5 },
  { ratio: 'writes-p99/c64/etcd', bound: 'at most', value: 1 },
  { ratio: 'writes-cpu/c64/etcd', bound: 'at most', value: 0.35 },
  { ratio: 'writes-cpu/c256/etcd', bound: 'at most', value: 0.35 },
  { ratio: 'linearizable-reads/c64/etcd', bound: 'at least', value: 2 },
  { ratio: 'local-reads-nginx/c64/etcd', bound: 'at least', value: 2 },
  { ratio: 'edge-reads/c64/etcd', bound: 'at least', value: 5 },
  { ratio: 'edge-reads-cpu/c64/nginx-file', bound: 'at most', value: 1.5 },
  { ratio: 'edge-reads/c64/nginx-file', bound: 'at least', value: 0.9 },
  { ratio: 'writes-nginx/c64/nginx-etcd', bound: 'at least', value: 3 },
  { ratio: 'writes-nginx/c256/nginx-etcd', bound: 'at least', value: 3 },
  { ratio: 'writes-nginx-follower/c64/nginx-etcd', bound: 'at least', value: 3 },
  { ratio: 'writes-nginx-follower/c256/nginx-etcd', bound: 'at least', value: 3 },
  { ratio: 'writes-nginx-p50/c1/nginx-etcd', bound: 'at most', value: 0.7 },
  { ratio: 'writes-nginx-p99/c64/nginx-etcd', bound: 'at most', value: 0.6 },
  { ratio: 'writes-nginx-p99/c256/nginx-etcd', bound: 'at most', value: 0.6 },
  { ratio: 'linearizable-reads-nginx/c64/nginx-etcd', bound: 'at least', value: 4 },
  { ratio: 'local-reads-nginx/c64/nginx-etcd', bound: 'at least', value: 4 },
  { ratio: 'failover/etcd', bound: 'at most', value: 0.6 },
  { ratio: 'memory-1m/etcd', bound: 'at most', value: 1 },
]

export interface GoalResult extends Goal {
  readonly measured: number
  /** the ratio with one connection per client on both sides; null if not measured */
  readonly ownConnections: number | null
  /**
   * the ratio with one connection per client on our side only; in the JSON report, without
   * influence on `reached`
   */
  readonly crossed: number | null
  /** what nginx before a server that answers at once would reach in our place; null: not through nginx, or not measured */
  readonly limit: number | null
  readonly reached: boolean
}

/**
 * Computes each ratio within a repetition and takes the median of all repetitions. Names:
 * `writes/c64/etcd` (the leader's agent), `writes-nginx/c64/etcd`, `writes-p99/c64/etcd`,
 * `edge-reads/c64/etcd`, `failover/etcd`.
 */
export function ratiosOf(
  measurements: readonly Measurement[],
  samples: readonly Sample[],
): Record<string, number> {
  const ratios: Record<string, number> = {}
  const others = measurements.filter(({ target }) => SUFFIXES[target] === undefined)
  for (const point of distinct(measurements)) {
    if (SUFFIXES[point.target] === undefined) continue
    const own = repetitionsOf(measurements, point)
    const compared = { ...point, load: comparedAs(point.load) }
    for (const target of new Set(others.map(other => other.target))) {
      const path = (target === 'etcd' ? BESIDE_ETCD : SUFFIXES)[point.target]
      const theirs = repetitionsOf(others, { ...compared, target })
      for (const { suffix, of } of FIGURES) {
        const ratio = pairwise(own, theirs, ({ result }) => of(result))
        const name = `${point.load}${path}${suffix}/c${point.concurrency}/${shownName(target)}`
        if (ratio !== null) ratios[name] = ratio
      }
    }
  }
  return { ...ratios, ...scenarioRatios(samples) }
}

export function goalsOf(ratios: Readonly<Record<string, number>>): GoalResult[] {
  return GOALS.flatMap(goal => {
    const measured = ratios[goal.ratio]
    if (measured === undefined) return []
    const beside = goal.ratio.endsWith('/etcd') ? ratios[`${goal.ratio}-conns`] : undefined
    const ownConnections = beside ?? null
    const against = ownConnections === null ? [measured] : [measured, ownConnections]
    const { bound, value } = goal
    const reached = against.every(one => (bound === 'at least' ? one >= value : one <= value))
    const crossed = ratios[crossedName(goal.ratio)] ?? null
    const limit = limitOf(goal.ratio, ratios)
    return [{ ...goal, measured, ownConnections, crossed, limit, reached }]
  })
}

function limitOf(name: string, ratios: Readonly<Record<string, number>>): number | null {
  const ours = ratios[name]
  const toLimit = ratios[name.replace(/[^/]+$/, 'nginx-answer')]
  const isProxied = /^[^/]*-nginx/.test(name)
  return isProxied && ours !== undefined && toLimit ? rounded(ours / toLimit, 3) : null
}

/** Inserts `-conns`, as in `writes-conns-p99/c64/etcd`. */
function crossedName(ratio: string): string {
  return ratio.replace(/^(writes|[a-z]+-reads)(-p99|-cpu)?\//, `$1${CROSSED}$2/`)
}

function scenarioRatios(samples: readonly Sample[]): Record<string, number> {
  const ratios: Record<string, number> = {}
  for (const { scenario, target } of samples) {
    const name = `${scenario}/${target}`
    if (target.startsWith(OURS) || name in ratios) continue
    const valuesOf = (whose: string) =>
      samples.filter(one => one.scenario === scenario && one.target === whose).map(one => one.value)
    const ratio = median(valuesOf(OURS)) / median(valuesOf(target))
    if (Number.isFinite(ratio)) ratios[name] = rounded(ratio, 3)
  }
  return ratios
}

/** @returns null if the two have no repetition in common, or the other figure is zero */
function pairwise(
  own: readonly Measurement[],
  theirs: readonly Measurement[],
  figure: (measurement: Measurement) => number,
): number | null {
  const ratios = own.flatMap(one => {
    const other = theirs.find(({ repetition }) => repetition === one.repetition)
    return other === undefined ? [] : [figure(one) / figure(other)]
  })
  const ratio = median(ratios)
  return Number.isFinite(ratio) ? rounded(ratio, 3) : null
}

function repetitionsOf(all: readonly Measurement[], point: Point): Measurement[] {
  return all.filter(
    ({ load, concurrency, target }) =>
      load === point.load && concurrency === point.concurrency && target === point.target,
  )
}

function distinct(measurements: readonly Measurement[]): Measurement[] {
  return measurements.filter(one => repetitionsOf(measurements, one)[0] === one)
}

/** The object that `--json` prints. */
export interface Report extends Setup {
  readonly startedAt: string
  readonly command: string
  readonly results: readonly (Summary | ScenarioSummary)[]
  /** our figure divided by the other one, by name */
  readonly ratios: Readonly<Record<string, number>>
  readonly goals: readonly GoalResult[]
  /** requested targets that were not available */
  readonly skipped: readonly Skipped[]
  /** scenarios that failed, with the reason */
  readonly failed: readonly Skipped[]
}

export function reportOf(run: Run): Report {
  const { startedAt, command, machine, versions, peers, skipped, failed, measurements, samples } =
    run
  const ratios = ratiosOf(measurements, samples)
  const results = [...summarize(measurements), ...summarizeScenarios(samples)]
  return {
    startedAt,
    command,
    machine,
    versions,
    peers,
    results,
    ratios,
    goals: goalsOf(ratios),
    skipped,
    failed,
  }
}
