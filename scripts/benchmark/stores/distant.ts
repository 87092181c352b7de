/** Writes in clusters whose members are far from each other. The clients are beside their gateway. */

import { type Job, rateOf } from '../load/job.ts'
import { DEPOSIT, deployAccounts } from '../machines/database/accounts.ts'
import { AgentCluster } from '../servers/agents.ts'
import { TARGET_SPECS, type Target } from '../servers/cluster.ts'
import { USUAL_CONCURRENCY } from './loads.ts'
import { type Bench, FILLING_CLIENTS, writeEachKey } from './run.ts'
import { OURS, type Sample } from './summary.ts'

export const ROUND_TRIP_MS = 50
export const DISTANT_TARGETS: readonly Target[] = ['gateway', 'nginx-etcd']

interface Case {
  readonly target: Target
  readonly post?: Job['post']
  /** the rows in which its rate stands */
  readonly scenarios: readonly string[]
}

const CASES: readonly Case[] = [
  { target: 'gateway', scenarios: ['distant-writes'] },
  { target: 'gateway', post: DEPOSIT, scenarios: ['distant-commands'] },
  { target: 'nginx-etcd', scenarios: ['distant-writes', 'distant-commands'] },
]

export async function measureDistant(bench: Bench): Promise<Sample[]> {
  const { session, options, servers } = bench
  const ours = servers.stores.get(OURS)
  if (ours instanceof AgentCluster) await deployAccounts(session, await ours.leaderNode())
  for (const target of servers.targets) await writeEachKey(bench, target, FILLING_CLIENTS)
  const { keys, valueBytes, seconds, repetitions } = options
  const samples: Sample[] = []
  for (let repetition = 0; repetition < repetitions; repetition++) {
    for (const { target, post, scenarios } of CASES) {
      const aim = await servers.aimers.get(TARGET_SPECS[target].peer)?.aimAt(target)
      if (aim === undefined) continue
      const result = await session.load.runWithoutErrors(target, {
        ...aim,
        ...(post && { post }),
        load: 'writes',
        keys,
        valueBytes,
        concurrency: USUAL_CONCURRENCY,
        extent: { kind: 'timed', warmUpMs: 0, measureMs: seconds * 1000 },
      })
      const store = target === 'nginx-etcd' ? 'etcd' : OURS
      const value = rateOf(result)
      console.log(
        `#${repetition + 1} ${store}: ${scenarios[0]} ${Math.round(value)} /s, p50 ${Math.round(result.p50Ms)} ms`,
      )
      for (const scenario of scenarios)
        samples.push({ scenario, target: store, repetition, unit: '/s', value })
    }
  }
  return samples
}
