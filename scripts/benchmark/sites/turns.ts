/**
 * Compares the CPU time of two servers on a host whose speed changes from second to second. The result is the product of two
 * ratios, and each of them is taken within the same seconds: that of the two servers' workers, which take short turns on
 * one core; and that of all processes of the measured server to its workers, under full load. ../reports.md gives the reasons.
 */

import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { childrenOf } from '../../lib/processes.ts'
import { familyUs, ownUs } from '../host.ts'

/** Sends load to one server. */
export interface Visitor {
  /** Works for a few milliseconds. @returns the requests, handshakes or gigabytes @throws Error after a wrong response */
  step(): Promise<number>
  close(): void
}

export interface Side {
  /** nginx's master, or the only process of another proxy */
  readonly pid: number
  readonly hasWorkers: boolean
  /** agent, relay and compiler, by name; each counts with its descendants */
  readonly helpers?: Readonly<Record<string, number>>
  visitor(): Visitor
  /**
   * For the full load, if `visitor` leaves the workers idle most of the time. What they do for the agent meanwhile then
   * counts as the helpers' work does.
   */
  readonly flood?: () => Visitor
}

/** CPU time of one unit of work, microseconds. */
export interface Comparison {
  readonly plainUs: number
  readonly workersUs: number
  /** master and helpers, by name */
  readonly othersUs: Readonly<Record<string, number>>
  /** of all processes to plain nginx */
  readonly ratio: number
  /** how much of a core the workers used under full load, 0 to 1. The less, the more the others weigh */
  readonly busy: number
  /** the units of work that the measured side has done, with the warm-up */
  readonly units: number
}

export interface Turns {
  readonly measured: Side
  readonly plain: Side
  /** the nginx behind both */
  readonly origin: number
  /** of each of the two parts */
  readonly seconds: number
}

/** A gateway needs about a second of load until it stops counting each hit. */
const WARM_UP_SECONDS = { gateway: 2, other: 0.3 }
/** Under full load, so that the worker has work while the client reads. */
const VISITORS = 3

const IDLE_MS = 2_000

const STATUS = readFileSync('/proc/self/status', 'utf8')
const CORES = /^Cpus_allowed_list:\s*(\S+)$/m.exec(STATUS)?.[1] ?? '0'
const LAST_CORE = /\d+$/.exec(CORES)?.[0] ?? '0'

export async function compare(turns: Turns): Promise<Comparison> {
  const { measured } = turns
  const { plainUs, units, ...inTurn } = await inTurns(turns)
  const full = measured.helpers ? await underFullLoad(turns) : { shares: [], units: 0, busy: 0 }
  const idle = measured.flood ? await idleShareOf(measured) : 0
  const workersUs = inTurn.workersUs * (1 - idle / inTurn.busy)
  const shares =
    idle === 0 ? full.shares : [...full.shares, ['idle workers', idle / full.busy] as const]
  const others = shares.map(([name, share]) => [name, share * workersUs] as const)
  const ratio = others.reduce((sum, [, us]) => sum + us, workersUs) / plainUs
  const othersUs = Object.fromEntries(others)
  return { plainUs, workersUs, othersUs, ratio, busy: full.busy, units: units + full.units }
}

/** How much of a core the workers use without load, 0 to 1. */
async function idleShareOf(side: Side): Promise<number> {
  // The last connections of the load are still being closed.
  await sleep(IDLE_MS / 4)
  const usedUs = workersMeter(side)
  const beganMs = performance.now()
  await sleep(IDLE_MS)
  return shareSince(beganMs, usedUs())
}

function shareSince(beganMs: number, usedUs: number): number {
  return usedUs / 1000 / (performance.now() - beganMs)
}

