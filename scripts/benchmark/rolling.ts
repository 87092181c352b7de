/** Measures what clients notice of restarts: see `USAGE`, and rolling/fleet.ts. */

import { agentStatus, newestLeader, startAgent } from '../lib/agent-server.ts'
import { whyNoBuild } from '../lib/builds.ts'
import { agentUrl, type NodePlace, type Place, ROOT } from '../lib/layout.ts'
import { stop } from '../lib/operations.ts'
import { buildOfCommit, RELEASED } from '../lib/other-builds.ts'
import { probe } from '../lib/probe.ts'
import { poll } from '../lib/until.ts'
import { fill } from './client.ts'
import { lineBreaks, median, table, thousands, writeFigures } from './figures.ts'
import { describeSetup, familyUs, setupText } from './host.ts'
import {
  COMMON_HELP,
  commonOptions,
  FLAG,
  listOf,
  oneOf,
  option,
  optional,
  readOptions,
  type Values,
  whole,
} from './options.ts'
import { startEtcdFleet } from './rolling/etcd.ts'
import { EVENTS, type EventName, runEvent } from './rolling/events.ts'
import type { Fleet } from './rolling/fleet.ts'
import { startAgents } from './rolling/raft-nginx.ts'
import type { Noticed } from './rolling/traffic.ts'
import { underLoad } from './rolling/traffic.ts'
import { VALUE } from './servers/cluster.ts'
import { findEtcd } from './servers/etcd.ts'
import { inSession, requireNginx, type Session, within } from './session.ts'

export const USAGE = `Restarts, upgrades, reloads and kills the parts of three gateways under a steady load, and reports the errors and waits
of the clients. Then does the same with three members of etcd behind nginx. Takes about 5 minutes.
Exit status: 0 no request to raft-nginx failed, except writes of unknown outcome in a crash and the 503 and 504 of
stopping agents of 1.0.0; 1 otherwise; 2 wrong usage.

usage: scripts/bench rolling [options]

  --only LIST           some of: upgrade, quiet, agents, nginx, hosts, reload, usr2, kill-follower, kill-leader, lost-host, start
  --repeat N            how often each event happens, except the upgrade (default 1)
  --rate N              reads and writes per second, a quarter of them writes (default 200)
  --keys N              size of the large database whose start is timed (default 1000000)
  --no-etcd             measure only raft-nginx
  --etcd PROGRAM        etcd to use (default: the latest release, built with Go; without Go, Debian's)
  --write-docs          write the tables into scripts/benchmark/reports.md and the manual
  --base-port N         first of 300 loopback ports (default 19700)
${COMMON_HELP}
`

const EVENT_NAMES = Object.keys(EVENTS) as EventName[]
const PARTS = [...EVENT_NAMES, 'start'] as const
/** Size of the small database whose start is timed. */
const FEW_KEYS = 1_000

const OPTIONS = {
  ...commonOptions(19_700),
  only: option(listOf(oneOf(PARTS)), PARTS),
  repeat: option(whole(1, 1_000), 1),
  rate: option(whole(10, 5_000), 200),
  keys: option(whole(FEW_KEYS, 100_000_000), 1_000_000),
  noEtcd: FLAG,
  etcd: optional(String),
  writeDocs: FLAG,
}
type Options = Values<typeof OPTIONS>

export function main(args: readonly string[]): Promise<number> {
  return inSession(readOptions(OPTIONS, args), measure)
}

async function measure(session: Session, options: Options): Promise<number> {
  const { only } = options
  const nginx = requireNginx()
  const unbuilt = whyNoBuild(ROOT)
  if (unbuilt !== null) throw new Error(unbuilt)
  const etcd =
    options.noEtcd || only.every(part => part === 'start') ? null : findEtcd(options.etcd)
  if (etcd !== null && 'missing' in etcd)
    throw new Error(`${etcd.missing}; use --etcd PROGRAM or --no-etcd`)
  const setup = setupText(describeSetup(session, nginx, etcd?.version))
  const build = only.includes('upgrade') ? buildOfCommit(RELEASED) : ROOT
  const rows: Row[] = []
  const starts: StartTime[] = []
  await within(session, 'agents', async part => {
    const agents = await startAgents({ ...part, nginx }, { build, peers: session.peers })
    rows.push(...(await measureEvents(agents, options)))
    for (const keys of new Set(only.includes('start') ? [FEW_KEYS, options.keys] : [])) {
      starts.push(await measureStart(agents.place, keys))
    }
  })
  if (etcd !== null)
    rows.push(...(await measureEvents(await startEtcdFleet(session, etcd.program), options)))
  const report = `${reportText(rows, starts)}\n\n${lineBreaks(`${setup}\n${options.rate} requests a second`)}`
  console.log(report)
  if (options.writeDocs) writeFigures('scripts/bench rolling', report)
  return rows.some(missesAim) ? 1 : 0
}

