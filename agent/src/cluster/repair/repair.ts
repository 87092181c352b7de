/**
 * Repairs a node whose own disk is damaged, by fetching the lost data from the other nodes. It runs only before a node
 * starts, and never deletes anything: damaged files are moved to `raft_dir/damaged/`.
 *
 *     main.ts ─► beforeStart       finish an interrupted repair; set aside an engine known to be wrong
 *             ─► start the node ── fails ─► afterFailedStart ─► try again
 *                                             │
 *                     engine damaged ─────────┴── log damaged
 *                     set its files aside;        ask the cluster to remove this node (leaveCluster),
 *                     log and vote are intact     then set everything aside and join as a new member
 *
 * A lost log must not simply be replaced by an empty one, because the node has promised the others to keep its entries
 * and its vote. Example with three nodes: node0 leads and has committed entry 5 together with node1; node2 lacks it.
 * node1 loses its log and starts with an empty one. If it still counted as the same voter, it could elect node2, and
 * entry 5 would be lost although the client was told that it is stored. Therefore a majority must first have removed the
 * old node1. Until then nothing on its disk is touched.
 */

import { basename, dirname, join, relative, sep } from 'node:path'
import type { Clock } from '../../lib/os/clock.ts'
import { heartbeatFilesPath } from '../../lib/os/sockets.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import { leaveCluster, type SendToAgent, sendToOperatorPort } from '../../platform/agent-client.ts'
import type { Config } from '../../platform/settings/config.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import { EMPTY_CONFIGURATION } from '../../raft/configuration.ts'
import { asNodeId, type Identity } from '../../raft/types.ts'
import { MachineDamaged, type StateMachine } from '../../sdk/engine/state-machine.ts'
import { dataFilePrefixIn } from '../../store/engines/registry.ts'
import { isDamageError } from '../../store/engines/sqlite/error-codes.ts'
import { type Disk, systemDisk } from '../../store/log/disk.ts'
import { UnusableData } from '../../store/log/log-store.ts'
import {
  type KnownCluster,
  OLD_COPY_FILE,
  OldCopyFile,
  planRejoin,
  QUARANTINE_FILE,
  REJOIN_FILE,
  type Rejoin,
  readQuarantine,
  WIPED_FILE,
} from './repair-files.ts'
import {
  DAMAGED_DIRECTORY,
  finishSetAside,
  type SetAsidePlan,
  setAside,
  setAsidePath,
} from './set-aside.ts'

/** After this many repairs the disk itself is suspect, and an operator has to look at it. */
const REPAIRS_MAX = 10
const TOO_MANY_REPAIRS = `Not repaired, since ${DAMAGED_DIRECTORY}/ already contains ${REPAIRS_MAX} repairs: check this disk, then delete what you no longer need from ${DAMAGED_DIRECTORY}/`
const SNAPSHOTS = 'snapshots'
const LOG = 'log'
/** Files that stay where they are when everything else is set aside: they contain nothing of the node's state. */
const STATELESS_FILES =
  /^(?:damaged|(?:repair|members)\.json(?:\.tmp)?|lost\+found|flight-.*|.*\.lock)$/

export interface RepairPaths {
  readonly dataDir: string
  readonly logDir: string
  /** how the names of the engine's files begin: see `dataFilePrefixIn` */
  readonly stateMachineFiles: () => Promise<string>
  /** names in the data directory that are not the node's data, such as its configuration file and sockets */
  readonly foreignFiles: readonly string[]
}

export interface RepairOptions {
  readonly paths: RepairPaths
  /** `never`: the node refuses to start with damaged files, and leaves them in place */
  readonly policy: 'auto' | 'never'
  readonly known: Omit<KnownCluster, 'configuration'>
  readonly clock: Clock
  readonly log: Logger
  /** How to reach other agents. Default: by their HTTP port for operators. */
  readonly ask?: SendToAgent
  readonly disk?: Disk
}

/** What a node that failed to start leaves for its repair. */
export interface FailedStart {
  readonly identity: Identity
  /** must be closed */
  readonly stateMachine: Pick<StateMachine<never, unknown>, 'open' | 'close'>
}

type DamagedPart = 'state machine' | 'log'

export class Repair {
  readonly #options: RepairOptions
  readonly #disk: Disk
  /** Each part is repaired once per process. Damage that returns at once is not a one-time disk error. */
  readonly #repaired = new Set<DamagedPart>()

  constructor(options: RepairOptions) {
    this.#options = options
    this.#disk = options.disk ?? systemDisk
  }

