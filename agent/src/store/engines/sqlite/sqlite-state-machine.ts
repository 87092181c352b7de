import { finishInTurns, nextTurn } from '../../../lib/os/turns.ts'
import { type Identity, type LogPosition, ZERO_POSITION } from '../../../raft/types.ts'
import {
  type Applied,
  type BackupInfo,
  type ClusterStart,
  type CommittedEntry,
  MachineDamaged,
  type Result,
  type SnapshotView,
  type StateMachine,
  toMachineDamaged,
} from '../../../sdk/engine/state-machine.ts'
import type { Checkpointer } from './checkpointer.ts'
import { verifyTrailer } from './checksums/checksum-trailer.ts'
import type { PageVerifier } from './checksums/page-verifier.ts'
import { Committer, settled } from './committer.ts'
import type { ReplaceStep } from './database.ts'
import type { EngineDefinition } from './engine.ts'
import { LongReads } from './long-reads.ts'
import { OpenDatabase } from './open-database.ts'
import type { ExpectedSnapshot } from './snapshot-worker.ts'
import {
  adoptFile,
  type FileSnapshotView,
  inspectFile,
  memorySnapshot,
  openSnapshotView,
} from './snapshots.ts'
import type { SqliteStore } from './store.ts'

/** A query with more rows is answered in many event-loop ticks. */
const ROWS_AT_ONCE = 1024
/** The same for a batch. A write of 1,000 small pairs stays below: a longer entry costs a COMMIT. */
const APPLIED_ROWS_AT_ONCE = 1536
/** Number of copy passes that a checkpoint runs concurrently with writes, before the last pass, which blocks them. */
const COPY_PASSES_MAX = 3

/**
 * A state machine whose data is in one SQLite file. What commands and queries mean is up to its
 * `Engine` (KvEngine, SqlEngine); position, transactions, checkpoints, checksums and snapshots are
 * the same for all.
 *
 *     apply ──> store.ts ──> engine            on the event loop
 *                  │ COMMIT                    committer.ts; a large one in commit-thread.ts
 *                  v
 *              <file>-wal ───> <file>          checkpointer.ts, in checkpoint-worker.ts
 *                  │             │
 *                  │             └──> copy     snapshots.ts, in snapshot-worker.ts
 *                  └──> <file>.sums            checksums/page-verifier.ts, before each checkpoint
 *
 * open-database.ts opens, replaces and closes these files.
 *
 * How a write gets to disk:
 * 1. The node calls `apply` with committed entries. They run in the open transaction. Queries see
 *    them at once, and clients get their responses.
 * 2. COMMIT follows up to 2 seconds later, or 30 under load, without waiting for an fsync (wal-syncer.ts).
 * 3. A checkpoint copies the WAL into the database and fsyncs it. `durablePosition` rises.
 *
 * A batch with many rows is applied in parts. A single entry with many rows, such as a rollback, pauses: see `#applyInTurns`.
 *
 * So an acknowledged write may exist only in the memory of this process for seconds. A crash does
 * not lose it: a majority has the entry in its Raft log on disk. The database is then at the
 * position of its last COMMIT, and the node applies the log from there. The node keeps the log from
 * `durablePosition` on (rule E5 of agent/docs/internals/storage-rules.md).
 *
 * What must never happen: position and data are stored separately. Suppose node1 stores "applied
 * 100" and loses power before the change of entry 100 is on disk. After the restart node1 skips
 * entry 100, while node2 and node3 have its change. Once node1 is the leader, clients read the old
 * value. Therefore both are in one transaction.
 */
export class SqliteStateMachine<Query, Answer> implements StateMachine<Query, Answer> {
  readonly storage: 'durable' | 'memory'
  /** See `NodeOptions.machine`. */
  isApplyingInTurns = false
  isWaitingForDisk = false
  readonly #file: string | null
  readonly #definition: EngineDefinition<Query, Answer>
  readonly #onRestore: (step: ReplaceStep) => void
  #open: OpenDatabase<Query, Answer> | null = null
  readonly #committer = new Committer(() => this.#opened().store)
  /** Set during a restore. `apply` waits for it, queries do not. */
  #restoring: Promise<void> | null = null
  #checkpoint: Promise<LogPosition> | null = null
  /** Set while an entry is applied in many turns. A COMMIT would store a part of it. */
  #longEntry: Promise<void> | null = null
  /**
   * Error of a restore or a checkpoint after which this object cannot be used. See also
   * `SqliteStore.failure`.
   */
  #failure: unknown = null
  #durable = ZERO_POSITION
  readonly #longReads: LongReads<Query, Answer>
  /** Open snapshots. The WAL cannot start over while there are any. */
  readonly #views = new Set<FileSnapshotView>()

  /**
   * @param file path of the database in an existing directory; null keeps everything in memory
   * @param onRestore for tests: called after each step of a restore at which a crash matters
   */
  constructor(
    file: string | null,
    definition: EngineDefinition<Query, Answer>,
    onRestore: (step: ReplaceStep) => void = () => undefined,
  ) {
    this.#file = file
    this.#definition = definition
    this.#onRestore = onRestore
    this.storage = file === null ? 'memory' : 'durable'
    const commit = () => this.#committer.commit()
    this.#longReads = new LongReads({ file, definition, commit })
  }

