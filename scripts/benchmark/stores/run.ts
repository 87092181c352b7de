/** Runs the measurements of the plan, and prepares the data that they need. */

import { spawnSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { processesUs, readCpu } from '../host.ts'
import type { Extent, JobResult } from '../load/job.ts'
import { runWrk } from '../load/wrk.ts'
import { DEPOSIT, deployAccounts } from '../machines/database/accounts.ts'
import { AgentCluster } from '../servers/agents.ts'
import { TARGET_SPECS, type Target } from '../servers/cluster.ts'
import type { Session } from '../session.ts'
import { LOAD_SPECS, type LoadName, USUAL_CONCURRENCY } from './loads.ts'
import type { Options } from './options.ts'
import type { Point } from './plan.ts'
import { type Group, groupsOf, pointsOf } from './plan.ts'
import type { Servers } from './servers.ts'
import type { Measurement } from './summary.ts'
import { progressText } from './tables.ts'

const PREPARE_MS = 1_000
const WARM_UP_SHARE = 0.25
export const FILLING_CLIENTS = 256
/** Loads that leave the stores little to commit need no more time. */
const SHORT_SECONDS = 5
/** Multiplies `--seconds` for the headline's small writes of 64 clients, so that they include a COMMIT of SQLite, which may wait for 30 s. */
const LONG_FACTOR = 3.5
/** Warm-up of the headline. V8 needs thousands of batches before it optimises the code that handles a batch. */
const HEADLINE_PREPARE_MS = 5_000
const SETTLE_MS = 1_200
const SETTLE_ROUNDS_MAX = 30
/** Share of a core below which the servers of a store count as idle. */
const IDLE_SHARE = 0.3

export interface Bench {
  readonly session: Session
  readonly options: Options
  readonly servers: Servers
}

/**
 * Measures reads first, because a checkpoint may follow writes minutes later and distort a short measurement. Writes follow by
 * increasing value size, because large values enlarge the table. A state machine comes last, so that its processes do not run beside other loads.
 */
export async function measureLoads(bench: Bench): Promise<Measurement[]> {
  const all = groupsOf(bench.options, bench.servers.targets)
  const measurements: Measurement[] = []
  await fillStores(bench)
  for (const phase of [...new Set(all.map(phaseOf))].sort((a, b) => a - b)) {
    const groups = all.filter(group => phaseOf(group) === phase)
    if (groups[0]?.[0]?.load === 'commands') await deployMachines(bench)
    measurements.push(...(await measureGroups(bench, groups)))
  }
  return measurements
}

function phaseOf([first]: Group): number {
  if (first?.load === 'commands') return Number.MAX_SAFE_INTEGER
  const spec = first && LOAD_SPECS[first.load]
  return spec?.load === 'reads' ? -1 : (spec?.valueBytes ?? 0)
}

async function deployMachines({ session, servers }: Bench): Promise<void> {
  for (const cluster of servers.aimers.values())
    if (cluster instanceof AgentCluster) await deployAccounts(session, await cluster.leaderNode())
}

async function fillStores(bench: Bench): Promise<void> {
  const { stored, compare } = bench.options
  if (stored === 0) return
  const filling = { ...bench, options: { ...bench.options, keys: stored, wrk: false } }
  // Compared clusters are filled in the same way, so that V8 optimises the same code in them.
  const ours = compare === null ? 'agent-pipelined' : 'agent'
  for (const target of [ours, 'compared', 'control', 'etcd'] as const) {
    if (bench.servers.aimers.has(TARGET_SPECS[target].peer))
      await writeEachKey(filling, target, FILLING_CLIENTS)
  }
}

async function measureGroups(bench: Bench, groups: readonly Group[]): Promise<Measurement[]> {
  const { options, servers } = bench
  for (const target of servers.targets) await prepare(bench, target, groups)
  const measurements: Measurement[] = []
  for (let repetition = 0; repetition < options.repetitions; repetition += 1) {
    for (const point of pointsOf(groups, repetition)) {
      if (options.selection === 'bursts') await sleep(options.idle * 1000)
      const result = await measurePoint(bench, point)
      const measurement = { ...point, repetition, result }
      measurements.push(measurement)
      console.log(progressText(measurement))
      if (options.stored > 0 && isHeavy(point)) await settle(bench, point.target)
    }
  }
  return measurements
}

/** Both stores commit after a load has ended. That must not happen in the time of the next one. */
async function settle({ servers }: Bench, target: Target): Promise<void> {
  const aim = await servers.aimers.get(TARGET_SPECS[target].peer)?.aimAt(target)
  const pids = aim?.serverPids ?? []
  await sleep(SETTLE_MS)
  for (let round = 0; round < SETTLE_ROUNDS_MAX; round++) {
    const before = readCpu(pids)
    await sleep(SETTLE_MS)
    if (processesUs(before, readCpu(pids)) < IDLE_SHARE * SETTLE_MS * 1000) return
  }
}

function isHeavy({ load, concurrency }: Point): boolean {
  return LOAD_SPECS[load].load !== 'reads' && concurrency > 1
}

function headlineSeconds(seconds: number, point: Point): number {
  if (!isHeavy(point)) return Math.min(seconds, SHORT_SECONDS)
  const isUsual = point.load === 'writes' && point.concurrency === USUAL_CONCURRENCY
  return isUsual ? seconds * LONG_FACTOR : seconds
}

/** Measures for `--seconds`, after a warm-up. A burst has none. */
function timed({ seconds, selection }: Options, point: Point): Extent {
  if (selection === 'bursts') return { kind: 'timed', warmUpMs: 0, measureMs: seconds * 1000 }
  if (selection !== 'headline')
    return { kind: 'timed', warmUpMs: seconds * 1000 * WARM_UP_SHARE, measureMs: seconds * 1000 }
  const measureMs = headlineSeconds(seconds, point) * 1000
  // Heavy writes before the measurement would be committed during it.
  return { kind: 'timed', warmUpMs: isHeavy(point) ? 0 : measureMs, measureMs }
}

/**
 * Writes every key. Except before bursts, it then runs each load briefly, so that V8 has compiled the hot code of the servers.
 */
async function prepare(bench: Bench, target: Target, groups: readonly Group[]): Promise<void> {
  const loads = new Set(groups.flat().flatMap(one => (one.target === target ? one.load : [])))
  if (loads.size === 0) return
  const concurrency = USUAL_CONCURRENCY
  if (target !== 'nginx-file') await writeEachKey(bench, target, concurrency)
  if (bench.options.selection === 'bursts') return
  const measureMs = bench.options.selection === 'headline' ? HEADLINE_PREPARE_MS : PREPARE_MS
  for (const load of loads) {
    const extent = { kind: 'timed', warmUpMs: 0, measureMs } as const
    await measurePoint(bench, { load, concurrency, target }, extent)
  }
}

/** @throws Error if a key could not be written */
export async function writeEachKey(
  bench: Bench,
  target: Target,
  concurrency: number,
): Promise<void> {
  const point = { load: 'writes', concurrency, target } as const
  const { errors, firstError, operations } = await measurePoint(bench, point, {
    kind: 'each-key-once',
  })
  if (errors > 0 || operations < bench.options.keys) {
    const counted = `${operations} of ${bench.options.keys}`
    const found = `${counted}, ${errors} errors: ${firstError}`
    throw new Error(`${point.target}: could not write every key: ${found}`)
  }
}

export async function measurePoint(
  { session, servers, options }: Bench,
  point: Point,
  extent: Extent = timed(options, point),
): Promise<JobResult> {
  const aim = await servers.aimers.get(TARGET_SPECS[point.target].peer)?.aimAt(point.target)
  if (aim === undefined) throw new RangeError(`the servers of target ${point.target} do not run`)
  // Flush dirty pages, so that this measurement does not pay for the writes of the one before.
  spawnSync('sync')
  const { concurrency } = point
  const { connectionEach = false, pipelined = false } = TARGET_SPECS[point.target]
  const job = {
    ...aim,
    ...jobOf(options, point.load),
    concurrency,
    connectionEach,
    pipelined,
    extent,
  }
  return (options.wrk ? runWrk(job) : null) ?? session.load.run(job)
}

function jobOf({ keys, stored, valueBytes, rate }: Options, name: LoadName) {
  const spec = LOAD_SPECS[name]
  return {
    load: spec.load,
    freshness: spec.freshness,
    keys: spec.keys ?? keys,
    keyStep: Math.max(1, Math.floor(stored / (spec.keys ?? keys))),
    valueBytes: spec.valueBytes ?? valueBytes,
    ...(name === 'commands' && { post: DEPOSIT }),
    ...(rate === null ? {} : { ratePerSecond: rate }),
  }
}