  /**
   * Must run before any file is opened. Finishes an interrupted repair, and sets the engine aside if it was found
   * damaged or quarantined before.
   * @throws UnusableData if the engine is damaged and must not be repaired
   */
  async beforeStart(): Promise<void> {
    const { policy, paths, log } = this.#options
    if (await finishSetAside(this.#disk, paths.dataDir))
      log.info({}, 'finished a repair that was interrupted')
    const record = await readQuarantine(this.#disk, paths.dataDir)
    if (record === null) return
    // The data of another history differ from the majority's, and may be the only copy of acknowledged writes.
    const excluded = await new OldCopyFile(paths.dataDir, this.#disk).read()
    if (record.kind === 'differs' && excluded !== 'unreadable' && excluded?.conflict) return
    const tooMany = await this.#hasTooManyRepairs()
    if (policy === 'auto' && !tooMany)
      await this.#setStateMachineAside(record.kind === 'differs' ? 'differs' : 'damaged')
    else if (record.kind === 'damaged') {
      const why = tooMany ? TOO_MANY_REPAIRS : 'Not repaired, since "repair" is set to "never"'
      const files = `${await paths.stateMachineFiles()}* and ${QUARANTINE_FILE}`
      const advice = `To repair it by hand, move ${files} out of ${paths.dataDir}: the node then fetches the data from the other nodes`
      throw new UnusableData('damage', `${record.problem}. ${why}. ${advice}`)
    }
  }

  /**
   * Repairs the damage that `error` reports; the node can then be started again. All files must be closed.
   * @throws `error` itself if it reports no damage or must not be repaired
   */
  async afterFailedStart(error: unknown, failedStart: FailedStart): Promise<void> {
    const part = damagedPart(error)
    if (part === null || this.#options.policy === 'never' || this.#repaired.has(part)) throw error
    this.#options.log.error({ err: error }, `the ${part} is damaged: ${String(error)}`)
    if (await this.#hasTooManyRepairs())
      throw new Error(`${String(error)}. ${TOO_MANY_REPAIRS}`, { cause: error })
    if (part === 'state machine') await this.#setStateMachineAside('damaged')
    else await this.#replaceMember(error, failedStart)
    this.#repaired.add(part)
  }

  async #setStateMachineAside(why: 'damaged' | 'differs'): Promise<void> {
    const { dataDir, stateMachineFiles } = this.#options.paths
    const to = setAsidePath(dataDir, this.#options.clock.wallMs(), `machine-${why}`)
    const prefix = await stateMachineFiles()
    const present = await this.#disk.list(dataDir)
    const names = present.filter(
      name => name === QUARANTINE_FILE || isStateMachineFile(name, prefix),
    )
    const moves = [{ from: dataDir, to, names }]
    // The node's own snapshots are copies of the wrong state, although their checksums are right.
    if (why === 'differs') moves.push(...(await this.#ownSnapshots(to)))
    await setAside(this.#disk, dataDir, { moves, note: null })
    const message = `the data of the state machine is fetched again, from this node's log or from the leader; the old files are in ${to}`
    this.#options.log.warn({ names }, message)
  }

  async #ownSnapshots(to: string): Promise<SetAsidePlan['moves']> {
    const from = join(this.#options.paths.dataDir, SNAPSHOTS)
    const present = await this.#disk.list(from).catch(() => [])
    // `staging` holds a snapshot that is being received from the leader.
    const names = present.filter(name => !name.startsWith('staging'))
    return names.length === 0 ? [] : [{ from, to: join(to, SNAPSHOTS), names }]
  }

  /** After the loss of the log: has the cluster remove this node, and prepares it to join as a new member. */
  async #replaceMember(error: unknown, { identity, stateMachine }: FailedStart): Promise<void> {
    const { known, clock, log, ask: send = sendToOperatorPort } = this.#options
    if ((await new OldCopyFile(this.#options.paths.dataDir, this.#disk).read()) !== null) {
      const why =
        'Not repaired, since this data directory is an old copy: a clone would have its original removed. If no other host runs as this node, replace it'
      throw new Error(`${String(error)}. ${why}`, { cause: error })
    }
    const configuration = await storedConfiguration(stateMachine, identity)
    const { via: agents, voter } = planRejoin({ ...known, configuration })
    if (agents.length === 0) {
      const message =
        'the log cannot be repaired: this node knows no other member from which it could fetch the data. Restore a backup'
      log.error({}, message)
      throw error
    }
    const message =
      'this node has lost its log, so it cannot remain the same member: it asks the cluster to remove it, and then joins ' +
      'again as a new member. Its files stay in place until a majority has agreed'
    log.warn({ via: agents, incarnation: identity.incarnation }, message)
    const { nodeId, incarnation } = identity
    await leaveCluster({ id: asNodeId(nodeId), incarnation, agents, clock, log, send })
    const since = new Date(clock.wallMs()).toISOString()
    const rejoin = { via: [...agents], voter, former: incarnation, since }
    const label = { why: 'log-damaged', wallMs: clock.wallMs() }
    const { to, names } = await setEverythingAside(this.#options.paths, rejoin, label, this.#disk)
    const done = `the cluster has removed this node, which now joins again as a new member; its old files are in ${to}`
    log.warn({ names }, done)
  }

  async #hasTooManyRepairs(): Promise<boolean> {
    const directory = join(this.#options.paths.dataDir, DAMAGED_DIRECTORY)
    return (await this.#disk.list(directory).catch(() => [])).length >= REPAIRS_MAX
  }
}

/** Empties the data directory of a node that is no member any more, and notes how it joins again. */
export async function setEverythingAside(
  { dataDir, logDir, foreignFiles }: RepairPaths,
  rejoin: Rejoin,
  { why, wallMs }: { readonly why: string; readonly wallMs: number },
  disk: Disk = systemDisk,
): Promise<{ readonly to: string; readonly names: readonly string[] }> {
  const stateFilesIn = async (directory: string) =>
    (await disk.list(directory)).filter(name => !STATELESS_FILES.test(name))
  const to = setAsidePath(dataDir, wallMs, why)
  const [top = ''] = relative(dataDir, logDir).split(sep)
  const moves: SetAsidePlan['moves'] = []
  if (logDir !== dataDir) {
    // A log outside the data directory may be on another disk, to which files cannot be renamed.
    const logTo = top === '..' ? setAsidePath(logDir, wallMs, why) : join(to, LOG)
    moves.push({ from: logDir, to: logTo, names: await stateFilesIn(logDir) })
  }
  const kept = new Set([top, ...foreignFiles])
  const names = (await stateFilesIn(dataDir)).filter(name => !kept.has(name))
  moves.push({ from: dataDir, to, names })
  const note = { name: REJOIN_FILE, text: JSON.stringify(rejoin) }
  await setAside(disk, dataDir, { moves, note })
  return { to, names }
}

/** Names that never belong to the engine, although a user-written one may have any name, even `log`. */
const RESERVED_NAMES = [
  'log',
  'snapshots',
  'machine',
  'damaged',
  'identity.json',
  'peers.json',
  OLD_COPY_FILE,
  REJOIN_FILE,
  WIPED_FILE,
]

/** For the prefix `kv.sqlite`: `kv.sqlite`, `kv.sqlite-wal` and `kv.sqlite.sums`, but not `kv.sqlite2`. */
function isStateMachineFile(name: string, prefix: string): boolean {
  if (!name.startsWith(prefix) || name.endsWith('.lock') || RESERVED_NAMES.includes(name)) {
    return false
  }
  return ['', '.', '-'].includes(name.slice(prefix.length, prefix.length + 1))
}

/** The part of the node's data that the error, or one of its causes, reports as damaged. Null if there is none. */
export function damagedPart(error: unknown): DamagedPart | null {
  if (error instanceof MachineDamaged) return 'state machine'
  if (error instanceof UnusableData) return error.reason === 'damage' ? 'log' : null
  return error instanceof Error && error.cause !== undefined ? damagedPart(error.cause) : null
}

/** The membership that the engine has stored; empty if it cannot be read either. */
async function storedConfiguration(stateMachine: FailedStart['stateMachine'], identity: Identity) {
  try {
    const { configuration } = await stateMachine.open(identity)
    return decodeConfiguration(configuration)
  } catch {
    return EMPTY_CONFIGURATION
  } finally {
    await stateMachine.close()
  }
}

export function repairPathsOf(config: Config): RepairPaths {
  return {
    dataDir: config.raftDir,
    logDir: config.log.dir,
    stateMachineFiles: () => dataFilePrefixIn(config.raftDir),
    foreignFiles: foreignFileNames(config),
  }
}

export function createRepair(
  config: Config,
  services: Pick<RepairOptions, 'clock' | 'log' | 'ask'>,
): Repair {
  const known = { id: config.nodeId, nodes: config.nodes, join: config.join }
  return new Repair({ ...services, paths: repairPathsOf(config), policy: config.repair, known })
}

/**
 * Names in the data directory that are not the node's data. They exist if `raft_dir` is the directory of the
 * configuration file, as in `"raft_dir": "./"`.
 */
export function foreignFileNames(config: Config): readonly string[] {
  const { file, raftDir, server, edge, peers, caKey = file } = config
  const heartbeats = server.socket && heartbeatFilesPath(server.socket)
  const sockets = [server.socket, heartbeats, edge.socket].filter(path => path !== null)
  const paths = [file, caKey, ...sockets, ...Object.values(peers ?? {})]
  return paths.filter(path => dirname(path) === raftDir).map(path => basename(path))
}

/** Whether an error that stopped the node means that the files of its engine are damaged. */
export function isStateMachineDamage(config: Config, error: unknown): boolean {
  if (config.inMemory || !(error instanceof Error)) return false
  // A damaged snapshot from the leader causes the same error, but its file is in another directory.
  if (error instanceof MachineDamaged) return dirname(error.file) === config.raftDir
  return isDamageError(error) || isStateMachineDamage(config, error.cause)
}
