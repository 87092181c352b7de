import { createHash } from 'node:crypto'
import { parseLine, runProgram, UsageError } from '../../../../scripts/lib/command-line.ts'
import { STATES } from './coverage.ts'
import { drawFaultMix } from './fault-mix.ts'
import { RAFT } from './mutants.ts'
import { killMutants } from './mutation.ts'
import { whole } from './seeds.ts'
import { shrink } from './shrink.ts'
import { Tally } from './tally.ts'
import { tableOf } from './trace-table.ts'
import { simulate } from './world.ts'

const HELP = `Runs the real Raft core on simulated networks, disks and clocks with random faults, and checks its
invariants after every event. Each seed is one run, which can be repeated exactly.

  --seeds N    number of seeds to run (default: 100)
  --minutes M  run for so many minutes instead of a number of seeds
  --seed S     first seed (default: random, and printed)
  --nodes K    number of initial members, 1 to 7 (default: random for each seed)
  --json       print the report as one line of JSON
  --first      stop at the first violation
  --shrink     reduce every failing seed to the faults that it needs, and print its last events
  --mutants    test the tests: change one line of the source at a time, and fail if no test notices
  --only ID    run only this mutant, for example M14
  --help       print this text

Exit status: 0 if all invariants held; 1 after a violation, or if 2,000 or more seeds never reached
one of the states listed in coverage.ts.`

/** With this many seeds, a run fails if it misses one of the states in coverage.ts. */
const SEEDS_FOR_ALL_STATES = 2000

/** number of events to print of a failing run */
const ROWS = 60

async function main(): Promise<number> {
  const { values } = parseLine({
    options: {
      seeds: { type: 'string', default: '100' },
      minutes: { type: 'string' },
      seed: { type: 'string' },
      nodes: { type: 'string' },
      json: { type: 'boolean', default: false },
      first: { type: 'boolean', default: false },
      shrink: { type: 'boolean', default: false },
      mutants: { type: 'boolean', default: false },
      only: { type: 'string' },
      help: { type: 'boolean', short: 'h', default: false },
    },
  })
  if (values.help) {
    say(HELP)
    return 0
  }
  if (values.mutants) return (await killMutants(RAFT, values.only ?? null, say)) > 0 ? 1 : 0
  const { first, nodes, shrinks, stop, ...limits } = walkOf(values)
  const last = limits.until === null ? `to ${first + limits.seeds - 1}` : 'and following'
  say(`seeds ${first} ${last}`)
  const report = walk({ first, nodes, shrinks, stop, ...limits })
  say(values.json ? JSON.stringify(report) : JSON.stringify(report, null, 2))
  const missed = report.seeds >= SEEDS_FOR_ALL_STATES && nodes === null ? report.missed : []
  if (missed.length > 0) process.stderr.write(`never reached: ${missed.join(', ')}\n`)
  return report.violations + missed.length > 0 ? 1 : 0
}

interface Values {
  readonly seeds: string
  readonly minutes?: string
  readonly seed?: string
  readonly nodes?: string
  readonly first: boolean
  readonly shrink: boolean
}

/** @throws UsageError */
function walkOf({ seeds, minutes, seed, nodes, first, shrink }: Values): Walk {
  const optional = (name: string, text: string | undefined, least: number): number | null =>
    text === undefined ? null : whole(name, text, least)
  const time = optional('minutes', minutes, 1)
  const members = optional('nodes', nodes, 1)
  if (members !== null && members > 7) throw new UsageError(`--nodes ${members}: the maximum is 7`)
  return {
    first: optional('seed', seed, 0) ?? Date.now() % 1_000_000_000,
    seeds: time === null ? whole('seeds', seeds, 1) : Number.MAX_SAFE_INTEGER,
    until: time === null ? null : Date.now() + time * 60_000,
    nodes: members,
    stop: first,
    shrinks: shrink,
  }
}

interface Walk {
  readonly first: number
  readonly seeds: number
  /** no seed starts after this time (milliseconds since the epoch); null: no limit */
  readonly until: number | null
  readonly nodes: number | null
  /** stop at the first violation */
  readonly stop: boolean
  readonly shrinks: boolean
}

function walk({ first, seeds, until, nodes, stop, shrinks }: Walk) {
  const faults = new Tally()
  const reached = new Tally()
  const hash = createHash('sha256')
  let events = 0
  let violations = 0
  let walked = 0
  for (let seed = first; walked < seeds && (until === null || Date.now() < until); seed++) {
    walked++
    const outcome = simulate(seed, nodes)
    events += outcome.events
    hash.update(outcome.hash)
    faults.merge(outcome.faults)
    reached.merge(outcome.reached)
    if (outcome.violation === null) continue
    violations++
    say(`seed ${seed}: ${outcome.violation}`)
    say(
      `  repeat: npm run simulate -- --seeds 1 --seed ${seed}${nodes === null ? '' : ` --nodes ${nodes}`}`,
    )
    for (const line of outcome.nodes) say(`  ${line}`)
    if (shrinks) reduce(seed, nodes)
    if (stop) break
  }
  const missed = STATES.filter(state => reached.get(state) === 0)
  return {
    seeds: walked,
    events,
    violations,
    hash: hash.digest('hex').slice(0, 16),
    faults,
    reached,
    missed,
  }
}

/** Prints the reduced scenario, as it can be stored in scenarios/, and its last events. */
function reduce(seed: number, nodes: number | null): void {
  const { scenario, outcome, runs } = shrink({ seed, mix: drawFaultMix(seed, nodes) })
  say(`  reduced in ${runs} runs: ${outcome.violation}`)
  say(`  ${JSON.stringify(scenario)}`)
  for (const line of tableOf(scenario, ROWS)) say(line)
}

function say(line: string): void {
  process.stdout.write(`${line}\n`)
}

process.exitCode = await runProgram('simulate', main)
