import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { type FileLock, lockExclusively } from '../../../lib/os/file-lock.ts'
import { decodeOrNull } from '../../../lib/pure/bytes.ts'
import {
  type Identity,
  type LogIndex,
  type LogPosition,
  ZERO_POSITION,
} from '../../../raft/types.ts'
import { MemoryIdempotencyStore } from '../../../sdk/engine/idempotency.ts'
import {
  type Applied,
  type BackupInfo,
  type ClusterStart,
  type CommittedEntry,
  countApplied,
  MachineDamaged,
  noteFailedEntry,
  type Result,
  requireSameIdentity,
  type SnapshotView,
  type StateMachine,
} from '../../../sdk/engine/state-machine.ts'
import type { PlugInAnswer, PlugInPlace } from '../../../sdk/machine/contract/api.ts'
import { StateHash } from '../state-hash.ts'
import {
  decodeCommand,
  decodeQuery,
  encodeCommand,
  encodeKeys,
  encodeQuery,
  encodeRow,
  type LevelCommand,
  NO_PAIRS,
  type Progress,
  toApplied,
} from './codec.ts'
import { Generations } from './generations.ts'
import { levelRoutes } from './level-routes.ts'
import {
  type IdempotencyEntry,
  idempotencyEntryOf,
  LevelStore,
  openLevel,
  toDamageError,
  WriteBatch,
} from './level-store.ts'
import { readSnapshotFile, writeSnapshotFile } from './snapshot-file.ts'

const NAME = 'level-kv'
const DONE: Result = { kind: 'done', value: null }
const UNDECODABLE: Result = { kind: 'rejected', code: 'UNDECODABLE' }

/** One LevelDB and what is kept in memory of it. */
interface Database {
  readonly store: LevelStore
  /** as of the last batch, which queries see */
  progress: Progress
  readonly stateHash: StateHash
  readonly idempotency: MemoryIdempotencyStore
  /** changes of the batch that is being applied */
  changes: WriteBatch
}

interface OpenState {
  readonly identity: Identity
  /** null if the data is temporary */
  readonly lock: FileLock | null
  readonly directory: string
  readonly generations: Generations
  database: Database
}

/**
 * Keys and values in LevelDB, for more data and more writes than suit SQLite's B-tree.
 *
 *     PUT /keys/a ─> level-routes.ts ─> Raft log ─> apply ─> WriteBatch ─> LevelStore ─> LevelDB
 *     GET /keys/a ─> level-routes.ts ─> query ────────────────────────────────^
 *
 * `apply` turns a batch of log entries into one write batch, which includes the applied position,
 * and fsyncs it. Thus every applied entry is durable at once.
 *
 * What must never happen: a hole in the applied entries. After a crash LevelDB skips a damaged
 * record of its log and applies the ones behind it. Without the fsync, power loss on node1 could
 * damage the batch of entry 5 and keep that of entry 6, with the position 6. Node1 would then lack
 * entry 5 for ever, and node2 and node3 would have it.
 *
 * Damage is detected when the database is opened, by reading all of it: each key-value pair has a
 * checksum, and the progress has their total (codec.ts).
 */
export class LevelStateMachine implements StateMachine<Uint8Array, PlugInAnswer> {
  readonly name = NAME
  readonly routes = levelRoutes
  readonly storage: 'durable' | 'memory'
  readonly #place: PlugInPlace
  #open: OpenState | null = null
  /** The first error of a write. LevelDB refuses all further ones. */
  #failure: unknown = null
  #durable: LogPosition = ZERO_POSITION
  /** index of the log entry that is being applied */
  #index = 0
  /** Settled when the last batch, restore or close has ended. They run one after the other. */
  #previous: Promise<unknown> = Promise.resolve()

  constructor(place: PlugInPlace) {
    this.#place = place
    this.storage = place.directory === null ? 'memory' : 'durable'
  }

