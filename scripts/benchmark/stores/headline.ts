/** The tables at the top of benchmarks.md: the figures that most readers look for. */

import { figure, table } from '../figures.ts'
import type { Target } from '../servers/cluster.ts'
import { ROUND_TRIP_MS } from './distant.ts'
import { comparedAs, type LoadName, USUAL_CONCURRENCY } from './loads.ts'
import { ratiosOf } from './ratios.ts'
import type { Run } from './summary.ts'
import { OURS, pointName, summarize, summarizeScenarios } from './summary.ts'

interface Row {
  readonly text: string
  readonly load: LoadName
  /** default: the leader's gateway, against nginx before etcd */
  readonly ours?: keyof typeof PATHS
  readonly theirs?: Target
  readonly concurrency?: number
  /** default: the rate */
  readonly latency?: 'p50' | 'p99'
  /** the ratio that is required: at least this for a rate, at most for a latency */
  readonly must?: number
  /** the same in short bursts; default 1, so that no row is behind etcd */
  readonly mustInBursts?: number
}

/** What a target adds to the name of a ratio. */
const PATHS = { gateway: '-nginx', 'gateway-follower': '-nginx-follower', edge: '' } as const

const ROWS: readonly Row[] = [
  { text: 'writes/s, 100 bytes', load: 'writes', must: 2.5, mustInBursts: 2.5 },
  {
    text: "the same at a follower's gateway",
    load: 'writes',
    ours: 'gateway-follower',
    must: 2.5,
    mustInBursts: 2.3,
  },
  { text: 'their p99 at the leader, ms', load: 'writes', latency: 'p99' },
  { text: 'writes/s to 250,000 keys', load: 'writes-spread' },
  { text: 'writes/s, 1 KiB', load: 'writes-1k', must: 2 },
  { text: 'their p99, ms', load: 'writes-1k', latency: 'p99', must: 0.8 },
  { text: 'writes/s, 64 KiB, 200 keys', load: 'writes-64k', must: 1.3 },
  {
    text: "one client's write, p50, ms",
    load: 'writes',
    concurrency: 1,
    latency: 'p50',
    must: 0.7,
  },
  { text: 'linearizable reads/s', load: 'linearizable-reads', must: 3.5, mustInBursts: 3.5 },
  { text: 'local reads/s', load: 'local-reads', must: 4 },
  { text: 'memory reads/s, against local reads', load: 'edge-reads', ours: 'edge' },
  {
    text: 'writes/s of 256 clients, against gRPC without nginx',
    load: 'writes',
    theirs: 'etcd',
    concurrency: 256,
    must: 1,
  },
]

const SCENARIO_ROWS = [
  { text: `writes/s with round trips of ${ROUND_TRIP_MS} ms`, scenario: 'distant-writes' },
  { text: "a machine's commands/s there, against etcd's writes", scenario: 'distant-commands' },
  { text: 'failover after `kill -9` of the leader, ms', scenario: 'failover' },
  { text: 'memory of a member with a million keys, MiB', scenario: 'memory-1m' },
  { text: 'restart of a member with a million keys, ms', scenario: 'restart-1m' },
]

/** @returns an empty string if the run has none of the figures */
export function headlineText(
  { measurements, samples }: Pick<Run, 'measurements' | 'samples'>,
  selection: Run['options']['selection'] = 'headline',
): string {
  const ratios = ratiosOf(measurements, samples)
  const summaries = summarize(measurements)
  const scenarios = summarizeScenarios(samples)
  const loadRows = ROWS.map(row => {
    const { load, ours = 'gateway', theirs = 'nginx-etcd', latency } = row
    const { concurrency = USUAL_CONCURRENCY } = row
    const figureOf = (target: Target, load: LoadName) => {
      const name = pointName({ load, target, concurrency })
      return summaries.find(one => pointName(one) === name)?.[
        latency ? (`${latency}Ms` as const) : 'perSecond'
      ]
    }
    const name = `${load}${PATHS[ours]}${latency ? `-${latency}` : ''}/c${concurrency}/${theirs}`
    const goal = selection === 'bursts' ? { ...row, must: row.mustInBursts ?? 1 } : row
    return cellsOf(goal, [figureOf(ours, load), figureOf(theirs, comparedAs(load)), ratios[name]])
  })
  const scenarioRows = SCENARIO_ROWS.map(({ text, scenario }) => {
    const figureOf = (target: string) =>
      scenarios.find(one => one.scenario === scenario && one.target === target)?.median
    return cellsOf({ text }, [figureOf(OURS), figureOf('etcd'), ratios[`${scenario}/etcd`]])
  })
  const rows = [...loadRows, ...scenarioRows].filter(cells => cells !== null)
  const head = [`${USUAL_CONCURRENCY} clients of nginx`, 'raft-nginx', 'etcd', 'ratio', 'must', '']
  return rows.length === 0 ? '' : table([head, ...rows])
}

function cellsOf(
  { text, latency, must }: Pick<Row, 'text' | 'latency' | 'must'>,
  [ours, theirs, ratio]: readonly (number | undefined)[],
): string[] | null {
  if (ours === undefined || theirs === undefined || ratio === undefined) return null
  const cells = [text, figure(ours), figure(theirs), ratio.toFixed(2)]
  if (must === undefined) return [...cells, '', '']
  const holds = latency ? ratio <= must : ratio >= must
  return [...cells, `${latency ? '≤' : '≥'} ${must}`, holds ? 'holds' : '**missed**']
}