  /** @throws Error also if another process has the file open */
  open(identity: Identity, onLateDamage?: (error: unknown) => void): Applied | Promise<Applied> {
    if (this.#open !== null) throw new Error('the state machine is already open')
    const start = (open: OpenDatabase<Query, Answer>): Applied => {
      this.#open = open
      open.verifier?.late?.done.catch((error: unknown) => {
        this.#failure ??= toMachineDamaged(error)
        onLateDamage?.(this.#failure)
      })
      return this.#start(open.store)
    }
    if (this.#file === null) return start(OpenDatabase.inMemory(this.#definition, identity))
    const mayVerifyLate = onLateDamage !== undefined
    return OpenDatabase.inFile(this.#file, this.#definition, { identity, mayVerifyLate }, start)
  }

  async apply(
    entries: readonly CommittedEntry[],
    configuration: Uint8Array,
  ): Promise<readonly (Result | null)[]> {
    const obstacle = () => this.#restoring ?? this.#committer.obstacleTo(entries)
    this.isWaitingForDisk = true
    for (let waited = obstacle(); waited !== null; waited = obstacle()) await waited
    this.isWaitingForDisk = false
    const rowsMax = this.#file === null ? Number.POSITIVE_INFINITY : APPLIED_ROWS_AT_ONCE
    const results = this.#opened().store.apply(entries, configuration, rowsMax)
    this.#committer.onApplied(results.length)
    if (results.length === entries.length) return results
    this.isApplyingInTurns = true
    try {
      // Only the last entry of a batch can change the membership.
      const after = entries.length === 1 ? configuration : this.applied().configuration
      const first = entries[0] as CommittedEntry
      if (results.length === 0) results.push(...(await this.#applyInTurns(first, after)))
      // The next call also commits a long entry, if that is due.
      await nextTurn()
      return [...results, ...(await this.apply(entries.slice(results.length), configuration))]
    } finally {
      this.isApplyingInTurns = false
    }
  }

  /** Queries go on meanwhile, and see the state before the entry. Commits, checkpoints and snapshots wait (rule E8). */
  async #applyInTurns(
    entry: CommittedEntry,
    configuration: Uint8Array,
  ): Promise<(Result | null)[]> {
    await this.#committer.commit()
    const { store } = this.#opened()
    const applied = this.#committer.block(() =>
      finishInTurns(store.applyInSteps(entry, configuration)),
    )
    this.#longEntry = settled(applied).then(() => {
      this.#longEntry = null
    })
    return applied
  }

  query(query: Query): Answer {
    return this.#opened().store.query(query)
  }

  /** See `StateMachine.queryInTurns`. A database in memory is small, and is read at once. */
  queryInTurns(query: Query): Answer | Promise<Awaited<Answer>> {
    if (this.#file === null) return this.query(query)
    const { store } = this.#opened()
    const { otherWriter } = this.#committer
    if (otherWriter !== null && store.needsFlush(query))
      return otherWriter.then(() => this.queryInTurns(query)) as Promise<Awaited<Answer>>
    const answer = store.queryShort(query, ROWS_AT_ONCE)
    return answer ?? this.#longReads.query(query)
  }

  /** See `NodeOptions.machine`. */
  get storedTimeMs(): number {
    return this.#open?.store.timeMs ?? 0
  }

  applied(): Applied {
    return this.#opened().store.applied()
  }

  async hashContent(seed: number): Promise<Uint8Array> {
    while (this.#restoring !== null) await this.#restoring
    return this.#opened().store.hashContent(seed)
  }

  durablePosition(): LogPosition {
    this.#opened()
    return this.#durable
  }

  checkpointDue(): boolean {
    return this.#open?.store.walIsLong ?? false
  }

  /**
   * Moves the WAL into the database and lets it start over. Most of that happens while entries are
   * applied. Only the last, short part blocks batches that write: under constant load the WAL would never be
   * moved completely. A call during a checkpoint joins it.
   * @throws on a disk error. After any but a full disk the file cannot be trusted
   */
  checkpoint(): Promise<LogPosition> {
    this.#checkpoint ??= this.#runCheckpoint().finally(() => {
      this.#checkpoint = null
      this.#open?.store.onCheckpoint()
    })
    return this.#checkpoint
  }

  /**
   * Commits first, so that the snapshot contains everything applied. Each snapshot has its own
   * thread and connection.
   */
  async snapshot(): Promise<SnapshotView> {
    // Until then a page in the WAL may come from a damaged one.
    await this.#opened().verifier?.late?.done
    await this.#committer.commit()
    await this.#untilNobodyWrites()
    if (this.#file === null) {
      const { store } = this.#opened()
      store.commit()
      return memorySnapshot(store.applied(), store.serialize())
    }
    const view = await openSnapshotView(this.#file, {
      verify: copy => this.#opened().verifier?.verifyCopy(copy) ?? Promise.resolve(),
      onClose: closed => void this.#views.delete(closed),
    })
    this.#views.add(view)
    return view
  }

  inspect(file: string): Promise<Applied> {
    const { identity, store } = this.#opened()
    return inspectFile(this.#expectedSnapshot(file, store), identity)
  }

  adopt(file: string, chooseStart: (backup: BackupInfo) => ClusterStart): Promise<Applied> {
    const { identity, store } = this.#opened()
    return adoptFile(this.#expectedSnapshot(file, store), identity, chooseStart)
  }

  /**
   * @throws also if `inspect` or `adopt` has not accepted the file. This object cannot be used
   *   after an error
   */
  async restore(file: string): Promise<Applied> {
    while (this.#restoring !== null) await this.#restoring
    const restored = this.#replace(this.#opened(), file).finally(() => {
      this.#restoring = null
    })
    this.#restoring = settled(restored)
    return restored
  }

  async close(): Promise<void> {
    this.#open?.verifier?.late?.stop()
    await this.#closeViews()
    // Its error is reported to the caller of `checkpoint`.
    if (this.#checkpoint !== null) await settled(this.#checkpoint)
    while (this.#longEntry !== null) await this.#longEntry
    const open = this.#open
    if (open === null) return
    this.#open = null
    this.#durable = ZERO_POSITION
    this.#committer.stopTimer()
    await open.store.committing
    if (this.#failure === null && open.store.failure === null) open.store.commit()
    await this.#longReads.abort()
    await open.close()
  }

  async #runCheckpoint(): Promise<LogPosition> {
    const { store, checkpointer, verifier } = this.#opened()
    const isDone = store.position === this.#durable
    if (checkpointer === null || verifier === null || isDone) return this.#durable
    // Each pass leaves only what was written meanwhile. Deferred batches wait for the next checkpoint.
    for (let pass = 0; pass < COPY_PASSES_MAX; pass++) {
      if (pass === 0 || store.isWriting) await this.#committer.commit()
      await store.committing
      const position = store.committedPosition
      // SQLite copies no page that changed after the oldest read began.
      await this.#longReads.exclude(() => checkpointer.pin())
      await verifier.record()
      await store.walSynced()
      await checkpointer.copyToDatabase()
      if (this.#views.size > 0) return this.#durable
      const isQuiet = !store.isWriting && store.committing === null
      if (isQuiet && store.committedPosition === position) break
    }
    const finish = async (): Promise<LogPosition> => {
      const isComplete = await store.whileLocked(() => this.#restartWal(checkpointer, verifier))
      if (isComplete) this.#durable = store.committedPosition
      return this.#durable
    }
    return this.#longReads.exclude(() => this.#committer.block(finish))
  }

  async #restartWal(checkpointer: Checkpointer, verifier: PageVerifier): Promise<boolean> {
    await verifier.record()
    await this.#opened().store.walSynced()
    const { complete, frames } = await checkpointer.restartWal()
    if (frames <= verifier.recordedFrames) return complete
    const problem = `frame ${verifier.recordedFrames + 1} of its WAL differs from its checksum`
    this.#failure = new MachineDamaged(this.#file ?? '', problem)
    throw this.#failure
  }

  #expectedSnapshot(
    file: string,
    store: SqliteStore<Query, Answer>,
  ): Omit<ExpectedSnapshot, 'hasChecksums'> {
    const { schemaOwner, checksummedTable, applicationId } = this.#definition
    return { file, ...store.schema(), schemaOwner, checksummedTable, applicationId }
  }

  #start(store: SqliteStore<Query, Answer>): Applied {
    const isDurable = this.#file !== null && store.checkpointNow()
    if (isDurable) store.beginWal()
    this.#durable = isDurable ? store.position : ZERO_POSITION
    return store.applied()
  }

  async #closeViews(): Promise<void> {
    await Promise.allSettled([...this.#views].map(view => view.close()))
  }

  async #replace(open: OpenDatabase<Query, Answer>, file: string): Promise<Applied> {
    try {
      const trailer = await verifyTrailer(file)
      if (trailer === null)
        throw new Error(
          `${file} has no page checksums: call \`inspect\` or \`adopt\` before \`restore\``,
        )
      if (this.#checkpoint !== null) await settled(this.#checkpoint)
      await this.#closeViews()
      await this.#committer.commit()
      const replace = async (): Promise<Applied> => {
        await open.prepareReplacement()
        // Synchronous from here on: each query sees either the old state or the new one.
        open.replace(file, trailer, this.#onRestore)
        return this.#start(open.store)
      }
      return await this.#longReads.exclude(replace)
    } catch (error) {
      this.#failure = error
      throw error
    }
  }

  async #untilNobodyWrites(): Promise<void> {
    const writer = () => this.#restoring ?? this.#committer.otherWriter
    for (let waited = writer(); waited !== null; waited = writer()) await waited
  }

  #opened(): OpenDatabase<Query, Answer> {
    if (this.#failure !== null) throw this.#failure
    if (this.#open === null) throw new Error('the state machine is not open')
    const { failure } = this.#open.store
    if (failure !== null) throw failure.cause
    return this.#open
  }
}
