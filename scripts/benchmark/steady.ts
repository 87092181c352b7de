/** Full load for a long time: throughput, pauses, memory, and elections that no fault explains. */

import { setTimeout as sleep } from 'node:timers/promises'
import { withDescendants } from '../lib/processes.ts'
import { besideClients, fill, jsonAt } from './client.ts'
import { figure, median, rounded, table, thousands } from './figures.ts'
import { describeSetup, familyPssOf, setupText, totalPssOf } from './host.ts'
import type { JobResult } from './load/job.ts'
import { rateOf, serverCpuOf } from './load/job.ts'
import { keyAt, valueFor } from './load/requests.ts'
import {
  COMMON_HELP,
  commonOptions,
  FLAG,
  option,
  positive,
  readOptions,
  type Values,
  whole,
} from './options.ts'
import { AgentCluster } from './servers/agents.ts'
import type { Cluster, Target } from './servers/cluster.ts'
import { isThroughNginx } from './servers/cluster.ts'
import { inSession, requireNginx, type Session } from './session.ts'

export const USAGE = `Runs a long write load against three agents on this host and reports throughput, the longest time without a response,
memory, and elections. Without faults, there should be none. Exit status: 0 no election and no error; 1 otherwise.

usage: scripts/bench steady [options]

  --minutes N           duration (default 60); Ctrl-C ends the run early with a report, a second Ctrl-C without one
  --nginx               give each agent its nginx, and write through that of a follower (default: to the leader's agent)
  --json                print the results as one JSON object on the last line
  --concurrency N       requests in flight (default 64)
  --value-bytes N       size of the values (default 100)
  --keys N              number of different keys (default 10000)
  --stored N            write this many keys first; those of the load lie evenly among them (default 0)
  --base-port N         first of 200 loopback ports (default 19700)
${COMMON_HELP}
`

const OPTIONS = {
  ...commonOptions(19_700),
  minutes: option(positive, 60),
  nginx: FLAG,
  json: FLAG,
  concurrency: option(whole(), 64),
  valueBytes: option(whole(), 100),
  keys: option(whole(), 10_000),
  stored: option(whole(0, 9_000_000), 0),
}

/** Length of one measurement, ms. Each is reported when it ends. */
const SLICE_MS = 10_000
/** Interval at which the term of every node is read, ms. */
const ASK_EVERY_MS = 250
/** The report divides the run into this many periods, which show whether memory grows. */
const PERIODS = 6

/** An increase of the highest term of all nodes: a node has started an election. */
export interface TermChange {
  readonly afterMs: number
  readonly from: number
  readonly to: number
}

/** One measurement, with the PSS of each agent and of all nginx processes after it, MiB. */
export interface Slice extends JobResult {
  readonly agentsMiB: readonly number[]
  readonly nginxMiB: number
}

/** Consecutive measurements. Memory is their median. */
export type Period = ReturnType<typeof inAll> & Pick<Slice, 'agentsMiB' | 'nginxMiB'>

export function main(args: readonly string[]): Promise<number> {
  const stop = new AbortController()
  return inSession(
    readOptions(OPTIONS, args),
    async (session, { minutes, nginx, json, concurrency, valueBytes, keys, stored }) => {
      const options = {
        target: nginx ? 'gateway-follower' : 'agent',
        minutes,
        concurrency,
        valueBytes,
        keys,
        stored,
      } as const
      const setup = describeSetup(session, nginx ? requireNginx() : null)
      console.log(json ? JSON.stringify({ ...setup, options }) : setupText(setup))
      const found = await measure(session, options, stop.signal)
      const elections = found.termChanges.length
      console.log(periodsText(found.periods))
      console.log(
        `${found.writes} writes in ${found.minutes} min, ${found.errors} errors, ${elections} elections, longest gap ${found.longestGapMs} ms`,
      )
      if (json) console.log(JSON.stringify({ ...setup, options, ...found }))
      return elections === 0 && found.errors === 0 ? 0 : 1
    },
    () => stop.abort(),
  )
}

type Size = Pick<
  Values<typeof OPTIONS>,
  'minutes' | 'concurrency' | 'valueBytes' | 'keys' | 'stored'
>

