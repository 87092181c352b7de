/**
 * Does the leader's work for scheduled backups during one Raft term. `scheduler.ts` creates the job
 * and calls `tick`. Three tasks run independently of each other:
 *
 *     log         ships (uploads) new log entries every few seconds
 *     full        lists the stored full backups, and makes a new one when it is due
 *     retention   deletes the files that have become too old, after each full backup
 *
 * A failed task is retried, and is reported as a problem until it succeeds.
 *
 * The storage is the directory or bucket that holds the backups. An uploader is a child process
 * that accesses it: `uploader.run(name, …)` calls the function of that name in `tasks.ts`.
 */

import { pauseAfter } from '../../lib/pure/backoff.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { Label } from '../archive/archive.ts'
import type { FullBackup } from '../archive/names.ts'
import type { BackupWriter } from '../backup-writer.ts'
import type { BackupTask, Schedule } from './api-types.ts'
import { type LogBatch, LogShipper, type LogShipperSource } from './log-shipper.ts'
import type { BackupTarget } from './tasks.ts'
import type { Uploader } from './uploader.ts'

/** A problem is reported if a write has waited longer than this for its upload. */
const UNSHIPPED_MS_MAX = 10_000
/**
 * The interval between two listings of the full backups. A listing reveals that a backup was
 * deleted, or that the storage is down.
 */
const LIST_INTERVAL_MS = 60_000
const RETRY_MS = 2_000
/** A full backup is expensive, so the pause after a failed one doubles up to this limit. */
const FULL_PAUSES = { firstMs: 2 * RETRY_MS, maxMs: 300_000 }
/**
 * The pause after the retention task has failed. Each further failure doubles the pause, and the
 * next full backup resets it.
 */
const PRUNE_PAUSES = { firstMs: 60_000, maxMs: Number.POSITIVE_INFINITY }
/**
 * A long log makes a restore slow. So the next full backup is made early once the log shipped since
 * the last one exceeds both this size and twice the size of that backup.
 */
const LOG_BYTES_MAX = 256 * 2 ** 20
const TIMEOUT_MS = { request: 20_000, listing: 120_000, full: 300_000, prune: 1_800_000 }
/** An upload's timeout grows with its size, assuming a link of 1 Mbit/s. */
const BYTES_PER_MS = 125

const SLOW = 'the storage is slow, or does not respond'
const GAP =
  'the log was compacted before it was shipped, and the next full backup is not stored yet'

/** What the job needs from the agent. `LogShipperSource` adds the Raft log and the clock. */
export interface JobParts extends LogShipperSource {
  readonly schedule: Pick<Schedule, 'everyMs' | 'keepMs'>
  /**
   * Returns the storage's location, and the public key that encrypts the files.
   * @throws Error for the operator
   */
  readonly target: () => BackupTarget
  /**
   * Returns what a backup file holds besides its data: a manifest with these fields, and the
   * leader's `certificates.key` and `agent.json`.
   * @throws Error for the operator
   */
  readonly label: (fields: Pick<Label['manifest'], 'kind' | 'timeMs' | 'index'>) => Label
  /** Copies this node's data into a file, for one caller at a time. */
  readonly writer: Pick<BackupWriter, 'tryAcquire' | 'withCopy'>
  readonly sizeOf: (path: string) => Promise<number>
  /** Creates a process for storage requests. One that is not urgent runs at a lower priority. */
  readonly startUploader: (isUrgent: boolean) => Uploader
  /** Records a verified full backup in the ledger, as the newest one. */
  readonly record: (backup: FullBackup) => Promise<unknown>
  /**
   * The index up to which the previous leader has shipped the log, or null if that leader has not
   * announced an index to this node.
   */
  readonly shippedBefore: number | null
  readonly logger: Logger
}

/** The three tasks. A failing task is reported as the problem of the same name. */
type TaskName = BackupTask

/** The state of a task, which never runs twice at once. `notBefore` is on the monotonic clock. */
class SerialTask {
  isRunning = false
  notBefore = Number.NEGATIVE_INFINITY
}

export class BackupJob {
  readonly #parts: JobParts
  readonly #uploader: Uploader
  readonly #stopped = new AbortController()
  readonly #tasks = { log: new SerialTask(), full: new SerialTask(), retention: new SerialTask() }
  readonly #failures = new Map<TaskName, string>()
  /** The shipper is null until it is known where the stored log ends. */
  #shipper: LogShipper | null = null
  /**
   * The base backup: the newest full backup after which the shipped log has no gap. While there is
   * none, a restore could not recover the latest changes.
   */
  #baseBackup: FullBackup | null = null
  /** Whether the storage lacks log entries, and no full backup has followed them yet. */
  #hasGap = false
  #listedAt: number | null = null
  /** The size of the log files that were shipped since the last full backup. */
  #logBytes = 0
  /** The time at which an operator asked for a full backup that is not stored yet. */
  #requestedAtMs: number | null = null
  #fullFailures = 0
  /** Whether the retention task, which prunes (deletes) old files, is due. */
  #mustPrune = false
  #pruneFailures = 0
  #isOnOwnDisk = false