async function inTurns({
  measured,
  plain,
  origin,
  seconds,
}: Turns): Promise<Pick<Comparison, 'plainUs' | 'workersUs' | 'units' | 'busy'>> {
  const one = measured.visitor()
  const other = plain.visitor()
  const alternate = async (duration: number): Promise<readonly [number, number]> => {
    let ofOne = 0
    let ofOther = 0
    await repeat(duration, async () => {
      ofOne += await one.step()
      ofOther += await other.step()
    })
    return [ofOne, ofOther]
  }
  const servers = [measured.pid, plain.pid, origin]
  schedule(servers, 'in turn')
  try {
    const [warm] = await alternate(WARM_UP_SECONDS[measured.helpers ? 'gateway' : 'other'])
    const ofMeasured = workersMeter(measured)
    const ofPlain = workersMeter(plain)
    const beganMs = performance.now()
    const [units, plainUnits] = await alternate(seconds)
    const usedUs = ofMeasured()
    const plainUs = ofPlain() / plainUnits
    const busy = shareSince(beganMs, usedUs)
    return { workersUs: usedUs / units, plainUs, busy, units: warm + units }
  } finally {
    schedule(servers, 'freely')
    one.close()
    other.close()
  }
}

/** @returns the CPU time of the master and of each helper, as a share of that of the workers */
async function underFullLoad({ measured, seconds }: Turns): Promise<{
  readonly shares: readonly (readonly [string, number])[]
  readonly units: number
  readonly busy: number
}> {
  const visitors = Array.from({ length: VISITORS }, () => (measured.flood ?? measured.visitor)())
  const ofWorkers = workersMeter(measured)
  const meters = [
    ['master', meter(measured.pid, ownUs)] as const,
    ...Object.entries(measured.helpers ?? {}).map(
      ([name, pid]) => [name, meter(pid, familyUs)] as const,
    ),
  ]
  const beganMs = performance.now()
  let units = 0
  const count = (done: number): void => {
    units += done
  }
  try {
    await Promise.all(visitors.map(each => repeat(seconds, () => each.step().then(count))))
    const workersUs = ofWorkers()
    const busy = shareSince(beganMs, workersUs)
    return { shares: meters.map(([name, usedUs]) => [name, usedUs() / workersUs]), units, busy }
  } finally {
    for (const visitor of visitors) visitor.close()
  }
}

async function repeat(seconds: number, work: () => Promise<void>): Promise<void> {
  for (const endMs = performance.now() + seconds * 1000; performance.now() < endMs; ) await work()
}

/** With old workers, and those that exit meanwhile. */
function workersMeter({ pid, hasWorkers }: Side): () => number {
  return meter(pid, hasWorkers ? () => familyUs(pid) - ownUs(pid) : familyUs)
}

/** @returns a function that gives the CPU time since this call */
function meter(pid: number, usOf: (pid: number) => number): () => number {
  const beforeUs = usOf(pid)
  return () => {
    if (ownUs(pid) === 0) throw new Error(`process ${pid} has ended during the measurement`)
    return usOf(pid) - beforeUs
  }
}

/**
 * In turn: the servers and this thread share one core, and none interrupts another when it wakes up (SCHED_BATCH). So each
 * finds a whole burst of requests waiting, whether it is fast or slow. New workers inherit this from their master.
 */
function schedule(servers: readonly number[], how: 'in turn' | 'freely'): void {
  const [cores, policy] = how === 'in turn' ? [LAST_CORE, '--batch'] : [CORES, '--other']
  const script = `cores=$1 policy=$2 self=$3; shift 3
    for pid; do taskset -a -cp "$cores" "$pid"; chrt -a "$policy" -p 0 "$pid"; done
    taskset -cp "$cores" "$self" && chrt "$policy" -p 0 "$self"`
  const pids = [process.pid, ...servers.flatMap(pid => [pid, ...childrenOf(pid)])].map(String)
  const ran = spawnSync('sh', ['-c', script, 'sh', cores, policy, ...pids], { encoding: 'utf8' })
  if (ran.status !== 0) throw new Error(`taskset and chrt of util-linux are needed: ${ran.stderr}`)
}
