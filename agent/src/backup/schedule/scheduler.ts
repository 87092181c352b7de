/**
 * Runs scheduled backups. Every member has a `Scheduler`, which follows the schedule in the ledger
 * and starts a `BackupJob` while its node leads. A series is the cluster's folder at the
 * destination, and to ship the log is to upload its new entries there. The schedule and the series are two records of the ledger, `SCHEDULE_LINE`
 * and `SERIES_LINE`. The key file is the host's `certificates.key`; one of its keys encrypts the S3
 * credentials.
 *
 *     setup.ts               lets the voters test the destination, then stores the schedule
 *     backup-job.ts          makes a full backup when one is due, then deletes old files
 *     log-shipper.ts         ships the entries since then, every few seconds
 *     uploader.ts, tasks.ts  encrypt, upload and read back, in child processes
 *
 * The progress of shipping is not written to the Raft log. Each such entry would have to be shipped
 * in turn, so even an idle cluster would never stop uploading. A new leader lists the destination
 * instead, and continues where the files end. For that, the new leader must still have the entries
 * that are not shipped yet. So the leader announces the last shipped index, and no voter compacts
 * the entries after that index. If the entries are gone nevertheless, the leader makes a full
 * backup at once.
 *
 * A deposed leader may go on shipping for a moment. That is safe, because it ships only committed
 * entries, and log files may overlap.
 *
 * What must never happen: the cluster waits for the storage; a file is deleted that a restore
 * within the retention time needs; a file of another series is touched.
 */

import { readFileSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { obtainKey } from '../../access/key-file/feature.ts'
import type { Cancel } from '../../lib/os/clock.ts'
import { decodeText } from '../../lib/os/files.ts'
import { ByteReader, ByteWriter, decodeOrNull } from '../../lib/pure/bytes.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { readKeyFile } from '../../platform/key-file.ts'
import { asLogIndex, type NodeId } from '../../raft/types.ts'
import type { Agent } from '../../server/feature.ts'
import { isRenewal } from '../../store/api/kv/command.ts'
import { NOTICE } from '../../store/api/notices.ts'
import type { Label } from '../archive/archive.ts'
import { ARCHIVE_FORMAT, type FullBackup } from '../archive/names.ts'
import type { BackupWriter } from '../backup-writer.ts'
import type { BackupsStatus, StoredSchedule } from './api-types.ts'
import { BackupJob } from './backup-job.ts'
import { engineProblem, listBackupProblems } from './problems.ts'
import {
  decryptStorageAccess,
  newSeries,
  readSchedule,
  readSeries,
  SCHEDULE_LINE,
  SERIES_LINE,
  type StoredSeries,
} from './stored.ts'
import type { MountCheck } from './tasks.ts'
import { UploaderProcess } from './uploader.ts'

const TICK_MS = 250
/**
 * The interval at which the leader announces its progress. At the same interval, a voter that lacks
 * the key for the S3 credentials asks the other members for it.
 */
const ANNOUNCE_MS = 2_000

export class Scheduler {
  readonly agent: Agent
  readonly #writer: BackupWriter
  #schedule: StoredSchedule | null = null
  #series: StoredSeries | null = null
  /** The leader's job. Its `key` names the term, series and schedule for which it was started. */
  #running: { readonly key: string; readonly job: BackupJob } | null = null
  /** The last entry that is known to be shipped. */
  #shipped: number | null = null
  #announcedAt = Number.NEGATIVE_INFINITY
  /** The id of the key for the S3 credentials, once this node is known to have that key. */
  #heldKeyId: string | null = null
  #stopTicking: Cancel | null = null

  constructor(agent: Agent, writer: BackupWriter) {
    this.agent = agent
    this.#writer = writer
  }

  /** @returns a function that stops the scheduler */
  start(): Cancel {
    const { ledger, peers } = this.agent
    peers.onNotice((from, notice) => this.#onNotice(from, notice))
    const stopFollowing = ledger.onChange(() => this.refresh())
    this.refresh()
    return () => {
      stopFollowing()
      this.#stopTicking?.()
      this.#endJob()
    }
  }

  /** Reads the ledger again. Without a schedule no timer runs. */
  refresh(): void {
    const { ledger, clock, stopping } = this.agent
    if (stopping.aborted) return
    const series = readSeries(ledger)
    if (series?.folder !== this.#series?.folder) this.#shipped = null
    this.#series = series
    this.#schedule = readSchedule(ledger)
    if (this.#schedule !== null) this.#stopTicking ??= clock.every(TICK_MS, () => this.#tick())
    else {
      this.#stopTicking?.()
      this.#stopTicking = null
    }
    this.#tick()
  }

  /** The running job, or null unless this node makes the backups. */
  get job(): BackupJob | null {
    return this.#running?.job ?? null
  }

  status(): BackupsStatus {
    const { identity, clock } = this.agent
    const { credentials: _sealed, ...schedule } = this.#schedule ?? { credentials: null }
    return {
      schedule:
        'place' in schedule
          ? { ...schedule, isLocal: schedule.isLocal || this.job?.isOnOwnDisk === true }
          : null,
      series: this.#series?.folder ?? null,
      node: identity.nodeId,
      nowMs: clock.clusterMs(),
      last: this.#series?.last ?? null,
      isBusy: this.job?.isBusy ?? false,
      shippedIndex: this.job?.shipped ?? null,
      unshippedMs: this.job?.unshippedMs ?? 0,
      problems: this.problems(),
    }
  }

  problems(): BackupsStatus['problems'] {
    const snapshotProblem = this.agent.node.status().engine?.snapshotProblem
    const problems = this.#scheduleProblems()
    if (!snapshotProblem) return problems
    return [...problems, engineProblem(`${this.agent.identity.nodeId}: ${snapshotProblem}`)]
  }

  #scheduleProblems(): BackupsStatus['problems'] {
    const { identity, clock, node } = this.agent
    const schedule = this.#schedule
    const series = this.#series
    // A member that is still catching up reports nothing, because its ledger is outdated.
    if (schedule === null || series === null || !node.status().ready) return []
    const failures = this.job?.failures() ?? new Map()
    return listBackupProblems({
      schedule,
      series,
      failures,
      node: identity.nodeId,
      nowMs: clock.clusterMs(),
    })
  }

  /** Starts, drives or ends the job, and keeps unshipped log entries from being compacted. */
  #tick(): void {
    const { node, ledger, clock, logReader } = this.agent
    const { role, term, id, members, quarantine } = node.status()
    const schedule = this.#schedule
    const series = this.#series

    // Only the leader runs a job, and not while it is in quarantine because its data differs from
    // the majority's. A new term, series or schedule replaces the job.
    const leads = schedule !== null && role === 'leader' && quarantine === null
    const key = `${term} ${series?.folder} ${ledger.get(SCHEDULE_LINE)}`
    if (!leads || key !== this.#running?.key) this.#endJob()
    if (leads && series !== null) this.#running ??= { key, job: this.#newJob(schedule, series) }
    void this.job?.tick()
    this.#shipped = this.job?.shipped ?? this.#shipped

    // A member that may become the leader must not compact entries that are not shipped yet.
    const mayLead =
      schedule !== null && members.some(member => member.id === id && member.role !== 'edge')
    logReader.needsAfter = mayLead ? asLogIndex(this.#shipped ?? 0) : null

    if (!mayLead || clock.now() - this.#announcedAt < ANNOUNCE_MS) return
    this.#announcedAt = clock.now()
    void this.#prefetchKey(schedule)
    if (leads) void this.#announceProgress().catch(() => null)
  }

  /**
   * Fetches the key that decrypts the S3 credentials, while this node is still a follower. Later
   * may be too late: if only the leader has the key and then fails, the next leader cannot get it.
   */
  async #prefetchKey({ credentials }: StoredSchedule): Promise<void> {
    const id = credentials?.keyId ?? null
    // Members pass keys only with the key-value engine.
    if (id === null || id === this.#heldKeyId || this.agent.engine.kind !== 'keys') return
    if (await obtainKey(this.agent, id).catch(() => false)) this.#heldKeyId = id
  }

  /**
   * Tells the other voters how far the log is shipped. If the cluster has a schedule but no series,
   * as after a restore, this method creates the series instead.
   */
  async #announceProgress(): Promise<void> {
    const { node, ledger, peers, identity, clock } = this.agent
    if (this.#series === null) {
      const value = newSeries(identity.clusterId, clock.clusterMs())
      await ledger.change([{ name: SERIES_LINE, value, ifValue: ledger.get(SERIES_LINE) }])
    } else if (this.#shipped !== null) {
      // A notice is a message without a response. This one is a type byte and the shipped index.
      const notice = new ByteWriter().u8(NOTICE.logShipped).f64(this.#shipped).view()
      for (const { id, role } of node.status().members) {
        if (role !== 'edge' && id !== identity.nodeId) peers.notify(id, notice)
      }
    }
  }

  /** Takes note of how far the leader has shipped the log. */
  #onNotice(from: NodeId, notice: Uint8Array): void {
    if (notice[0] !== NOTICE.logShipped || from !== this.agent.node.status().leader) return
    const read = (bytes: Uint8Array) => asLogIndex(new ByteReader(bytes, 1).f64())
    this.#shipped = decodeOrNull(read, notice) ?? this.#shipped
  }

  #endJob(): void {
    this.job?.stop()
    this.#running = null
  }

  #newJob(schedule: StoredSchedule, { folder }: StoredSeries): BackupJob {
    const { config, log, clock, logger, node, engine } = this.agent
    const { keyFile } = config.certificates
    return new BackupJob({
      schedule,
      log,
      clock,
      logger,
      writer: this.#writer,
      shippedBefore: this.#shipped,
      skippedEntries: config.skippedEntries,
      appliedIndex: () => node.status().appliedIndex,
      // A session's renewal in the key-value engine (`keys`) is not worth an upload of its
      // own.
      isIdle: command => engine.kind === 'keys' && isRenewal(command),
      target: () => ({
        // `access` is the destination with its decrypted credentials. `recipient` is the public key
        // for which the backups are encrypted.
        access: decryptStorageAccess(schedule, keyFile),
        series: folder,
        recipient: schedule.recipient,
        share: this.#mountCheckOf(schedule),
      }),
      label: fields => this.#label(fields),
      sizeOf: async path => (await stat(path)).size,
      startUploader: isUrgent => new UploaderProcess(isUrgent),
      record: backup => this.#record(folder, backup),
    })
  }

  /**
   * Returns the input for the check that the destination's network file system is mounted. Returns
   * null for a bucket, and for a directory on the hosts' own disks (`isLocal`).
   */
  #mountCheckOf({ place, isLocal }: StoredSchedule): MountCheck | null {
    const { inMemory, raftDir } = this.agent.config
    if (place.kind !== 'directory' || isLocal) return null
    return {
      dataDirectory: inMemory ? null : raftDir,
      lastBackup: this.#series?.last?.path ?? null,
    }
  }

  /**
   * Returns what a backup file holds besides its data. Log files carry the key file too, because
   * `rotate` may add keys between two full backups.
   */
  #label(fields: Pick<Label['manifest'], 'kind' | 'timeMs' | 'index'>): Label {
    const { config, identity, version } = this.agent
    const { clusterId: cluster, nodeId: node } = identity
    const keys = readKeyFile(config.certificates.keyFile)
    const agentJson =
      fields.kind === 'full' && parsedOrNull(() => decodeText(readFileSync(config.file)))
    return {
      manifest: { format: ARCHIVE_FORMAT, cluster, node, version, ...fields },
      keyFile: keys.map(key => key.line()).join(''),
      agentJson: agentJson || '',
    }
  }

  /**
   * Records a full backup in the ledger as the newest one. Does nothing if the series has changed,
   * or if a later backup is already recorded.
   */
  async #record(folder: string, last: FullBackup): Promise<void> {
    const { ledger } = this.agent
    const series = readSeries(ledger)
    // The ledger refuses the edit below if the record no longer has this value.
    const ifValue = ledger.get(SERIES_LINE)
    if (series?.folder !== folder || (series.last?.index ?? -1) > last.index) return
    const { path, bytes, timeMs, index } = last
    if (series.last?.path === path) return

    const value = JSON.stringify({ ...series, last: { path, bytes, timeMs, index } })
    await ledger.change([{ name: SERIES_LINE, value, ifValue }])
    this.refresh()
  }
}
