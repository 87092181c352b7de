/**
 * The entry point of all benchmarks. Each is one file in benchmark/, with its help, its options and its measurement.
 * They share:
 *
 *     options.ts   reads the command line
 *     session.ts   the data directory, clusters, Ctrl-C, and the end of all that was started
 *     servers/     agents, etcd and plain nginx behind one interface
 *     load/        the load generator, a process of its own
 *     client.ts    single requests, and many keys
 *     tokens.ts    the token that clients send to a cluster's store
 *     host.ts      hardware, CPU time and memory
 *     figures.ts   medians, tables, and the figures in benchmarks.md
 *     readme.ts    the figures that the READMEs take from there
 */

import { runProgram } from './lib/command-line.ts'

interface Benchmark {
  readonly USAGE: string
  /** @returns the exit status */
  main(args: readonly string[]): Promise<number>
}

/** By the first word of the command line. Without such a word, `stores` runs. */
const BENCHMARKS = {
  compare: () => import('./benchmark/compare.ts'),
  edge: () => import('./benchmark/edge.ts'),
  edges: () => import('./benchmark/edges.ts'),
  footprint: () => import('./benchmark/footprint.ts'),
  handshakes: () => import('./benchmark/handshakes.ts'),
  limits: () => import('./benchmark/limits.ts'),
  machines: () => import('./benchmark/machines.ts'),
  overload: () => import('./benchmark/overload.ts'),
  rolling: () => import('./benchmark/rolling.ts'),
  rules: () => import('./benchmark/rules.ts'),
  scale: () => import('./benchmark/scale.ts'),
  sites: () => import('./benchmark/sites.ts'),
  snapshots: () => import('./benchmark/snapshots.ts'),
  steady: () => import('./benchmark/steady.ts'),
  stores: () => import('./benchmark/stores.ts'),
} satisfies Record<string, () => Promise<Benchmark>>

const words = process.argv.slice(2)
const named = Object.entries(BENCHMARKS).find(([name]) => name === words[0])
const args = named ? words.slice(1) : words
const { USAGE, main } = await (named?.[1] ?? BENCHMARKS.stores)()
if (args.includes('--help') || args.includes('-h')) console.log(USAGE)
else process.exitCode = await runProgram(named ? `bench ${named[0]}` : 'bench', () => main(args))
