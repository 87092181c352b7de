/** Measures what clients notice of restarts: see `USAGE`, and rolling/fleet.ts. */

import { whyNoBuild } from '../lib/builds.ts'
import { UsageError } from '../lib/command-line.ts'
import { ROOT } from '../lib/layout.ts'
import { lineBreaks, table, thousands, writeFigures } from './figures.ts'
import { describeSetup, setupText } from './host.ts'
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
import { findEtcd } from './servers/etcd.ts'
import { inSession, requireNginx, type Session, within } from './session.ts'

export const USAGE = `Restarts, reloads and kills the parts of three gateways under a steady load, and reports the errors and waits
of the clients. Then does the same with three members of etcd behind nginx. Takes about 4 minutes.
Exit status: 0 no request to raft-nginx failed, except writes of unknown outcome in a crash; 1 otherwise; 2 wrong usage.

usage: scripts/bench rolling [options]

  --only LIST           some of: quiet, agents, nginx, hosts, reload, usr2, kill-follower, kill-leader, lost-host
  --repeat N            how often each event happens (default 1)
  --rate N              reads and writes per second, a quarter of them writes (default 200)
  --no-etcd             measure only raft-nginx
  --etcd PROGRAM        etcd to use (default: the latest release, built with Go; without Go, Debian's)
  --write-docs          write the table into agent/docs/reference/benchmarks.md; not for a part of it
  --base-port N         first of 300 loopback ports (default 19700)
${COMMON_HELP}
`

const EVENT_NAMES = Object.keys(EVENTS) as EventName[]
const REMOVED_PARTS = { upgrade: 'agents', start: 'scripts/bench scale' }

const OPTIONS = {
  ...commonOptions(19_700),
  only: option(listOf(oneOf(EVENT_NAMES, REMOVED_PARTS)), EVENT_NAMES),
  repeat: option(whole(1, 1_000), 1),
  rate: option(whole(10, 5_000), 200),
  noEtcd: FLAG,
  etcd: optional(String),
  writeDocs: FLAG,
}
type Options = Values<typeof OPTIONS>

export function main(args: readonly string[]): Promise<number> {
  const options = readOptions(OPTIONS, args)
  if (options.writeDocs && (options.only !== EVENT_NAMES || options.noEtcd))
    throw new UsageError('--write-docs needs a whole table: leave out --only and --no-etcd')
  return inSession(options, measure)
}

async function measure(session: Session, options: Options): Promise<number> {
  const nginx = requireNginx()
  const unbuilt = whyNoBuild(ROOT)
  if (unbuilt !== null) throw new Error(unbuilt)
  const etcd = options.noEtcd ? null : findEtcd(options.etcd)
  if (etcd !== null && 'missing' in etcd)
    throw new Error(`${etcd.missing}; use --etcd PROGRAM or --no-etcd`)
  const setup = setupText(describeSetup(session, nginx, etcd?.version))
  const rows: Row[] = []
  await within(session, 'agents', async part => {
    const agents = await startAgents({ ...part, nginx }, session.peers)
    rows.push(...(await measureEvents(agents, options)))
  })
  if (etcd !== null)
    rows.push(...(await measureEvents(await startEtcdFleet(session, etcd.program), options)))
  const report = `${reportText(rows)}\n\n${lineBreaks(`${setup}\n${options.rate} requests a second`)}`
  console.log(report)
  if (options.writeDocs) writeFigures('scripts/bench rolling', report)
  return rows.some(missesAim) ? 1 : 0
}

async function measureEvents(fleet: Fleet, { only, rate, repeat }: Options): Promise<Row[]> {
  const rows: Row[] = []
  for (const event of EVENT_NAMES.filter(name => only.includes(name))) {
    for (let left = repeat; left > 0; left--) {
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

/** Whether raft-nginx has failed a request that it should have served. */
function missesAim({ store, event, errors }: Row): boolean {
  const isExcused = (error: string) => 'isCrash' in EVENTS[event] && error === UNKNOWN_OUTCOME
  return store === 'raft-nginx' && !Object.keys(errors).every(isExcused)
}

function errorsText({ store, event, errors }: Row): string {
  const counted = Object.entries(errors).map(([error, times]) => `${times} × ${error}`)
  return `${store}, ${EVENTS[event].title}: ${counted.join('; ') || 'no errors'}`
}

const HEAD = [
  'what happens',
  'store',
  'requests',
  'errors',
  'longest wait, ms',
  'p99, ms',
  'no writes for, ms',
]

/** Markdown: the two stores side by side, and every error. */
function reportText(rows: readonly Row[]): string {
  const placeOf = ({ event }: Row): number => EVENT_NAMES.indexOf(event)
  const sorted = [...rows].sort((one, other) => placeOf(one) - placeOf(other))
  const events = sorted.map((row, at) => [
    sorted[at - 1]?.event === row.event ? '' : EVENTS[row.event].title,
    row.store,
    ...[row.requests, errorCount(row), row.longestMs, row.p99Ms, row.writeGapMs].map(thousands),
  ])
  const failed = sorted.filter(row => errorCount(row) > 0)
  const errors = failed.map(row => `- ${errorsText(row)}`)
  return `${table([HEAD, ...events])}\n\n${errors.join('\n')}`.trimEnd()
}

function errorCount({ errors }: Row): number {
  return Object.values(errors).reduce((sum, times) => sum + times, 0)
}
