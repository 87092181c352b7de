/**
 * The data of an edge: its state machine, the batches that it has applied, and snapshots. The feed gives it verified entries.
 *
 *     feed ─► apply ───► Applier ─► state machine
 *               └──────► batches          replayed at start, read by slow children
 *     feed ─► snapshots ─► install ─► state machine
 *
 * An edge promises nothing to anybody, so a crash may take back its newest entries; the parent sends them again. What must
 * never happen: a state that is no prefix of the log, or an edge that stops serving because it cannot take an entry.
 */
import { join } from 'node:path'
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { Histogram } from '../../../lib/pure/histogram.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { decodeConfiguration } from '../../../raft/codec.ts'
import { type Configuration, EMPTY_CONFIGURATION } from '../../../raft/configuration.ts'
import {
  asLogIndex,
  type Entry,
  type Identity,
  type LogPosition,
  type SnapshotHeader,
  ZERO_POSITION,
} from '../../../raft/types.ts'
import {
  type Applied,
  failedEntryOf,
  type StateMachine,
} from '../../../sdk/engine/state-machine.ts'
import { SnapshotStore } from '../../../store/log/snapshot-store.ts'
import { Applier } from '../../../store/node/applier.ts'
import type { FaultPointHook } from '../../../store/node/fault-points.ts'
import { Stopwatch } from '../../../store/node/metrics.ts'
import { restoreStored } from '../../../store/node/snapshot-installer.ts'
import type { FeedSink, SignedBatch } from '../feed/feed-api.ts'
import { BatchesInMemory, BatchFiles, type BatchStore } from './batch-files.ts'
import { ReceivedSnapshots } from './received-snapshots.ts'

/** Applied bytes after which the state is made durable ahead of its schedule, so that batches can be removed. */
const UPKEEP_BYTES = 16 * 1024 * 1024
const IN_MEMORY_BYTES_MAX = 16 * 1024 * 1024

export interface EdgeStoreOptions {
  /** Not opened yet. */
  readonly machine: StateMachine<never, unknown>
  readonly identity: Identity
  /** Snapshots pass through it even if `inMemory`. */
  readonly directory: string
  readonly inMemory: boolean
  /** What children may still need. Null: this edge feeds nobody. */
  readonly keep: { readonly bytes: number; readonly ms: number } | null
  readonly entriesOf: (batch: Uint8Array) => readonly Entry[]
  readonly clock: Clock
  readonly logger: Logger
  /** The state machine can no longer be read. The process must end. */
  readonly onFatal: (error: unknown) => void
  /** Setting `skip_entries`. */
  readonly skippedEntries?: readonly number[]
  /** An entry at which the previous process has ended. Only a snapshot gets this one past it. */
  readonly failedEntry?: { readonly index: number; readonly problem: string } | null
  /** Why nothing may be written now; null: there is room. */
  readonly whyNoRoom?: () => string | null
  readonly reach?: FaultPointHook
}

export class EdgeStore implements FeedSink {
  readonly batches: BatchStore
  readonly snapshots: ReceivedSnapshots
  readonly applySeconds = new Histogram()
  /** The same as `applied`, without the cost of the state hash. */
  position: LogPosition = ZERO_POSITION
  configuration: Configuration = EMPTY_CONFIGURATION
  installs = 0
  isInstalling = false
  readonly #options: EdgeStoreOptions
  /** A state machine that lives in memory starts from the snapshot in here. */
  readonly #ownSnapshots: SnapshotStore | null
  readonly #onApplied = new Set<() => void>()
  readonly #onConfiguration = new Set<() => void>()
  #applier: Applier | null = null
  #awaited: { last: number; resolve(): void; reject(error: unknown): void } | null = null
  #upkeep: Promise<void> | null = null
  #bytesSinceUpkeep = 0
  #isOpen = false

  constructor(options: EdgeStoreOptions) {
    const { directory, inMemory, keep, machine, clock } = options
    this.#options = options
    this.batches = inMemory
      ? new BatchesInMemory(Math.min(keep?.bytes ?? 0, IN_MEMORY_BYTES_MAX))
      : new BatchFiles(join(directory, 'batches'), clock)
    this.snapshots = new ReceivedSnapshots(join(directory, 'received'), keep !== null)
    this.#ownSnapshots =
      machine.storage === 'memory' && !inMemory
        ? new SnapshotStore({ directory: join(directory, 'snapshots'), retain: 1 })
        : null
  }

