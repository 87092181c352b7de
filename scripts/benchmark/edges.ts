/** Measures a tree of edges: see `USAGE`, and edges/fleet.ts. */

import { agentPid } from '../lib/agent-server.ts'
import { UsageError } from '../lib/command-line.ts'
import { timeOf } from './client.ts'
import { command, Fleet, HOSTS_MAX } from './edges/fleet.ts'
import { type Cost, measureSpread, type Spread } from './edges/spread.ts'
import { visit } from './edges/visitors.ts'
import { figure, lineBreaks, table, thousands } from './figures.ts'
import { describeSetup, memoryOf, setupText } from './host.ts'
import {
  COMMON_HELP,
  commonOptions,
  listOf,
  oneOf,
  option,
  readOptions,
  type Values,
  whole,
} from './options.ts'
import { inSession, requireNginx, type Session } from './session.ts'

export const USAGE = `Grows a fleet of edges, and measures what they cost the core and how soon they have a write.
Takes about 15 minutes and 6 GB of memory.
The exit status is 1 if a figure is not as it must be, although the host had CPU time to spare.

usage: scripts/bench edges [options]

  --sizes LIST          numbers of edges, rising (default 10,100,300,1000)
  --hosts N             how many of them are whole hosts with nginx (default 10); the others have their state in memory
  --sites N             sites of the cluster (default 100)
  --round-trip-ms N     of every link (default 100)
  --seconds N           time of writing 10 keys a second; 350 a second take a sixth of it (default 60)
  --fast-up-to N        the most edges that get 350 writes a second (default 100)
  --only LIST           writes, the only part
  --base-port N         first of 2,800 loopback ports (default 24000)
${COMMON_HELP}
`

const OPTIONS = {
  ...commonOptions(24_000),
  sizes: option(listOf(whole(1, 1_000)), [10, 100, 300, 1_000]),
  hosts: option(whole(1, HOSTS_MAX), 10),
  sites: option(whole(1, 500), 100),
  roundTripMs: option(whole(0, 1_000), 100),
  seconds: option(whole(1, 3_600), 60),
  fastUpTo: option(whole(0, 1_000), 100),
  only: option(listOf(oneOf(['writes'], { faults: 'scripts/test --only server/edges' })), []),
}
type Options = Values<typeof OPTIONS>

const MUST = { leaderRatio: 1.05, p99Ms: 1_000, memoryMb: 100 }
/** If the cores are busier than this, a missed p99 is blamed on this host and not on the tree. */
const BUSY_SHARE_MAX = 0.9

interface Sized {
  readonly size: number
  readonly tiers: number
  readonly slow: Spread
  readonly fast: Spread | null
  /** resident, of the largest agent of a whole host */
  readonly memoryMb: number
  readonly statusMs: number
  /** until it is active on all */
  readonly banMs: number
}

interface Part {
  readonly text: string
  readonly holds: boolean
}

export async function main(args: readonly string[]): Promise<number> {
  const options = readOptions(OPTIONS, args)
  if (options.sizes.some((size, at) => size < (options.sizes[at - 1] ?? options.hosts)))
    throw new UsageError('--sizes must rise, and begin with --hosts or more')
  return inSession(options, measure)
}

async function measure(session: Session, options: Options): Promise<number> {
  const setup = setupText(describeSetup(session, requireNginx({ withMemory: true })))
  const fleet = await Fleet.start(session, options)
  const { hosts, sites, roundTripMs } = options
  const method = lineBreaks(
    `${setup}\n${hosts} of the edges are whole hosts; ${sites} sites; round trips of ${roundTripMs} ms`,
  )
  const { text, holds } = await measureSizes(fleet, options)
  console.log(`${text}\n\n${method}\n`)
  return holds ? 0 : 1
}

async function measureSizes(fleet: Fleet, options: Options): Promise<Part> {
  const columns: Sized[] = []
  for (const size of options.sizes) {
    await fleet.growTo(size)
    columns.push(await measureSize(fleet, options))
    if (columns.length < options.sizes.length) console.error(`${sizesPart(columns).text}\n`)
  }
  return sizesPart(columns)
}