  constructor(parts: JobParts) {
    this.#parts = parts
    this.#uploader = parts.startUploader(true)
  }

  /** The index of the last log entry in the storage, or null if that is not known yet. */
  get shipped(): number | null {
    return this.#shipper?.shipped ?? null
  }

  /** The age of the oldest change that is not shipped, or 0 if there is none. */
  get unshippedMs(): number {
    const oldestMs = this.#shipper?.oldestMs ?? null
    return oldestMs === null ? 0 : Math.max(0, Math.round(this.#parts.clock.clusterMs() - oldestMs))
  }

  /** Whether the directory should be a network share, but is on this leader's own disk. */
  get isOnOwnDisk(): boolean {
    return this.#isOnOwnDisk
  }

  /** Whether a full backup is due or running, and has not failed. */
  get isBusy(): boolean {
    return this.#isFullDue() && !this.#failures.has('full')
  }

  /** Returns the cause of each current failure, by the name of the problem. */
  failures(): ReadonlyMap<TaskName, string> {
    const causes = new Map(this.#failures)
    if (this.#hasGap) causes.set('log', GAP)
    else if (this.unshippedMs > UNSHIPPED_MS_MAX && !causes.has('log')) causes.set('log', SLOW)
    return causes
  }

  /** Asks for a full backup at the next tick. */
  requestFullBackup(): void {
    this.#requestedAtMs = this.#parts.clock.clusterMs()
    this.#failures.delete('full')
    this.#tasks.full.notBefore = Number.NEGATIVE_INFINITY
  }

  list(): Promise<FullBackup[]> {
    return this.#uploader.run('list', TIMEOUT_MS.request, this.#parts.target())
  }

  /**
   * Starts the work that is due. Call it several times a second. It resolves when those steps have
   * ended, and never rejects.
   */
  async tick(): Promise<void> {
    const isListingDue =
      this.#listedAt === null || this.#parts.clock.now() - this.#listedAt >= LIST_INTERVAL_MS
    const needsFullTask = isListingDue || this.#isFullDue() || this.#failures.has('full')
    await Promise.all([
      this.#run('log', () => this.#ship()),
      needsFullTask && this.#run('full', () => this.#listAndBackUp()),
      this.#mustPrune && this.#run('retention', () => this.#prune()),
    ])
  }

  stop(): void {
    this.#stopped.abort()
    this.#uploader.close()
  }

  /** Runs one step of a task, unless the task is running or pausing. Records a failure. */
  async #run(name: TaskName, step: () => Promise<void>): Promise<void> {
    const { clock, logger } = this.#parts
    const task = this.#tasks[name]
    if (task.isRunning || clock.now() < task.notBefore) return
    task.isRunning = true
    try {
      await step()
    } catch (error) {
      if (this.#stopped.signal.aborted) return
      const why = messageOf(error)
      if (!this.#failures.has(name)) logger.warn({}, `backups (${name}) fail: ${why}`)
      this.#failures.set(name, why)
      task.notBefore = Math.max(task.notBefore, clock.now() + RETRY_MS)
    } finally {
      task.isRunning = false
    }
  }

  #succeeded(name: TaskName): void {
    if (this.#failures.delete(name)) this.#parts.logger.info({}, `backups (${name}) work again`)
  }

  #isFullDue(): boolean {
    const { clock, schedule } = this.#parts
    const base = this.#baseBackup
    if (base === null || this.#requestedAtMs !== null) return true
    // A clock that was set back must not stop the backups.
    const isOld = Math.abs(clock.clusterMs() - base.timeMs) >= schedule.everyMs
    return isOld || this.#logBytes > Math.max(LOG_BYTES_MAX, 2 * base.bytes)
  }

  async #ship(): Promise<void> {
    const shipper = this.#shipper
    if (shipper === null) return
    if (!shipper.isNextEntryCompacted) return shipper.step()

    // Compaction has deleted entries that were not shipped. Only a new full backup can close that
    // gap.
    this.#baseBackup = null
    this.#hasGap = true
  }

  /** Replaces the log shipper with one that begins with the entry after `index`. */
  #shipAfter(index: number): void {
    this.#shipper = new LogShipper(this.#parts, index, batch => this.#putLog(batch))
  }

  async #putLog({ first, index, timeMs, entries }: LogBatch): Promise<void> {
    const { target, label } = this.#parts
    const timeoutMs = TIMEOUT_MS.request + entries.length / BYTES_PER_MS
    const args = [target(), label({ kind: 'log', timeMs, index }), first, entries] as const
    const bytes = await this.#uploader.run('putLog', timeoutMs, ...args)
    this.#logBytes += bytes
    this.#succeeded('log')
  }

  /**
   * Lists the full backups, and makes one if it is due. The listing comes first, so that no copy of
   * the data is made while the storage is down.
   */
  async #listAndBackUp(): Promise<void> {
    const backups = await this.list()
    const target = this.#parts.target()
    this.#isOnOwnDisk = await this.#uploader.run('isOnOwnDisk', TIMEOUT_MS.request, target)

    // After the first listing, log shipping resumes from the newest full backup. Later listings
    // check that the base backup still exists.
    if (this.#listedAt === null) await this.#resume(backups.at(-1))
    else if (backups.every(({ path }) => path !== this.#baseBackup?.path)) this.#baseBackup = null
    this.#listedAt = this.#parts.clock.now()

    if (this.#isFullDue()) await this.#backUp()
    if (this.#baseBackup === null) return
    await this.#parts.record(this.#baseBackup)
    this.#succeeded('full')
  }

  /**
   * Resumes log shipping where the stored log ends. The end is read from the storage itself. The
   * previous leader's progress is not enough, because that leader may have written to a local
   * directory of its own host.
   */
  async #resume(newest: FullBackup | undefined): Promise<void> {
    if (newest === undefined) return
    const { log, target, shippedBefore } = this.#parts
    const end = await this.#uploader.run('logEnd', TIMEOUT_MS.listing, target(), newest.index)
    // The Raft log's `base` is its last compacted entry. It is unrelated to the base backup.
    const { index: compacted } = log.state().base
    this.#hasGap = end.index < compacted
    if (this.#hasGap) return
    // The previous leader may have stored a full backup before it had shipped all earlier entries.
    // Those entries are shipped now, so that a restore can also go to a time shortly before that
    // backup.
    const isLogBehindBackup =
      shippedBefore !== null && compacted <= shippedBefore && shippedBefore < newest.index
    this.#shipAfter(isLogBehindBackup ? shippedBefore : end.index)
    this.#baseBackup = newest
    this.#logBytes = end.bytes
  }

  /** Copies the node's data and uploads it as a full backup. A success makes retention due. */
  async #backUp(): Promise<void> {
    const { writer, clock, record, logger } = this.#parts
    const release = writer.tryAcquire()
    if (release === null) {
      // The writer is busy, because an operator is downloading a backup.
      this.#tasks.full.notBefore = clock.now() + RETRY_MS
      return
    }

    const requestedMs = this.#requestedAtMs
    try {
      const backup = await writer.withCopy(this.#stopped.signal, (path, { index }) => {
        release()
        return this.#putFull(path, index)
      })
      this.#baseBackup = backup
      this.#hasGap = false
      this.#fullFailures = 0
      this.#mustPrune = true
      this.#pruneFailures = 0
      this.#tasks.retention.notBefore = Number.NEGATIVE_INFINITY
      logger.info(backup, 'backup stored and verified')
      await record(backup)
      if (this.#requestedAtMs === requestedMs) this.#requestedAtMs = null
    } catch (error) {
      this.#tasks.full.notBefore = clock.now() + pauseAfter(++this.#fullFailures, FULL_PAUSES)
      throw error
    } finally {
      release()
    }
  }

  async #putFull(path: string, index: number): Promise<FullBackup> {
    const { target, label, clock, sizeOf } = this.#parts
    const fields = { kind: 'full', timeMs: clock.clusterMs(), index } as const

    // If log shipping has not begun or cannot continue, it starts anew after this backup.
    if (this.#shipper?.isNextEntryCompacted !== false) {
      this.#baseBackup = null
      this.#shipAfter(index)
      this.#succeeded('log')
    }
    this.#logBytes = 0

    const timeoutMs = TIMEOUT_MS.full + (await sizeOf(path)) / BYTES_PER_MS
    // Node's timers accept at most 31 bits.
    const limitMs = Math.min(timeoutMs, 2 ** 31 - 1)
    return this.#inOwnProcess(uploader =>
      uploader.run('putFull', limitMs, target(), label(fields), path),
    )
  }

  async #prune(): Promise<void> {
    const { target, clock, schedule } = this.#parts
    this.#mustPrune = false
    const sinceMs = clock.clusterMs() - schedule.keepMs
    try {
      await this.#inOwnProcess(uploader =>
        uploader.run('prune', TIMEOUT_MS.prune, target(), sinceMs),
      )
    } catch (error) {
      this.#mustPrune = true
      this.#tasks.retention.notBefore =
        clock.now() + pauseAfter(++this.#pruneFailures, PRUNE_PAUSES)
      throw error
    }
    this.#succeeded('retention')
  }

  /** Runs long work in a process of its own, so that log shipping does not wait for it. */
  async #inOwnProcess<Result>(work: (uploader: Uploader) => Promise<Result>): Promise<Result> {
    const { signal } = this.#stopped
    signal.throwIfAborted()
    const uploader = this.#parts.startUploader(false)
    const close = () => uploader.close()
    signal.addEventListener('abort', close)
    try {
      return await work(uploader)
    } finally {
      signal.removeEventListener('abort', close)
      close()
    }
  }
}
