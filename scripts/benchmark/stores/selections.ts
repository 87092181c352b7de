/** The measurements that `--quick`, `--bursts` and `--headline` select. */

import type { Target } from '../servers/cluster.ts'
import type { LoadName } from './loads.ts'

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
    load: 'linearizable-reads',
    concurrency: [64],
    targets: ['agent-pipelined', 'agent', 'etcd', 'etcd-conns'],
  },
  {
    load: 'local-reads',
    concurrency: [64],
    targets: ['gateway', 'etcd', 'etcd-conns', 'nginx-file'],
  },
  { load: 'edge-reads', concurrency: [64], targets: ['edge-pipelined', 'edge'] },
]

const BOTH = ['gateway', 'nginx-etcd'] as const

/** What `--bursts` measures. */
const BURSTS: Selection = [
  { load: 'writes', concurrency: [1], targets: BOTH },
  { load: 'writes', concurrency: [64], targets: [...BOTH, 'gateway-follower'] },
  { load: 'linearizable-reads', concurrency: [64], targets: BOTH },
  { load: 'local-reads', concurrency: [64], targets: BOTH },
  { load: 'writes-1k', concurrency: [64], targets: BOTH },
  { load: 'writes-64k', concurrency: [64], targets: BOTH },
]

/** What `--headline` measures. */
const HEADLINE: Selection = [
  { load: 'writes', concurrency: [64], targets: [...BOTH, 'gateway-follower'] },
  { load: 'writes', concurrency: [1], targets: BOTH },
  { load: 'writes', concurrency: [256], targets: ['gateway', 'etcd'] },
  { load: 'writes-spread', concurrency: [64], targets: BOTH },
  { load: 'linearizable-reads', concurrency: [64], targets: BOTH },
  { load: 'local-reads', concurrency: [64], targets: [...BOTH, 'nginx-answer'] },
  { load: 'edge-reads', concurrency: [64], targets: ['edge'] },
  { load: 'writes-1k', concurrency: [64], targets: BOTH },
  { load: 'writes-64k', concurrency: [64], targets: BOTH },
]

export const SELECTIONS = { quick: QUICK, bursts: BURSTS, headline: HEADLINE }
