/** The table of scenarios: what `scripts/bench` measures after its loads. */

import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'
import { withDescendants } from '../../lib/processes.ts'
import { timeOf } from '../client.ts'
import { figure } from '../figures.ts'
import { memoryOf } from '../host.ts'
import type { Cluster } from '../servers/cluster.ts'
import { within } from '../session.ts'
import { measureDisk } from './disk.ts'
import { DISTANT_TARGETS, measureDistant, ROUND_TRIP_MS } from './distant.ts'
import { type Options, SCENARIO_NAMES, type ScenarioName } from './options.ts'
import { measureFailover, measureRestart } from './restarts.ts'
import { type Bench, FILLING_CLIENTS, writeEachKey } from './run.ts'
import { startServers } from './servers.ts'
import { OURS, type Run, type Sample, type Skipped, type Unit } from './summary.ts'
import { measureWatchers, watchAgent, watchEtcd } from './watchers.ts'

interface Scenario {
  readonly text: string
  /** Clusters of its own, which start after those of the loads have stopped. */
  readonly shape?: Pick<Options, 'nodes' | 'learners' | 'targets'> & {
    readonly roundTripMs?: number
  }
  measure(bench: Bench, name: string): Promise<Sample[]>
}

/** In the order in which they run. */
export const SCENARIOS = {
  disk: {
    text: 'appends of 4 KiB to 1 MiB with fdatasync, per second',
    measure: async ({ options, session }) =>
      Array.from({ length: options.repetitions }, (_, at) =>
        measureDisk(session.directory, at),
      ).flat(),
  },
  failover: {
    text: 'time from kill -9 of the leader until another member acknowledges a write',
    measure: ({ options, servers }, name) =>
      inTurns(options.failovers, servers.stores, async cluster => [
        [name, 'ms', await measureFailover(cluster)],
      ]),
  },
  watchers: {
    text: 'time until a change has reached the last of 1,000 watching connections',
    measure: ({ options, servers }, name) =>
      inTurns(options.repetitions, servers.stores, async (cluster, store) => {
        const { p50Ms, p99Ms, cpuUs } = await measureWatchers(
          cluster,
          store === OURS ? watchAgent : watchEtcd,
        )
        return [
          [`${name}-p50`, 'ms', p50Ms],
          [`${name}-p99`, 'ms', p99Ms],
          [`${name}-cpu`, 'µs', cpuUs],
        ]
      }),
  },
  distant: {
    text: `writes of keys and a machine's commands through nginx, with round trips of ${ROUND_TRIP_MS} ms between the members`,
    shape: { nodes: 3, learners: 0, targets: DISTANT_TARGETS, roundTripMs: ROUND_TRIP_MS },
    measure: measureDistant,
  },
  million: {
    text: 'with a million keys: memory of a member, and time from its restart to a linearizable read',
    shape: { nodes: 3, learners: 0, targets: ['agent', 'etcd'] },
    measure: million,
  },
} satisfies Record<ScenarioName, Scenario>

/**
 * Runs the requested scenarios that have a shape, or those that have none. One that fails does not stop the others.
 */
export async function measureScenarios(
  bench: Bench,
  { shaped }: { readonly shaped: boolean },
): Promise<Pick<Run, 'samples' | 'failed'>> {
  const samples: Sample[] = []
  const failed: Skipped[] = []
  for (const what of SCENARIO_NAMES.filter(name => bench.options.scenarios.includes(name))) {
    const { shape, measure }: Scenario = SCENARIOS[what]
    if (shaped !== (shape !== undefined)) continue
    try {
      const run = (on: Bench) => measure(on, what)
      samples.push(...(await (shape ? withShape(bench, what, shape, run) : run(bench))))
    } catch (error) {
      failed.push({ what, reason: `failed: ${messageOf(error)}` })
      console.log(`${what} failed: ${messageOf(error)}`)
    }
  }
  return { samples, failed }
}

function withShape(
  bench: Bench,
  name: ScenarioName,
  { roundTripMs, ...shape }: NonNullable<Scenario['shape']>,
  measure: (bench: Bench) => Promise<Sample[]>,
): Promise<Sample[]> {
  const targets = bench.options.targets.filter(target => shape.targets.includes(target))
  const options = { ...bench.options, ...shape, targets }
  return within(bench.session, name, async session =>
    measure({
      ...bench,
      options,
      session,
      servers: await startServers(session, options, roundTripMs),
    }),
  )
}

type Figure = readonly [scenario: string, unit: Unit, value: number]

/** Alternates between the stores, so that a slow minute of the host affects all of them. */
async function inTurns<Store>(
  repetitions: number,
  stores: ReadonlyMap<string, Store>,
  measure: (store: Store, name: string) => Promise<readonly Figure[]>,
): Promise<Sample[]> {
  const samples: Sample[] = []
  for (let repetition = 0; repetition < repetitions; repetition++) {
    for (const [target, store] of stores) {
      const figures = await measure(store, target)
      const shown = figures.map(([name, unit, value]) => `${name} ${figure(value)} ${unit}`)
      console.log(`#${repetition + 1} ${target}: ${shown.join(', ')}`)
      samples.push(...samplesOf(target, repetition, figures))
    }
  }
  return samples
}

function samplesOf(target: string, repetition: number, figures: readonly Figure[]): Sample[] {
  return figures.map(([scenario, unit, value]) => ({ scenario, target, repetition, unit, value }))
}

async function million(bench: Bench): Promise<Sample[]> {
  const { million: keys, idle, repetitions } = bench.options
  const { stores } = bench.servers
  const size = keys === 1_000_000 ? '1m' : String(keys)
  const samples: Sample[] = []
  for (const [store, cluster] of stores) {
    const target = store === OURS ? 'agent' : 'etcd'
    const filling = { ...bench, options: { ...bench.options, keys } }
    const ms = await timeOf(() => writeEachKey(filling, target, FILLING_CLIENTS))
    console.log(`${store}: ${keys} keys in ${figure(ms / 1000)} s`)
    samples.push(...memorySamples(`memory-${size}-loaded`, store, cluster))
  }
  await sleep(idle * 1_000)
  for (const [store, cluster] of stores)
    samples.push(...memorySamples(`memory-${size}`, store, cluster))
  const restarts = await inTurns(repetitions, stores, async cluster => [
    [`restart-${size}`, 'ms', await measureRestart(cluster, 'SIGTERM')],
    [`restart-${size}-killed`, 'ms', await measureRestart(cluster, 'SIGKILL')],
  ])
  return [...samples, ...restarts]
}

function memorySamples(name: string, store: string, cluster: Cluster): Sample[] {
  return cluster.members().flatMap(({ pid }, at) => {
    const family = withDescendants(pid).map(memoryOf)
    const pss = family.reduce((sum, each) => sum + each.pss, 0)
    const rss = family.reduce((sum, each) => sum + each.rss, 0)
    return samplesOf(store, at, [
      [name, 'MiB', pss],
      [`${name}-rss`, 'MiB', rss],
    ])
  })
}