async function measureSize(fleet: Fleet, { seconds, fastUpTo, sizes }: Options): Promise<Sized> {
  const endVisits = visit(fleet)
  // The tree settles, and both leaders get to run optimised code.
  const load = { rate: 10, seconds, withTwin: true }
  await measureSpread(fleet, { ...load, seconds: seconds / 6 }).finally(endVisits)
  const slow = await measureSpread(fleet, load)
  const residentMib = fleet.place.edges.map(host => memoryOf(agentPid(host) ?? 0).rss)
  const tiers = Math.max(...(await fleet.states()).map(({ depth }) => depth))
  const fastLoad = { rate: 350, seconds: seconds / 6, withTwin: false }
  const fast = fleet.size <= fastUpTo ? await measureSpread(fleet, fastLoad) : null
  await fleet.current()
  const [voter = null] = fleet.place.nodes
  const timed = (line: string) => timeOf(async () => voter && command(voter, line.split(' ')))
  return {
    statusMs: await timed('status'),
    // Only at the last size: about a minute after a ban every nginx reloads, which would disturb the next measurement.
    banMs: fleet.size === sizes.at(-1) ? await timed('deny add 2001:db8::1') : Number.NaN,
    size: fleet.size,
    tiers,
    slow,
    fast,
    memoryMb: (Math.max(...residentMib) * 2 ** 20) / 1e6,
  }
}

function verdict(holds: boolean): string {
  return holds ? 'holds' : '**missed**'
}

function sizesPart(columns: readonly Sized[]): Part {
  const ratio = (own: Cost, twin: Cost, of: keyof Cost): number => own[of] / twin[of]
  const leader =
    (of: keyof Cost) =>
    ({ slow }: Sized) =>
      ratio(slow.leader, slow.twinLeader, of)
  const follower =
    (of: keyof Cost) =>
    ({ slow }: Sized) =>
      ratio(slow.follower, slow.twinFollower, of)
  const twoDigits = (value: number): string => value.toFixed(2)
  type Row = [
    label: string,
    of: (sized: Sized) => number,
    text: (value: number) => string,
    most?: number,
  ]
  const delay: Row = ['p99, ms', ({ slow }) => slow.p99Ms, thousands, MUST.p99Ms]
  const rows: Row[] = [
    ['tiers of edges', ({ tiers }) => tiers, String],
    ['10 writes/s: the cores are busy, %', ({ slow }) => slow.busyShare * 100, thousands],
    ['on all edges, p50, ms', ({ slow }) => slow.p50Ms, thousands],
    delay,
    ["the leader's bytes, against no edges", leader('bytes'), twoDigits, MUST.leaderRatio],
    ["the leader's CPU time", leader('cpuMs'), twoDigits, MUST.leaderRatio],
    ["a follower's bytes", follower('bytes'), twoDigits],
    ["a follower's CPU time", follower('cpuMs'), twoDigits],
    ["CPU of a whole host's agent, ms/s", ({ slow }) => slow.hostCpuMs, figure],
    ['CPU of a light edge, ms/s', ({ slow }) => slow.lightCpuMs, figure],
    ["memory of a whole host's agent, MB", ({ memoryMb }) => memoryMb, thousands, MUST.memoryMb],
    ['`raft-nginx status`, ms', ({ statusMs }) => statusMs, thousands],
    ['`raft-nginx deny add`, ms', ({ banMs }) => banMs, thousands],
    [
      '350 writes/s: the cores are busy, %',
      ({ fast }) => (fast?.busyShare ?? Number.NaN) * 100,
      thousands,
    ],
    ['on all edges, p50, ms', ({ fast }) => fast?.p50Ms ?? Number.NaN, thousands],
    ['p99, ms', ({ fast }) => fast?.p99Ms ?? Number.NaN, thousands],
    ['CPU of a light edge, ms/s', ({ fast }) => fast?.lightCpuMs ?? Number.NaN, figure],
    [
      'loads during which a leader changed',
      ({ slow, fast }) => [slow, fast].filter(each => each?.hasNewLeader).length,
      String,
    ],
  ]
  const meets = ([, of, , most]: Row, sized: Sized): boolean =>
    most === undefined || of(sized) <= most
  const isCarried = (sized: Sized): boolean =>
    sized.slow.busyShare <= BUSY_SHARE_MAX || meets(delay, sized)
  const judged = (row: Row): Sized | undefined =>
    row === delay ? columns.findLast(isCarried) : columns.at(-1)
  const holds = (row: Row): boolean => {
    const sized = judged(row)
    return sized !== undefined && meets(row, sized)
  }
  const lines = rows.map(row => {
    const [label, of, text, most] = row
    const cells = columns.map(of).map(value => (Number.isNaN(value) ? '' : text(value)))
    const result = `${verdict(holds(row))} with ${thousands((judged(row) ?? columns[0])?.size ?? 0)}`
    return [label, ...cells, ...(most ? [`≤ ${text(most)}`, result] : ['', ''])]
  })
  const head = ['edges', ...columns.map(({ size }) => thousands(size)), 'must', '']
  return { text: table([head, ...lines]), holds: rows.every(holds) }
}