async function measureEvents(fleet: Fleet, { only, rate, repeat }: Options): Promise<Row[]> {
  const rows: Row[] = []
  const upgrades = fleet.upgrade === null ? 0 : 1
  for (const event of EVENT_NAMES.filter(name => only.includes(name))) {
    for (let left = event === 'upgrade' ? upgrades : repeat; left > 0; left--) {
      const noticed = await underLoad(fleet, rate, balancer => runEvent(event, fleet, balancer))
      const row = { ...noticed, store: fleet.name, event }
      console.error(`${errorsText(row)} (the load was up to ${Math.round(row.lateMs)} ms late)`)
      rows.push(row)
    }
  }
  return rows
}

interface Row extends Noticed {
  readonly store: Fleet['name']
  readonly event: EventName
}

/** The only error that a crash may cause: sending such a write again could apply it twice. */
const UNKNOWN_OUTCOME = 'write: 504 COMMIT_UNKNOWN'
/** Agents of 1.0.0 cause these when they stop. */
const FROM_OLD_AGENT = /: 50[34] /

/** Whether raft-nginx has failed a request that it should have served. */
function missesAim({ store, event, errors }: Row): boolean {
  const isExcused = (error: string) =>
    event === 'upgrade'
      ? FROM_OLD_AGENT.test(error)
      : 'isCrash' in EVENTS[event] && error === UNKNOWN_OUTCOME
  return store === 'raft-nginx' && !Object.keys(errors).every(isExcused)
}

function errorsText({ store, event, errors }: Row): string {
  const counted = Object.entries(errors).map(([error, times]) => `${times} × ${error}`)
  return `${store}, ${EVENTS[event].title}: ${counted.join('; ') || 'no errors'}`
}

/** Markdown: the two stores side by side, every error, and the start times. */
function reportText(rows: readonly Row[], starts: readonly StartTime[]): string {
  const order = ['quiet', ...Object.keys(EVENTS)]
  const sorted = [...rows].sort((a, b) => order.indexOf(a.event) - order.indexOf(b.event))
  const events = sorted.map((row, at) => [
    sorted[at - 1]?.event === row.event ? '' : EVENTS[row.event].title,
    row.store,
    ...[row.requests, errorCount(row), row.longestMs, row.p99Ms, row.writeGapMs].map(thousands),
  ])
  const failed = sorted.filter(row => errorCount(row) > 0)
  const times = starts.map(({ keys, answerMs, cpuMs, readyMs }) =>
    [keys, answerMs, cpuMs, readyMs].map(thousands),
  )
  return [
    tableIfAny(
      [
        'what happens',
        'store',
        'requests',
        'errors',
        'longest wait, ms',
        'p99, ms',
        'no writes for, ms',
      ],
      events,
    ),
    failed.map(row => `- ${errorsText(row)}`).join('\n'),
    tableIfAny(
      ['keys of a starting agent', 'first response, ms', 'CPU time until then, ms', 'ready, ms'],
      times,
    ),
  ]
    .filter(part => part !== '')
    .join('\n\n')
}

function tableIfAny(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return rows.length === 0 ? '' : table([head, ...rows]).trimEnd()
}

function errorCount({ errors }: Row): number {
  return Object.values(errors).reduce((sum, times) => sum + times, 0)
}

const STARTS = 5
const TIMEOUT_MS = 60_000

/** Medians in ms, from the start of the process. */
interface StartTime {
  readonly keys: number
  readonly answerMs: number
  /** CPU time of all threads until the first response */
  readonly cpuMs: number
  /** until it has caught up with the leader */
  readonly readyMs: number
}

/** Fills the cluster up to this many keys, and restarts a follower several times. */
async function measureStart({ nodes }: Place, keys: number): Promise<StartTime> {
  await fill((nodes[0] as NodePlace).gatewayPort, keys, at => `key-${at}`, VALUE)
  const leader = await newestLeader(nodes)
  const follower = nodes.find(node => node !== leader) as NodePlace
  const starts: Omit<StartTime, 'keys'>[] = []
  while (starts.length < STARTS) starts.push(await restart(follower))
  const middle = (name: Exclude<keyof StartTime, 'keys'>) =>
    median(starts.map(start => start[name]))
  return { keys, answerMs: middle('answerMs'), cpuMs: middle('cpuMs'), readyMs: middle('readyMs') }
}

async function restart(node: NodePlace): Promise<Omit<StartTime, 'keys'>> {
  await stop(node)
  const begin = performance.now()
  const { pid, ended } = await startAgent(node)
  const timeUntil = async (check: () => Promise<boolean | undefined>): Promise<number> => {
    await poll(async () => ended() ?? (await check()), TIMEOUT_MS)
    const why = ended() ?? (performance.now() - begin > TIMEOUT_MS ? 'timeout' : null)
    if (why !== null) throw new Error(`the agent of ${node.id} does not start: ${why}`)
    return performance.now() - begin
  }
  const answerMs = await timeUntil(async () =>
    (await probe(`${agentUrl(node)}/key/key-0`))?.body.includes(VALUE),
  )
  const cpuMs = familyUs(pid) / 1000
  return { answerMs, cpuMs, readyMs: await timeUntil(async () => (await agentStatus(node))?.ready) }
}
