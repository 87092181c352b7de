/** The loads, and which of them are measured on which targets, in which order. */

import type { Job } from '../load/job.ts'
import type { Target } from '../servers/cluster.ts'
import { serves } from '../servers/cluster.ts'
import type { Options } from '../stores.ts'
import type { Point } from './summary.ts'

/** Most stores come close to their highest throughput here. */
export const USUAL_CONCURRENCY = 64

/**
 * In the order of the result tables. `local-reads` are answered by the node that receives them:
 * committed, but perhaps outdated (etcd: serializable). `edge-reads` are the same, answered from
 * nginx's memory.
 */
export const LOAD_NAMES = [
  'writes',
  'linearizable-reads',
  'local-reads',
  'edge-reads',
  'mixed',
  'writes-spread',
  'writes-1k',
  'writes-64k',
] as const
export type LoadName = (typeof LOAD_NAMES)[number]

export interface LoadSpec {
  readonly load: Job['load']
  readonly freshness: NonNullable<Job['freshness']>
  /** null: the size given by `--value-bytes` */
  readonly valueBytes: number | null
  /** null: the number given by `--keys` */
  readonly keys: number | null
  readonly text: string
}

const write = { load: 'writes', freshness: 'local', keys: null } as const
const read = { load: 'reads', valueBytes: null, keys: null } as const

export const LOAD_SPECS: Readonly<Record<LoadName, LoadSpec>> = {
  writes: {
    ...write,
    valueBytes: null,
    text: 'one key per request, durable on a majority before the response',
  },
  'writes-spread': {
    ...{ ...write, valueBytes: null, keys: 250_000 },
    text: 'writes to 250,000 of the keys of --stored, so that few repeat a key',
  },
  'writes-1k': { ...write, valueBytes: 1_024, text: 'writes with values of 1 KiB' },
  'writes-64k': { ...write, valueBytes: 65_536, keys: 200, text: 'writes with values of 64 KiB' },
  'linearizable-reads': {
    ...read,
    freshness: 'linearizable',
    text: 'reads that see every write acknowledged before them',
  },
  'local-reads': {
    ...read,
    freshness: 'local',
    text: 'reads of what the queried node has applied',
  },
  'edge-reads': { ...read, freshness: 'edge', text: "reads answered from nginx's memory" },
  mixed: {
    ...{ load: 'mixed', freshness: 'linearizable', valueBytes: null, keys: null },
    text: 'nine linearizable reads for each write',
  },
}

/** A fixed choice of measurements, in place of all combinations. */
type Selection = readonly {
  readonly load: LoadName
  readonly concurrency: readonly number[]
  readonly targets: readonly Target[]
}[]

/** What `--quick` measures. */
const QUICK: Selection = [
  { load: 'writes', concurrency: [1, 16, 64, 256], targets: ['agent-pipelined', 'etcd'] },
  { load: 'writes', concurrency: [64, 256], targets: ['agent', 'gateway', 'etcd-conns'] },
  {
    ...{ load: 'linearizable-reads', concurrency: [64] },
    targets: ['agent-pipelined', 'agent', 'etcd', 'etcd-conns'],
  },
  {
    ...{ load: 'local-reads', concurrency: [64] },
    targets: ['gateway', 'etcd', 'etcd-conns', 'nginx-file'],
  },
  { load: 'edge-reads', concurrency: [64], targets: ['edge-pipelined', 'edge'] },
]

const BEHIND_NGINX = ['gateway', 'nginx-etcd', 'nginx-answer'] as const

/** What `--nginx` measures. */
const THROUGH_NGINX: Selection = [
  { load: 'writes', concurrency: [1, 64, 256], targets: BEHIND_NGINX },
  {
    load: 'writes',
    concurrency: [64, 256],
    targets: ['gateway-follower', 'agent-pipelined', 'agent', 'etcd', 'etcd-conns'],
  },
  { load: 'linearizable-reads', concurrency: [64], targets: BEHIND_NGINX },
  { load: 'local-reads', concurrency: [64], targets: [...BEHIND_NGINX, 'nginx-file'] },
  { load: 'edge-reads', concurrency: [64], targets: ['edge'] },
  { load: 'writes-1k', concurrency: [64], targets: ['gateway', 'nginx-etcd'] },
  { load: 'writes-64k', concurrency: [64], targets: ['gateway', 'nginx-etcd'] },
]

const BOTH = ['gateway', 'nginx-etcd'] as const

/** What `--headline` measures. */
const HEADLINE: Selection = [
  { load: 'writes', concurrency: [64], targets: [...BOTH, 'gateway-follower'] },
  { load: 'writes', concurrency: [1], targets: BOTH },
  { load: 'writes', concurrency: [256], targets: ['gateway', 'etcd'] },
  { load: 'writes-spread', concurrency: [64], targets: BOTH },
  { load: 'linearizable-reads', concurrency: [64], targets: BOTH },
  { load: 'local-reads', concurrency: [64], targets: BEHIND_NGINX },
  { load: 'edge-reads', concurrency: [64], targets: ['edge'] },
  { load: 'writes-1k', concurrency: [64], targets: BOTH },
  { load: 'writes-64k', concurrency: [64], targets: BOTH },
]

export const SELECTIONS = { quick: QUICK, nginx: THROUGH_NGINX, headline: HEADLINE }

/**
 * Measurements that are compared with each other. They run one after the other, so that a slow
 * minute of the host affects all of them.
 */
export type Group = readonly Point[]

export function groupsOf(options: Options, targets: readonly Target[]): Group[] {
  const wanted =
    (options.selection && SELECTIONS[options.selection])?.map(one => ({
      ...one,
      targets: one.targets.filter(each => targets.includes(each)),
    })) ?? options.loads.map(load => ({ load, concurrency: options.concurrency, targets }))
  const groups = new Map<string, Point[]>()
  for (const { load, concurrency, targets } of wanted) {
    if (load === 'writes-spread' && options.stored < (LOAD_SPECS[load].keys ?? 0)) continue
    for (const each of concurrency) {
      const points = targets
        .filter(target => serves(target, load))
        .map(target => ({ load, concurrency: each, target }))
      const name = `${comparedAs(load)}/${each}`
      groups.set(name, [...(groups.get(name) ?? []), ...points])
    }
  }
  return [...groups.values()]
}

/**
 * All measurements of one repetition. Within each group, a different target goes first each time.
 */
export function pointsOf(groups: readonly Group[], repetition: number): Point[] {
  return groups.flatMap((group, at) => {
    const first = (repetition + at) % Math.max(1, group.length)
    return [...group.slice(first), ...group.slice(0, first)]
  })
}

/**
 * The load of other stores that a load is compared with. Only raft-nginx has edge reads; they are
 * compared with local reads.
 */
export function comparedAs(load: LoadName): LoadName {
  return load === 'edge-reads' ? 'local-reads' : load
}
