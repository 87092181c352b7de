import { join } from 'node:path'
import { AssertionError, assert } from '../../lib/pure/assert.ts'
import { DecodeError } from '../../lib/pure/bytes.ts'
import {
  asLogIndex,
  type Entry,
  type Identity,
  type LogIndex,
  type LogPosition,
  type SnapshotHeader,
} from '../../raft/types.ts'
import { type Disk, type DiskFile, makeDirectoryDurably, systemDisk } from './disk.ts'
import { encodeFrame, type FrameSummary, frameSalt } from './log-format.ts'
import {
  batchFrame,
  compactionFrame,
  type EntrySpan,
  emptyFrame,
  installEndFrame,
  installStartFrame,
} from './log-metadata.ts'
import { type OpenLog, recoverLog } from './log-recovery.ts'
import { type LogBatch, type LogState, type LogStore, UnusableData } from './log-store.ts'
import { createSegment, decodeEntryRange, segmentName } from './segment.ts'

/** Settings of a `SegmentLogStore`. */
export interface SegmentLogOptions {
  /** Directory for the log alone. Created if missing. */
  readonly directory: string
  /** The node has been in a cluster before, so a missing log means lost data. Default: false. */
  readonly mustExist?: boolean
  /** A new segment begins when the current one has reached this size. Default: 64 MiB. */
  readonly segmentBytes?: number
  /** Default: the disk of this host. */
  readonly disk?: Disk
}

/** An open log with its owner and the lock on its directory. */
interface OwnedLog extends OpenLog {
  readonly identity: Identity
  readonly salt: number
  readonly lock: { release(): void }
}

/** The log on disk: segment files of frames. Each batch is one frame, durable when its write returns. */
export class SegmentLogStore implements LogStore {
  readonly #directory: string
  readonly #mustExist: boolean
  readonly #segmentBytes: number
  readonly #disk: Disk
  #log: OwnedLog | null = null
  /** The first failed write. After it every call fails (rule C6). */
  #failure: unknown = null
  #persisting = false
  /** The last write; the next one waits for it. */
  #writing: Promise<void> = Promise.resolve()
  /** The last deletion of files; the next one waits for it. */
  #deleting: Promise<void> = Promise.resolve()
  readonly #reading = new Set<Promise<unknown>>()
  /** Calls that use the files. `close` waits for them. */
  readonly #running = new Set<Promise<unknown>>()

  constructor(options: SegmentLogOptions) {
    const { directory, mustExist = false, segmentBytes = 64 * 2 ** 20, disk = systemDisk } = options
    this.#directory = directory
    this.#mustExist = mustExist
    this.#segmentBytes = segmentBytes
    this.#disk = disk
  }

