/**
 * A counter on real processes while agents are killed: each acknowledged increment must count
 * exactly once.
 */

import { fileURLToPath } from 'node:url'
import { Prng } from '../../agent/src/lib/pure/prng.ts'
import type { FAULT_POINTS } from '../../agent/src/store/node/fault-points.ts'
import { startCluster, type TestCluster } from '../../agent/test/whole-cluster/harness.ts'
import { agentStatus } from '../lib/agent-server.ts'
import { DEFAULT_SHAPE, type NodePlace, nodePlace } from '../lib/layout.ts'
import { until } from '../lib/until.ts'
import { Clients } from './clients.ts'
import { CrashRounds, type RoundKind, weightsOf } from './crash-rounds.ts'
import { Disks } from './disks.ts'
import { Fleet } from './fleet.ts'
import { type RunResources, runInDirectory } from './run-in-directory.ts'
import { SUBJECTS, type Subject } from './subjects.ts'
import { Tally } from './tally.ts'

/**
 * Frequent snapshots and short logs, so that a node needs a snapshot even after a short absence.
 */
const SETTINGS = {
  election_timeout_ms: 500,
  heartbeat_interval_ms: 50,
  commit_timeout_ms: 3_000,
  snapshot: { snapshot_interval_sec: 1, snapshot_threshold: 8, retain_snapshots: 1 },
  log: { trailing_logs: 4 },
}

const FORGETFUL = fileURLToPath(new URL('forgetful.cjs', import.meta.url))
const PROGRESS_MS = 10_000
/**
 * Time limit for all nodes to apply the same entries after the last kill. One of them may need a
 * snapshot.
 */
const SETTLED_MS = 60_000
/** How often nodes are asked again that answered as of different entries. */
const ASK_AGAIN_MAX = 5
/** Limit of rounds, per kill and per fault point that must be reached. */
const ROUNDS_PER_KILL_MAX = 4
/** After the last round, so that even a short run on a slow host has counted something. */
const LAST_INCREMENTS = 50

export interface CounterOptions {
  /** number of kills, or of power cuts if `power` is set */
  readonly kills: number
  /** the disk of each killed agent loses everything that was not fsynced */
  readonly power: boolean
  /** adds a bug that the checks must find: agents do not wait for their disks */
  readonly planted: boolean
  readonly seed: number
  readonly nodes: number
  /** a key of `SUBJECTS` */
  readonly machine: string
  /** continue until agents have crashed at each of these fault points */
  readonly points: readonly (typeof FAULT_POINTS)[number][]
  /** prints progress */
  readonly say: (line: string) => void
  readonly signal: AbortSignal | null
}

export interface CounterReport {
  readonly acknowledged: number
  readonly unknown: number
  /** the final count of every node; null if nodes differ or do not answer */
  readonly count: number | null
  readonly kills: number
  readonly cuts: number
  readonly violations: number
  readonly seed: number
  readonly faultPoints: Readonly<Record<string, number>>
  readonly rounds: Readonly<Record<string, number>>
  readonly refused: number
  readonly statuses: Readonly<Record<string, number>>
  readonly seconds: number
  /** descriptions of the failed checks */
  readonly why: readonly string[]
  /** data and logs, kept if a check failed */
  readonly directory: string | null
}

/**
 * Failures are part of the report.
 * @throws Error if the run was interrupted
 */
export async function runCounter(options: CounterOptions): Promise<CounterReport> {
  let seen: Seen = { count: null, fleet: null, crashes: null }
  const { signal } = options
  const open = () => new Tally()
  const ended = await runInDirectory({ signal, keep: false }, open, async (resources, tally) => {
    seen = await run(options, { ...resources, tally }, now => {
      seen = now
    })
  })
  const { log: tally, seconds, directory } = ended
  return {
    acknowledged: tally.acknowledged,
    unknown: tally.unknown,
    count: seen.count,
    kills: seen.fleet?.kills ?? 0,
    cuts: seen.fleet?.cuts ?? 0,
    violations: tally.violationCount,
    seed: options.seed,
    faultPoints: Object.fromEntries(seen.fleet?.reached ?? []),
    rounds: Object.fromEntries(seen.crashes?.rounds ?? []),
    refused: tally.refused,
    statuses: Object.fromEntries(tally.statuses),
    seconds,
    why: tally.violations,
    directory,
  }
}

interface Seen {
  readonly count: number | null
  readonly fleet: Fleet | null
  readonly crashes: CrashRounds | null
}

interface Counted extends RunResources {
  readonly tally: Tally
}

async function run(
  options: CounterOptions,
  { tally, directory, lifetime }: Counted,
  onBegun: (seen: Seen) => void,
): Promise<Seen> {
  const subject = subjectOf(options.machine)
  const { nodes, power } = options
  const shape = { nodes, machine: subject.machine() }
  const disks = power ? await makeDisks(directory, nodes) : null
  lifetime.teardown(() => disks?.close())
  const cluster = await startCluster(lifetime, { ...shape, relay: true }, SETTINGS, directory)
  await prepare(cluster, subject)
  const env: Record<string, string> = options.planted
    ? { NODE_OPTIONS: `--require=${FORGETFUL}` }
    : {}
  const fleet = new Fleet({ cluster, disks, env, onViolation: text => tally.violation(text) })
  const prng = new Prng(options.seed)
  const crashes = new CrashRounds({
    fleet,
    subject,
    tally,
    prng,
    settings: SETTINGS,
    weights: weightsOf(options),
    planted: options.planted,
  })
  onBegun({ count: null, fleet, crashes })
  const clients = new Clients({
    subject,
    tally,
    seed: options.seed,
    disksFail: power,
    gateways: () => cluster.gateways,
  })
  lifetime.teardown(() => clients.abandon())
  clients.start()
  await crashes.awaitIncrements(20)
  await playRounds(crashes, fleet, options)
  await crashes.cancelPlannedCrashes()
  await clients.stop()
  await settled(cluster)
  await clients.repeat(prng)
  await settled(cluster)
  const count = await compare(cluster, subject, tally)
  if (count !== null) tally.settle(count)
  return { count, fleet, crashes }
}

