import { createHash } from 'node:crypto'
import { parseLine, runProgram } from '../../../../scripts/lib/command-line.ts'
import { killMutants } from '../../raft/simulation/mutation.ts'
import { whole } from '../../raft/simulation/seeds.ts'
import { REQUESTS } from './mutants.ts'

const HELP = `Runs drawn routes of a state machine through the real code of agents and processes, on a model of the log,
the network and nginx, with random faults. Checks the five promises of a request. Each seed is one
run, which can be repeated exactly.

  --seeds N    number of seeds to run (default: 1000)
  --seed S     first seed (default: random, and printed)
  --story      print the scenario and the events of each seed
  --first      stop at the first violation
  --json       print the report as one line of JSON
  --mutants    test the simulation: change one line of the source at a time, and fail if no seed notices
  --only ID    run only this mutant, for example R14
  --help       print this text

Exit status: 0 if all promises held; 1 after a violation.`

interface Walk {
  readonly first: number
  readonly seeds: number
  readonly stops: boolean
  readonly tellsStory: boolean
}

async function main(): Promise<number> {
  const { values } = parseLine({
    options: {
      seeds: { type: 'string', default: '1000' },
      seed: { type: 'string', default: String(Date.now() % 1_000_000_000) },
      story: { type: 'boolean', default: false },
      first: { type: 'boolean', default: false },
      json: { type: 'boolean', default: false },
      mutants: { type: 'boolean', default: false },
      only: { type: 'string' },
      help: { type: 'boolean', short: 'h', default: false },
    },
  })
  if (values.help) {
    say(HELP)
    return 0
  }
  if (values.mutants) return (await killMutants(REQUESTS, values.only ?? null, say)) > 0 ? 1 : 0
  const first = whole('seed', values.seed, 0)
  const seeds = whole('seeds', values.seeds, 1)
  say(`seeds ${first} to ${first + seeds - 1}`)
  const report = await walk({ first, seeds, stops: values.first, tellsStory: values.story })
  say(JSON.stringify(report, null, values.json ? 0 : 2))
  return report.violations > 0 ? 1 : 0
}

async function walk({ first, seeds, stops, tellsStory }: Walk) {
  // The product's code must find the simulated timers when it loads.
  const { time } = await import('./time.ts')
  const { simulate } = await import('./simulate.ts')
  // Routes get many errors, and their stacks would take much of the time.
  if (!tellsStory) Error.stackTraceLimit = 0
  const hash = createHash('sha256')
  const counts = { seeds: 0, attempts: 0, runs: 0, faults: 0, events: 0, violations: 0 }
  for (let seed = first; counts.seeds < seeds && !(stops && counts.violations > 0); seed++) {
    const { violations, world } = await simulate(seed, tellsStory)
    const { attempts, runs, faults, story } = world.recorder
    if (story !== null) say([JSON.stringify(world.scenario), ...story].join('\n'))
    hash.update(`${time.events} ${time.now} ${attempts.map(each => each.response?.status)}\n`)
    counts.seeds++
    counts.attempts += attempts.length
    counts.runs += runs.length
    counts.faults += faults.length
    counts.events += time.events
    if (violations.length === 0) continue
    counts.violations++
    say(`seed ${seed}: ${violations[0]}`)
    say(`  repeat: npm run simulate-requests -- --seeds 1 --seed ${seed} --story`)
  }
  return { ...counts, hash: hash.digest('hex').slice(0, 16) }
}

function say(line: string): void {
  process.stdout.write(`${line}\n`)
}

process.exitCode = await runProgram('simulate-requests', main)