/** @param stop when aborted, the current measurement is the last one */
async function measure(
  session: Session,
  { target, minutes, stored, ...size }: Size & { readonly target: Target },
  stop: AbortSignal,
) {
  const cluster = await AgentCluster.start(session, { nginx: isThroughNginx(target) })
  await fill((await cluster.leader()).port, stored, keyAt, valueFor(0, size.valueBytes))
  const keyStep = Math.max(1, Math.floor(stored / size.keys))
  const agents = cluster.members().map(({ pid }) => pid)
  const memory = () => agents.map(pid => rounded(familyPssOf(pid), 0))
  const before = memory()
  const beganMs = performance.now()
  const termChanges: TermChange[] = []
  const slices: Slice[] = []
  const write = async (): Promise<void> => {
    while (!stop.aborted && performance.now() - beganMs < minutes * 60_000) {
      const aim = await cluster.aimAt(target)
      const extent = { kind: 'timed', warmUpMs: 0, measureMs: SLICE_MS } as const
      const result = await session.load.run({ ...aim, ...size, keyStep, load: 'writes', extent })
      const ofAgents = agents.flatMap(withDescendants)
      const nginxMiB = totalPssOf(aim.serverPids.filter(pid => !ofAgents.includes(pid)))
      slices.push({ ...result, agentsMiB: memory(), nginxMiB })
      const rate = `${rateOf(result).toFixed(0)}/s, p99 ${result.p99Ms.toFixed(0)} ms`
      const gap = `no response for ${result.gapMs.toFixed(0)} ms, ${termChanges.length} elections`
      console.log(`${minutesSince(beganMs)} min: ${rate}, ${gap}, agents ${memory().join(' ')} MiB`)
    }
  }
  let from = await highestTerm(cluster)
  const watchTerm = async (): Promise<void> => {
    const to = await highestTerm(cluster)
    if (from > 0 && to > from)
      termChanges.push({ afterMs: Math.round(performance.now() - beganMs), from, to })
    from = Math.max(from, to)
    await sleep(ASK_EVERY_MS)
  }
  await besideClients(write, [watchTerm])
  const memoryMiB = { before, after: memory() }
  return {
    minutes: minutesSince(beganMs),
    ...inAll(slices),
    termChanges,
    memoryMiB,
    periods: periodsOf(slices),
  }
}

async function highestTerm(cluster: Cluster): Promise<number> {
  const asked = cluster
    .members()
    .map(({ port }) => jsonAt<{ term: number }>(port, '/status?brief=1'))
  return Math.max(...(await Promise.all(asked)).map(status => status?.term ?? 0))
}

/** Divides the measurements into periods of about equal length. */
export function periodsOf(slices: readonly Slice[]): Period[] {
  const count = Math.min(PERIODS, slices.length)
  const startOf = (period: number) => Math.round((period * slices.length) / count)
  return Array.from({ length: count }, (_, period) => {
    const own = slices.slice(startOf(period), startOf(period + 1))
    const middle = (of: (slice: Slice) => number) => rounded(median(own.map(of)), 0)
    const agentsMiB = (own[0]?.agentsMiB ?? []).map((_, at) =>
      middle(slice => slice.agentsMiB[at] ?? 0),
    )
    return { ...inAll(own), agentsMiB, nginxMiB: middle(slice => slice.nginxMiB) }
  })
}

/** Combines the results of all measurements. */
export function inAll(slices: readonly JobResult[]) {
  const sum = (of: (slice: JobResult) => number) =>
    slices.reduce((whole, slice) => whole + of(slice), 0)
  const middle = (of: (slice: JobResult) => number) => rounded(median(slices.map(of)), 2)
  const rates = slices.map(slice => Math.round(rateOf(slice)))
  const perSecondRange: readonly [number, number] = [Math.min(...rates), Math.max(...rates)]
  return {
    writes: sum(({ operations }) => operations),
    errors: sum(({ errors }) => errors),
    firstError: slices.find(({ firstError }) => firstError !== null)?.firstError ?? null,
    perSecond: middle(rateOf),
    perSecondRange,
    p99Ms: middle(({ p99Ms }) => p99Ms),
    cpuUs: middle(serverCpuOf),
    longestGapMs: rounded(Math.max(...slices.map(({ gapMs }) => gapMs)), 1),
    othersShare: middle(({ othersShare }) => othersShare),
  }
}

function periodsText(periods: readonly Period[]): string {
  const head = ['period', 'writes/s', 'p99 ms', 'longest gap ms', 'agents MiB', 'all nginx MiB']
  const rows = periods.map(({ perSecond, p99Ms, longestGapMs, agentsMiB, nginxMiB }, at) => [
    `${at + 1} of ${periods.length}`,
    ...[thousands(perSecond), figure(p99Ms), figure(longestGapMs)],
    ...[agentsMiB.join(', '), String(nginxMiB)],
  ])
  return table([head, ...rows])
}

function minutesSince(beganMs: number): number {
  return rounded((performance.now() - beganMs) / 60_000, 1)
}