  async open(identity: Identity): Promise<Applied> {
    if (this.#open !== null) throw new Error('the state machine is already open')
    const parent = this.#place.directory
    const directory =
      parent === null ? await mkdtemp(join(tmpdir(), `${NAME}-`)) : join(parent, NAME)
    const lock = parent === null ? null : lockExclusively(directory)
    try {
      const generations = new Generations(directory)
      const current = await generations.current()
      const database = await (current === null
        ? this.#create(generations, identity)
        : this.#openDatabase(current, identity))
      this.#open = { identity, lock, directory, generations, database }
      if (parent !== null) this.#durable = database.progress.position
      return toApplied(database.progress)
    } catch (error) {
      lock?.release()
      throw error
    }
  }

  apply(
    entries: readonly CommittedEntry[],
    configuration: Uint8Array,
  ): Promise<readonly (Result | null)[]> {
    return this.#afterPrevious(() => this.#apply(entries, configuration))
  }

  async #apply(
    entries: readonly CommittedEntry[],
    configuration: Uint8Array,
  ): Promise<readonly (Result | null)[]> {
    const { database } = this.#opened()
    const { progress, store, stateHash } = database
    const skipped = countApplied(progress.position, entries)
    const last = entries.at(-1)
    if (last === undefined || skipped === entries.length) return entries.map(() => null)
    let applying: LogIndex | undefined
    try {
      database.changes = new WriteBatch(store, progress.checksumTotal)
      let { nowMs } = progress
      const results = entries.map((entry, at) => {
        if (at < skipped) return null
        applying = entry.position.index
        // The leaders' clocks may differ, but the log's time never falls.
        nowMs = Math.max(nowMs, entry.timeMs)
        return this.#applyEntry(database, entry, nowMs)
      })
      applying = undefined
      const next: Progress = {
        identity: progress.identity,
        position: last.position,
        configuration,
        chain: Uint8Array.from(stateHash.bytes()),
        nowMs,
        checksumTotal: database.changes.checksumTotal,
      }
      await store.write(database.changes.values, next)
      database.progress = next
      return results
    } catch (error) {
      this.#failure = toDamageError(store.directory, error)
      noteFailedEntry(this.#failure, applying)
      throw this.#failure
    }
  }

  async query(query: Uint8Array): Promise<PlugInAnswer> {
    const { store } = this.#opened().database
    const decoded = decodeQuery(query)
    const snapshot = store.snapshot()
    try {
      const applied = requireProgress(store.progress(snapshot), store).position
      if (decoded.kind === 'get') {
        return { applied, value: encodeRow(store.row(decoded.key, snapshot)) }
      }
      return { applied, value: encodeKeys(await store.list(decoded, snapshot)) }
    } finally {
      await snapshot.close()
    }
  }

  /** See `NodeOptions.machine`. */
  get storedTimeMs(): number {
    return this.#open?.database.progress.nowMs ?? 0
  }

  applied(): Applied {
    return toApplied(this.#opened().database.progress)
  }

  /** LevelDB's pairs have a common checksum, so this covers all data at once. */
  hashContent(): Uint8Array {
    const { pairs, sum } = this.#opened().database.progress.checksumTotal
    return Buffer.from(`${pairs} ${sum}`)
  }

  durablePosition(): LogPosition {
    return this.#durable
  }

  /** Nothing to do: every batch is durable once it is applied. */
  async checkpoint(): Promise<LogPosition> {
    const { position } = this.#opened().database.progress
    if (this.storage === 'durable') this.#durable = position
    return this.#durable
  }

  snapshot(): SnapshotView {
    const { store, progress } = this.#opened().database
    const snapshot = store.snapshot()
    return {
      applied: toApplied(progress),
      writeTo: file => writeSnapshotFile(file, store.pairs(progress, snapshot), progress),
      release: () => void snapshot.close().catch(() => undefined),
    }
  }

  async inspect(file: string): Promise<Applied> {
    const { identity } = this.#opened()
    const progress = await readSnapshotFile(file, ignorePairs, found => {
      const { clusterId } = found.identity
      if (clusterId === identity.clusterId) return { ...found, identity }
      throw new Error(`${file}: belongs to clusterId ${clusterId}, not ${identity.clusterId}`)
    })
    return toApplied(progress)
  }

  async adopt(file: string, chooseStart: (backup: BackupInfo) => ClusterStart): Promise<Applied> {
    const { identity } = this.#opened()
    const progress = await readSnapshotFile(file, ignorePairs, found => {
      const { clusterId } = found.identity
      const { position: applied, configuration } = found
      return { ...found, identity, ...chooseStart({ clusterId, applied, configuration }) }
    })
    return toApplied(progress)
  }

  /**
   * Builds a new LevelDB beside the present one, which answers queries until the new one is
   * complete.
   */
  restore(file: string): Promise<Applied> {
    return this.#afterPrevious(() => this.#restore(file))
  }

  async #restore(file: string): Promise<Applied> {
    const open = this.#opened()
    try {
      const path = await open.generations.createNext()
      const store = await this.#openStore(path, true)
      const progress = await readSnapshotFile(file, pairs => store.write(pairs, null))
      requireSameIdentity(progress.identity, open.identity)
      await store.write([], progress)
      await store.close()
      const database = await this.#openDatabase(path, open.identity)
      await open.generations.activate(path)
      const replaced = open.database.store
      open.database = database
      if (this.storage === 'durable') this.#durable = progress.position
      await replaced.close()
      await rm(replaced.directory, { recursive: true, force: true })
      return toApplied(progress)
    } catch (error) {
      this.#failure = error
      throw error
    }
  }

  close(): Promise<void> {
    return this.#afterPrevious(() => this.#close())
  }

  async #close(): Promise<void> {
    const open = this.#open
    if (open === null) return
    this.#open = null
    this.#durable = ZERO_POSITION
    await open.database.store.close()
    open.lock?.release()
    if (open.lock === null) await rm(open.directory, { recursive: true, force: true })
  }

  #applyEntry(database: Database, entry: CommittedEntry, nowMs: number): Result {
    const { position, command } = entry
    this.#index = position.index
    const execute = (): Result => {
      if (command === null) return DONE
      const decoded = decodeOrNull(decodeCommand, command)
      if (decoded === null) return UNDECODABLE
      addChange(database.changes, decoded, position.index)
      return DONE
    }
    const result = database.idempotency.runEntry(entry, nowMs, execute)
    database.stateHash.add(entry, result)
    return result
  }