  async open(identity: Identity): Promise<LogState> {
    assert(this.#log === null && this.#failure === null, 'a log store is opened once')
    await makeDirectoryDurably(this.#disk, this.#directory)
    const lock = this.#disk.lock(join(this.#directory, 'owner.lock'))
    if (lock === null)
      throw new UnusableData('owner', `${this.#directory}: in use by another process`)
    try {
      const log = await recoverLog(this.#disk, this.#directory, {
        identity,
        mustExist: this.#mustExist,
      })
      this.#log = { ...log, identity, salt: frameSalt(identity), lock }
      return log.metadata.state()
    } catch (cause) {
      lock.release()
      throw cause
    }
  }

  state(): LogState {
    return this.#requireOpen().metadata.state()
  }

  bytesAfter(index: LogIndex): number {
    return this.#requireOpen().metadata.bytesAfter(index)
  }

  persist(batch: LogBatch): Promise<void> {
    return this.#track(this.#persist(batch))
  }

  read(from: LogIndex, upTo: LogIndex, bytesMax: number): Promise<readonly Entry[]> {
    const read = this.#track(this.#read(from, upTo, bytesMax))
    this.#reading.add(read)
    const done = () => void this.#reading.delete(read)
    read.then(done, done)
    return read
  }

  compact(base: LogPosition): Promise<void> {
    return this.#track(
      this.#writeFrame(log => compactionFrame(log.metadata, base)).then(() =>
        this.#deleteUnneededFiles(),
      ),
    )
  }

  beginInstall(header: SnapshotHeader): Promise<void> {
    return this.#track(this.#writeFrame(log => installStartFrame(log.metadata, header)))
  }

  finishInstall(header: SnapshotHeader): Promise<void> {
    return this.#track(
      this.#writeFrame(log => installEndFrame(log.metadata, header)).then(() =>
        this.#deleteUnneededFiles(),
      ),
    )
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.#running)
    const log = this.#log
    if (log === null) return
    this.#log = null
    try {
      if (this.#failure === null)
        await this.#write(log, emptyFrame('closed', log.metadata.hardState), [])
    } finally {
      for (const file of log.files.values()) await file.close()
      log.lock.release()
    }
  }

  async #persist(batch: LogBatch): Promise<void> {
    if (this.#failure !== null) throw this.#failure
    if (this.#persisting) this.#fail(new AssertionError('one persist runs at a time'))
    this.#persisting = true
    await this.#writeFrame(() => batchFrame(batch), batch.entries)
    this.#persisting = false
  }

  /**
   * Appends the frame that `plan` returns, if any. `plan` runs when all earlier writes are done, so
   * it sees their result.
   */
  #writeFrame(
    plan: (log: OwnedLog) => FrameSummary | null,
    entries: readonly Entry[] = [],
  ): Promise<void> {
    const write = async () => {
      if (this.#failure !== null) throw this.#failure
      try {
        const log = this.#requireOpen()
        const summary = plan(log)
        if (summary === null) return
        log.metadata.checkFrame(summary)
        if (log.tail.end >= this.#segmentBytes) await this.#startNextSegment(log)
        await this.#write(log, summary, entries)
      } catch (cause) {
        this.#fail(cause)
      }
    }
    this.#writing = this.#writing.then(write, write)
    return this.#writing
  }

  #fail(cause: unknown): never {
    this.#failure ??= cause
    throw cause
  }

  /**
   * Deletes the files that are not needed any more, the newest first. If a crash interrupts this,
   * the older files are separated from the log by a gap in the numbers, and the next start does not
   * begin with them.
   */
  #deleteUnneededFiles(): Promise<void> {
    const drop = async () => {
      if (this.#failure !== null) throw this.#failure
      const log = this.#requireOpen()
      const needed = log.metadata.firstNeededSegment()
      const unneeded = [...log.files].filter(([segment]) => segment < needed)
      if (unneeded.length === 0) return
      try {
        await this.#deleteFiles(log, unneeded)
      } catch (cause) {
        this.#fail(new Error('cannot delete old log segments', { cause }))
      }
    }
    this.#deleting = this.#deleting.then(drop, drop)
    return this.#deleting
  }

  async #deleteFiles(
    log: OwnedLog,
    files: readonly (readonly [number, DiskFile])[],
  ): Promise<void> {
    for (const [segment] of files) log.files.delete(segment)
    for (const [segment] of [...files].reverse()) {
      await this.#disk.remove(join(this.#directory, segmentName(segment)))
      await this.#disk.syncDirectory(this.#directory)
    }
    // Reads that have begun still use these files.
    await Promise.allSettled(this.#reading)
    for (const [, file] of files) await file.close()
  }

  async #write(log: OwnedLog, summary: FrameSummary, entries: readonly Entry[]): Promise<void> {
    const { sequence, salt } = log
    const place = await log.tail.append(encodeFrame(summary, entries, { sequence, salt }))
    log.sequence = sequence + 1
    log.metadata.addFrame(summary, place)
  }

  /**
   * Creates the next segment before the frame that seals the current one. So a sealed segment
   * without a successor proves that a file was lost.
   */
  async #startNextSegment(log: OwnedLog): Promise<void> {
    const { identity, sequence } = log
    const segment = log.tail.number + 1
    const head = { segment, sequence: sequence + 1, identity, start: log.metadata.last }
    const next = await createSegment(this.#disk, this.#directory, head)
    log.files.set(segment, next.file)
    await this.#write(log, emptyFrame('sealed', log.metadata.hardState), [])
    log.metadata.startSegment(segment)
    log.tail = next
  }

  async #read(from: LogIndex, upTo: LogIndex, bytesMax: number): Promise<readonly Entry[]> {
    const log = this.#requireOpen()
    const entries: Entry[] = []
    let bytes = 0
    // Look up the files now: a compaction may remove them from the map while they are read.
    const spans = log.metadata.spans(from, upTo)
    const places = spans.map(span => ({ span, file: log.files.get(span.segment) }))
    for (const { span, file } of places) {
      const wanted = {
        from: asLogIndex(Math.max(from, span.first)),
        upTo: asLogIndex(Math.min(upTo, span.last)),
      }
      for (const entry of await this.#readSpan({ span, file, salt: log.salt }, wanted)) {
        bytes += entry.payload.length
        if (bytes > bytesMax && entries.length > 0) return copyPayloads(entries)
        entries.push(entry)
      }
    }
    return copyPayloads(entries)
  }

  async #readSpan(
    { span, file, salt }: { span: EntrySpan; file: DiskFile | undefined; salt: number },
    wanted: { from: LogIndex; upTo: LogIndex },
  ): Promise<Entry[]> {
    const { segment, at, end } = span
    const where = `${join(this.#directory, segmentName(segment))}, offset ${at}`
    try {
      if (file === undefined) throw new DecodeError('the segment file is not open')
      const bytes = await file.read(at, end - at)
      if (bytes.length < end - at) throw new DecodeError('the file is too short')
      const entries = decodeEntryRange(bytes, salt, wanted)
      const isComplete = entries.length === wanted.upTo - wanted.from + 1
      if (!isComplete) throw new DecodeError(`entries ${wanted.from} to ${wanted.upTo} are missing`)
      return entries
    } catch (cause) {
      throw new Error(`cannot read the log: ${where}`, { cause })
    }
  }

  #requireOpen(): OwnedLog {
    assert(this.#log !== null, 'the log is open')
    return this.#log
  }

  #track<Result>(call: Promise<Result>): Promise<Result> {
    this.#running.add(call)
    const done = () => void this.#running.delete(call)
    call.then(done, done)
    return call
  }
}

/** Copies the payloads into one buffer, so that an entry keeps no surrounding file data in memory. */
function copyPayloads(entries: readonly Entry[]): Entry[] {
  let size = 0
  for (const { payload } of entries) size += payload.length
  const bytes = new Uint8Array(size)
  let at = 0
  return entries.map(({ index, term, kind, payload }) => {
    const start = at
    at += payload.length
    bytes.set(payload, start)
    return { index, term, kind, payload: bytes.subarray(start, at) }
  })
}
