/**
 *     npm run simulate-edges -- --seeds 200 [--seed FIRST] [--edges 1000]      random faults: faults.ts
 *     npm run simulate-edges -- --fleet 1000                                   delays and healing: fleet.ts
 */
import { parseArgs } from 'node:util'
import { messageOf } from '../../../../src/lib/pure/error-message.ts'
import { simulate } from './faults.ts'
import { measureFleet } from './fleet.ts'

const print = (line: string) => process.stdout.write(`${line}\n`)

async function runSeeds(first: number, seeds: number, edges: number | undefined): Promise<void> {
  let failures = 0
  let longestMs = 0
  for (let seed = first; seed < first + seeds; seed++) {
    try {
      longestMs = Math.max(longestMs, await simulate(seed, edges))
    } catch (error) {
      failures++
      print(`seed ${seed}: ${messageOf(error)}`)
    }
  }
  print(`${seeds} seeds, ${failures} failed; all edges caught up within ${longestMs / 1000} s`)
  process.exitCode = Math.min(1, failures)
}

const text = { type: 'string' } as const
const { values } = parseArgs({ options: { seeds: text, seed: text, edges: text, fleet: text } })
if (values.fleet === undefined) {
  const edges = values.edges === undefined ? undefined : Number(values.edges)
  await runSeeds(Number(values.seed ?? 0), Number(values.seeds ?? 100), edges)
} else {
  const { writes, events } = await measureFleet({ edges: Number(values.fleet), outageMs: 600_000 })
  for (const row of [...writes, ...events]) print(JSON.stringify(row))
}