/**
 * Plays rounds until there were enough kills, all requested fault points were reached, and a node
 * was wiped and added again.
 */
async function playRounds(
  crashes: CrashRounds,
  fleet: Fleet,
  options: CounterOptions,
): Promise<void> {
  const { kills, power, points, say, signal } = options
  const done = () => (power ? fleet.cuts : fleet.kills)
  const roundsMax = (kills + points.length) * ROUNDS_PER_KILL_MAX
  let said = performance.now()
  for (let round = 0; ; round++) {
    signal?.throwIfAborted()
    const missing = points.filter(point => !fleet.reached.has(point))
    const [next] = missing
    const replaced = isReplaced(crashes, options)
    if (done() >= kills && next === undefined && replaced)
      return crashes.awaitIncrements(LAST_INCREMENTS)
    if (round >= roundsMax)
      throw new Error(
        `these were not reached in time: ${missing.join(', ') || 'the requested kills'}`,
      )
    if (next !== undefined) await crashes.reachFaultPoint(next)
    else await crashes.playRound(drawn(crashes, !replaced && done() * 2 >= kills))
    if (performance.now() - said < PROGRESS_MS) continue
    said = performance.now()
    const left = missing.length === 0 ? '' : `; not yet reached: ${missing.join(', ')}`
    say(`${done()} of ${kills} ${power ? 'power cuts' : 'kills'}${left}`)
  }
}

function drawn(crashes: CrashRounds, mustReplace: boolean): RoundKind {
  return mustReplace ? 'replace' : crashes.draw()
}

/** Whether a node was wiped, removed and added again, or this configuration does not support it. */
function isReplaced(crashes: CrashRounds, options: CounterOptions): boolean {
  return crashes.rounds.has('replace') || weightsOf(options).replace === 0
}

/** Creates a disk for each agent's data directory. */
function makeDisks(directory: string, nodes: number): Promise<Disks> {
  const places = Array.from({ length: nodes }, (_, at) => nodePlace(directory, DEFAULT_SHAPE, at))
  return Disks.make(places.map(({ dataDirectory }) => dataDirectory))
}

async function prepare(cluster: TestCluster, { prepare: ask }: Subject): Promise<void> {
  const [node] = cluster.nodes
  if (ask === null || node === undefined) return
  const client = cluster.gateway(node)
  await until('the table is made', async () => (await client.ask(ask)).status === 200)
}

function settled(cluster: TestCluster): Promise<void> {
  return until(
    'all nodes have applied the same',
    async () => {
      const all = await Promise.all(cluster.nodes.map(agentStatus))
      const commit = Math.max(...all.map(status => status?.commitIndex ?? -1))
      return all.every(status => status?.ready === true && status.appliedIndex === commit)
    },
    SETTLED_MS,
  )
}

/** @returns the count if all nodes agree, else null */
async function compare(
  cluster: TestCluster,
  subject: Subject,
  tally: Tally,
): Promise<number | null> {
  const ask = () => Promise.all(cluster.nodes.map(node => stateOf(cluster, node, subject)))
  let shown = await ask()
  // The leader may append an entry of its own, such as a check, while the nodes are asked. On a busy host, a read may time out.
  for (let left = ASK_AGAIN_MAX; left > 0 && !areComparable(shown); left--) {
    await settled(cluster)
    shown = await ask()
  }
  const told = shown.map(node => JSON.stringify(node)).join(' ')
  const different = (of: (each: (typeof shown)[number]) => unknown) =>
    new Set(shown.map(of)).size > 1 || shown.some(each => of(each) === null)
  if (different(({ index, hash }) => `${index} ${hash}`))
    tally.violation(`state hashes differ: ${told}`)
  if (!different(({ count }) => count)) return shown[0]?.count ?? null
  tally.violation(`counts differ: ${told}`)
  return null
}

interface ShownState {
  readonly id: string
  readonly count: number | null
  /** log index of the state hash */
  readonly index: number | null
  readonly hash: string | null
}

async function stateOf(
  cluster: TestCluster,
  node: NodePlace,
  subject: Subject,
): Promise<ShownState> {
  const answer = await cluster.agent(node).ask(subject.count())
  const status = await agentStatus(node)
  const { index = null, hash = null } = status?.chain ?? {}
  return { id: node.id, count: subject.number(answer), index, hash }
}

function areComparable(shown: readonly ShownState[]): boolean {
  const haveSameIndex = new Set(shown.map(({ index }) => index)).size === 1
  return haveSameIndex && shown.every(({ count }) => count !== null)
}

function subjectOf(name: string): Subject {
  const subject = Object.hasOwn(SUBJECTS, name) ? SUBJECTS[name] : undefined
  if (subject === undefined) throw new Error(`unknown state machine ${name}`)
  return subject
}
