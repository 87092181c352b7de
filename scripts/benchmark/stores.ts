/** Compares raft-nginx with etcd: loads on targets (stores/plan.ts), then scenarios (stores/scenarios.ts). */

import { writeFileSync } from 'node:fs'
import { lineBreaks, withoutColumns, writeFigures } from './figures.ts'
import { COMMON_HELP } from './options.ts'
import { TARGET_SPECS, TARGETS } from './servers/cluster.ts'
import { inSession, type Session, within } from './session.ts'
import { headlineText } from './stores/headline.ts'
import { LOAD_NAMES, LOAD_SPECS } from './stores/loads.ts'
import { type Options, parseOptions, SCENARIO_NAMES } from './stores/options.ts'
import { reportOf } from './stores/ratios.ts'
import { measureLoads } from './stores/run.ts'
import { measureScenarios, SCENARIOS } from './stores/scenarios.ts'
import { startServers } from './stores/servers.ts'
import { OURS, type Run, summarize, summarizeScenarios } from './stores/summary.ts'
import {
  comparisonText,
  goalsText,
  headText,
  othersText,
  scenariosText,
  tablesText,
} from './stores/tables.ts'

const listed = <Name extends string>(
  names: readonly Name[],
  table: Record<Name, { readonly text: string }>,
): string => names.map(name => `  ${name.padEnd(22)}${table[name].text}`).join('\n')

export const USAGE = `Compares raft-nginx with etcd on this host. Only compare figures of the same run: the host's speed varies between runs.

usage: scripts/bench [options]
       scripts/bench edge|edges|footprint|handshakes|limits|machines|snapshots|overload|rolling|rules|sites|steady|scale [options]   other benchmarks, each with its own --help
       scripts/bench compare BASE HEAD [options]                compare two commits or checkouts of this repository

  --headline            measure the table of the manual: a million stored keys, 10 or 35 s for each load of writes; about 25 minutes
  --bursts              measure its table of a small, idle store that gets loads of 2 s without a warm-up, and the scenario "distant"; about 7 minutes
  --nginx               the former name of --bursts
  --quick               measure only writes, reads and failover against etcd, in less than 5 minutes
  --wrk                 send HTTP loads with wrk (apt install wrk); its latencies include opening the connections
  --json                print the results as one JSON object on the last line
  --output FILE         also write every single measurement to FILE as JSON
  --write-docs          write the table of --bursts or --headline into agent/docs/reference/benchmarks.md
  --targets LIST        targets to measure, separated by commas: see below
                        (default: all; the output names those that are not available, and why)
  --loads LIST          loads to measure, "" for none: see below (default: all but commands)
  --scenarios LIST      scenarios to measure, "" for none: see below (default: all)
  --concurrency LIST    requests in flight (default 1,16,64,256)
  --seconds N           measured time per load, target and concurrency (default 2, --quick 1.25, --headline 10);
                        a warm-up of a quarter of it comes first; --headline warms only reads and the single client up
  --repetitions N       how often each combination is measured; the order changes (default 3); 5 with --bursts
  --failovers N         how often the leader is killed (default 10, with --quick 5)
  --million N           number of keys in the scenario "million" (default 1000000)
  --idle SECONDS        wait before the second memory measurement of "million" (default 60),
                        and before each load of --bursts (default 2)
  --rate N              send N requests per second, whether or not earlier ones are answered
                        (default: each client sends its next request after the last response)
  --nodes N             voters of raft-nginx and etcd (default 3)
  --learners N          additional replicas of raft-nginx (default 0)
  --value-bytes N       size of the values (default 100)
  --keys N              number of different keys that a load uses (default 10000)
  --stored N            write this many keys first; those of a load lie evenly among them (default 0, --headline 1000000)
  --etcd PROGRAM        etcd to use (default: the latest release, built with Go; without Go, Debian's)
  --agent DIR           use the agents of another built checkout
  --compare DIR         add another built checkout: beside "agent" as target "compared", beside "gateway" as "compared-gateway"
  --control             with --compare: add that checkout once more, as "control" and "control-gateway", to show the error
  --node-args ARGS      options for node that runs the agents, as in --node-args="--cpu-prof"; implies --keep
  --base-port N         first of 600 loopback ports (default 19000)
${COMMON_HELP}

Targets:
${listed(TARGETS, TARGET_SPECS)}

Loads:
${listed(LOAD_NAMES, LOAD_SPECS)}

Scenarios:
${listed(SCENARIO_NAMES, SCENARIOS)}
`

export function main(args: readonly string[]): Promise<number> {
  return inSession(parseOptions(args), async (session, options) => {
    const run = await measure(session, options)
    show(run)
    return run.failed.length === 0 ? 0 : 1
  })
}

async function measure(whole: Session, options: Options): Promise<Run> {
  const startedAt = new Date().toISOString()
  const command = ['scripts/bench', ...process.argv.slice(2)].map(word => word || '""').join(' ')
  const { bench, head, measurements, first } = await within(whole, 'loads', async session => {
    const servers = await startServers(session, options)
    const head = { startedAt, command, ...servers.setup, options, skipped: servers.skipped }
    console.log(`${headText(head)}\n`)
    for (const { what, reason } of head.skipped) console.log(`skipped: ${what}: ${reason}`)
    const measurements = await measureLoads({ session, options, servers })
    const bench = { session, options, servers }
    return { bench, head, measurements, first: await measureScenarios(bench, { shaped: false }) }
  })
  const second = await measureScenarios({ ...bench, session: whole }, { shaped: true })
  return {
    ...head,
    measurements,
    samples: [...first.samples, ...second.samples],
    failed: [...first.failed, ...second.failed],
  }
}

function show(run: Run): void {
  const { options, measurements, samples } = run
  const report = reportOf(run)
  const summaries = summarize(measurements)
  const parts = [
    othersText(measurements),
    tablesText(summaries, run),
    scenariosText(summarizeScenarios(samples)),
    options.selection === 'bursts' ? headlineText(run, 'bursts') : goalsText(report.goals),
    comparisonText(summaries, report.ratios),
  ]
  console.log(`\n${parts.filter(Boolean).join('\n\n')}`)
  if (options.output !== null) {
    writeFileSync(options.output, `${JSON.stringify({ ...report, ...run }, null, 2)}\n`)
  }
  if (options.writeDocs) writeDocs(run)
  if (options.json) console.log(JSON.stringify(report))
}

function writeDocs(run: Run): void {
  const { options, measurements } = run
  const setup = lineBreaks(`${headText(run)}\n${othersText(measurements)}`)
  const isBursts = options.selection === 'bursts'
  const all = headlineText(run, options.selection)
  // The manual has each rate once, in the headline.
  const shown = isBursts ? withoutColumns(all, ([head]) => head === OURS || head === 'etcd') : all
  writeFigures(isBursts ? 'scripts/bench --bursts' : 'scripts/bench', `${shown}\n\n${setup}`)
}
