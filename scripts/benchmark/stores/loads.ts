/** The loads that the benchmark sends. */

import type { Job } from '../load/job.ts'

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
  'commands',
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
    ...write,
    valueBytes: null,
    keys: 250_000,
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
  commands: {
    ...write,
    valueBytes: null,
    text: "commands of a machine with a database, at the store's port; raft-nginx only",
  },
  mixed: {
    load: 'mixed',
    freshness: 'linearizable',
    valueBytes: null,
    keys: null,
    text: 'nine linearizable reads for each write',
  },
}

/**
 * The load of other stores that a load is compared with. Only raft-nginx has memory reads; they are
 * compared with local reads.
 */
export function comparedAs(load: LoadName): LoadName {
  return load === 'edge-reads' ? 'local-reads' : load
}