  /** Opens the state machine, and applies the stored batches that it lacks. @throws MachineDamaged | Error */
  async open(): Promise<void> {
    const { machine, identity, entriesOf, logger } = this.#options
    await machine.open(identity)
    await this.snapshots.forgetKept()
    await this.#restoreOwnSnapshot()
    this.#adoptState()
    const { index: stored } = this.position
    // On a full disk the state machine could not store them, and would end the process at each start.
    const hasRoom = machine.storage === 'memory' || !this.#options.whyNoRoom?.()
    for await (const { bytes } of hasRoom ? this.batches.replay(stored) : []) {
      await this.#run(entriesOf(bytes).filter(({ index }) => index > this.position.index))
    }
    this.batches.endAt(this.position.index)
    this.#isOpen = true
    logger.info({ applied: this.position, replayed: this.position.index - stored }, 'recovered')
  }

  /** Call it when the feed has stopped. */
  async close(): Promise<void> {
    this.#isOpen = false
    await this.#applier?.drained()
    await this.#upkeep
    this.batches.close()
    await this.#options.machine.close()
  }

  /** A state machine that has failed in the background, as in a late COMMIT, refuses every call. */
  applied(): Applied {
    try {
      return this.#options.machine.applied()
    } catch (error) {
      if (this.#isOpen && !this.isInstalling) this.#options.onFatal(error)
      throw error
    }
  }

  /** A power loss cannot take the entries up to this one. */
  get durableIndex(): number {
    if (this.#ownSnapshots === null) return this.#options.machine.durablePosition().index
    return this.#ownSnapshots.newest()?.header.position.index ?? 0
  }

  /** Calls `listener` at once when `position` has changed. */
  onApplied(listener: () => void): Cancel {
    this.#onApplied.add(listener)
    return () => void this.#onApplied.delete(listener)
  }

  /** Calls `listener` soon after `configuration` has changed. */
  onConfiguration(listener: () => void): Cancel {
    this.#onConfiguration.add(listener)
    return () => void this.#onConfiguration.delete(listener)
  }

  async apply(entries: readonly Entry[], batch: SignedBatch): Promise<void> {
    const { failedEntry } = this.#options
    const { index: after } = this.position
    this.#requireRoom()
    if (failedEntry && failedEntry.index > after && failedEntry.index <= batch.last) {
      throw new Error(
        `log entry ${failedEntry.index} cannot be applied, because it stopped the agent on the last attempt: ${failedEntry.problem}`,
      )
    }
    try {
      await this.#run(entries)
    } catch (error) {
      // A part of the batch may be applied, so the next one must not continue the same file.
      this.batches.close()
      this.#endIfUnreadable(error)
      const entry = failedEntryOf(error)
      throw entry === null ? error : new Error(`entry ${entry}: ${messageOf(error)}`)
    }
    this.#store(batch, after)
  }

  async install({ position }: SnapshotHeader): Promise<void> {
    const { machine, reach } = this.#options
    this.#requireRoom()
    this.isInstalling = true
    try {
      await this.snapshots.withFile(async file => {
        await machine.inspect(file)
        await this.#applier?.drained()
        await this.#upkeep
        reach?.('install:before')
        await machine.restore(file)
      })
      reach?.('install:restored')
    } catch (error) {
      this.#endIfUnreadable(error)
      throw error
    } finally {
      this.isInstalling = false
    }
    this.batches.clear()
    this.installs++
    this.#adoptState()
    this.#options.logger.info({ position }, 'snapshot installed')
    await this.upkeep()
  }

  /** Makes the state durable, and removes what neither a restart nor a child needs. Never rejects. */
  upkeep(): Promise<void> {
    if (this.isInstalling) return Promise.resolve()
    this.#bytesSinceUpkeep = 0
    this.#upkeep ??= this.#makeDurableAndTrim()
      .catch(error => {
        this.#options.logger.warn(
          { err: error },
          "cannot flush this edge's data to disk, so after a crash the edge must fetch recent changes again; check the disk of raft_dir",
        )
        this.#endIfUnreadable(error)
      })
      .finally(() => {
        this.#upkeep = null
      })
    return this.#upkeep
  }

  async #makeDurableAndTrim(): Promise<void> {
    const { machine, keep, inMemory, whyNoRoom } = this.#options
    const isShort = Boolean(whyNoRoom?.())
    if (!inMemory && !isShort && this.durableIndex < this.position.index) {
      if (this.#ownSnapshots === null) await machine.checkpoint()
      else await this.#buildOwnSnapshot(this.#ownSnapshots)
    }
    const { bytes = 0, ms = 0 } = isShort ? {} : (keep ?? {})
    const { index: applied } = this.position
    this.batches.trim({ durable: this.durableIndex, applied, bytesMax: bytes, ageMsMax: ms })
    // A child could not go on from a snapshot that the batches no longer reach.
    const { keptIndex } = this.snapshots
    const isOutdated = keptIndex !== null && keptIndex < (this.batches.oldest() ?? applied)
    if (isOutdated) await this.snapshots.forgetKept()
  }

  async #buildOwnSnapshot(store: SnapshotStore): Promise<void> {
    const view = await this.#options.machine.snapshot()
    try {
      await store.build({ applied: view.applied, writeTo: file => view.writeTo(file) })
    } finally {
      view.release()
    }
  }