  async #create(generations: Generations, identity: Identity): Promise<Database> {
    const path = await generations.createNext()
    const store = await this.#openStore(path, true)
    const progress: Progress = {
      identity,
      position: ZERO_POSITION,
      configuration: new Uint8Array(0),
      chain: new StateHash().bytes(),
      nowMs: 0,
      checksumTotal: NO_PAIRS,
    }
    await store.write([], progress)
    await generations.activate(path)
    return this.#databaseOf(store, progress, [])
  }

  /**
   * Reads and verifies the whole database. @throws MachineDamaged if any pair is not as it was written
   */
  async #openDatabase(path: string, identity: Identity): Promise<Database> {
    const store = await this.#openStore(path, false)
    try {
      const progress = requireProgress(store.progress(), store)
      requireSameIdentity(progress.identity, identity)
      const recorded: IdempotencyEntry[] = []
      for await (const pairs of store.pairs(progress)) {
        for (const pair of pairs) {
          store.requireFound(pair)
          const entry = idempotencyEntryOf(pair)
          if (entry !== null) recorded.push(entry)
        }
      }
      return this.#databaseOf(store, progress, recorded)
    } catch (error) {
      await store.close()
      throw toDamageError(path, error)
    }
  }

  async #openStore(path: string, isNew: boolean): Promise<LevelStore> {
    return new LevelStore(await openLevel(path, isNew), path, this.storage === 'durable')
  }

  #databaseOf(store: LevelStore, progress: Progress, recorded: IdempotencyEntry[]): Database {
    const idempotency = new MemoryIdempotencyStore((key, result) => {
      database.changes.setResult(key, this.#index, result)
    })
    const oldestFirst = recorded.sort((a, b) => a.index - b.index)
    for (const { key, recorded: result } of oldestFirst) idempotency.add(key, result)
    const stateHash = new StateHash(progress.chain)
    const changes = new WriteBatch(store, progress.checksumTotal)
    const database: Database = { store, progress, stateHash, idempotency, changes }
    return database
  }

  /** Runs `act` after everything that was started before, even if that failed. */
  #afterPrevious<T>(act: () => Promise<T>): Promise<T> {
    const result = this.#previous.then(act)
    this.#previous = Promise.allSettled([result])
    return result
  }

  #opened(): OpenState {
    if (this.#failure !== null) throw this.#failure
    if (this.#open === null) throw new Error('the state machine is not open')
    return this.#open
  }
}

function requireProgress(progress: Progress | null, store: LevelStore): Progress {
  if (progress !== null) return progress
  throw new MachineDamaged(dirname(store.directory), 'its applied position is missing')
}

function addChange(changes: WriteBatch, command: LevelCommand, index: number): void {
  const { key } = command
  if (command.kind === 'delete') {
    changes.deleteRow(key)
    return
  }
  const createIndex = changes.row(key)?.createIndex ?? index
  changes.putRow(key, { value: command.value, createIndex, modifyIndex: index })
}

async function ignorePairs(): Promise<void> {}

export function createMachine(place: PlugInPlace): LevelStateMachine {
  return new LevelStateMachine(place)
}

const bytes = (text: string): Uint8Array => Buffer.from(text)

/** Commands for `npm run test-machine`. */
export const samples: readonly Uint8Array[] = [
  ...['a', 'b', 'a/1', 'é'].map(name =>
    encodeCommand({ kind: 'put', key: bytes(name), value: bytes(`value of ${name}`) }),
  ),
  encodeCommand({ kind: 'put', key: bytes('a'), value: new Uint8Array(0) }),
  encodeCommand({ kind: 'put', key: bytes('large'), value: new Uint8Array(20_000) }),
  ...['a', 'b', 'none'].map(name => encodeCommand({ kind: 'delete', key: bytes(name) })),
  Uint8Array.of(9),
]

export const queries: readonly Uint8Array[] = [
  encodeQuery({ kind: 'list', prefix: bytes(''), after: bytes(''), limit: 1000 }),
  encodeQuery({ kind: 'list', prefix: bytes('a'), after: bytes('a'), limit: 2 }),
  ...['a', 'b', 'a/1', 'é', 'large', 'none'].map(name =>
    encodeQuery({ kind: 'get', key: bytes(name) }),
  ),
]