  async #restoreOwnSnapshot(): Promise<void> {
    const { machine, logger } = this.#options
    const store = this.#ownSnapshots
    const stored = await store?.open(null)
    if (!store || !stored) return
    await restoreStored({ machine, store }, stored).catch(error =>
      logger.warn({ err: error }, 'cannot restore the stored snapshot; fetching the data again'),
    )
  }

  /** Without its batches the edge serves as before; only its children and its next start have to fetch more. */
  #store(batch: SignedBatch, after: number): void {
    try {
      this.batches.append(batch, after)
    } catch (error) {
      this.#options.logger.warn(
        { err: error },
        'cannot save received changes on disk. This edge keeps serving, but must fetch them again after a restart; check the disk of raft_dir',
      )
      this.batches.clear()
    }
    this.#bytesSinceUpkeep += batch.bytes.length
    if (this.#bytesSinceUpkeep >= UPKEEP_BYTES) void this.upkeep()
  }

  #run(entries: readonly Entry[]): Promise<void> {
    const from = asLogIndex(this.position.index + 1)
    const upTo = asLogIndex(this.position.index + entries.length)
    this.#applier ??= this.#createApplier()
    const applier = this.#applier
    return new Promise((resolve, reject) => {
      this.#awaited = { last: upTo, resolve, reject }
      applier.submit({ kind: 'apply', from, upTo, entries })
      applier.applyQueued()
    })
  }

  #createApplier(): Applier {
    const { machine, clock, skippedEntries, reach = () => {} } = this.#options
    const applier = new Applier(
      { read: () => Promise.reject(new Error('an edge has no Raft log')) },
      // Without `hashContent`: the feed compares the state hash alone.
      {
        apply: (entries, configuration) => machine.apply(entries, configuration),
        applied: () => machine.applied(),
        checkpoint: () => machine.checkpoint(),
        ...(machine.checkpointDue && { checkpointDue: () => machine.checkpointDue?.() ?? false }),
      },
      {
        onApplied: ({ entries, configurations }) =>
          this.#advance(entries.at(-1)?.position ?? this.position, configurations.at(-1)),
        onError: error => {
          // An applier takes nothing after an error.
          this.#applier = null
          if (this.#awaited === null) this.#endIfUnreadable(error)
          this.#awaited?.reject(error)
          this.#awaited = null
        },
        reach,
      },
      new Stopwatch(() => clock.now(), this.applySeconds),
    )
    applier.start(this.configuration, skippedEntries)
    return applier
  }

  /** After the state machine was opened or replaced. */
  #adoptState(): void {
    const { index, term, configuration } = this.applied()
    this.#applier = null
    this.#advance({ index, term }, decodeConfiguration(configuration))
  }

  #advance(position: LogPosition, configuration: Configuration | undefined): void {
    this.position = position
    if (configuration !== undefined) {
      this.configuration = configuration
      this.#options.clock.immediate(() => {
        for (const listener of this.#onConfiguration) listener()
      })
    }
    for (const listener of this.#onApplied) listener()
    if (this.#awaited === null || position.index < this.#awaited.last) return
    this.#awaited.resolve()
    this.#awaited = null
  }

  #requireRoom(): void {
    const why = this.#options.whyNoRoom?.()
    if (why) throw new Error(why)
  }

  /** Some errors roll back more than the failed batch. The state machine then refuses every call. */
  #endIfUnreadable(error: unknown): void {
    if (parsedOrNull(() => this.#options.machine.applied()) === null) this.#options.onFatal(error)
  }
}
