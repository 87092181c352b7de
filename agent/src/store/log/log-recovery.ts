import { join } from 'node:path'
import { UnreadableFile } from '../../lib/os/files.ts'
import { DecodeError } from '../../lib/pure/bytes.ts'
import { type Identity, ZERO_POSITION } from '../../raft/types.ts'
import type { Disk, DiskFile } from './disk.ts'
import {
  decodeSegmentHead,
  frameSalt,
  SEGMENT_HEAD_BYTES,
  type SegmentHead,
  UnknownFormat,
} from './log-format.ts'
import { LogMetadata } from './log-metadata.ts'
import { UnusableData, type UnusableReason } from './log-store.ts'
import {
  createSegment,
  type ScanResult,
  SegmentTail,
  scanSegment,
  segmentName,
  segmentNumbers,
} from './segment.ts'

/** A log whose frames are all verified, ready for appending. */
export interface OpenLog {
  readonly metadata: LogMetadata
  /** Open files by segment number, the last segment included. */
  readonly files: Map<number, DiskFile>
  /** The segment that frames are appended to. */
  tail: SegmentTail
  /** Sequence number of the next frame. */
  sequence: number
}

/**
 * Reads and verifies the whole log in a directory, or creates an empty one. It changes files only
 * to cut off an incomplete last frame (rule C4), and to delete files that an interrupted compaction
 * has left. If it rejects, all files are closed.
 * @throws UnusableData with file and offset (rules C5 and C9)
 */
export async function recoverLog(
  disk: Disk,
  directory: string,
  { identity, mustExist }: { readonly identity: Identity; readonly mustExist: boolean },
): Promise<OpenLog> {
  // A file name that the previous process left may not be durable yet.
  await disk.syncDirectory(directory)
  const segments = segmentNumbers(await disk.list(directory))
  const files = new Map<number, DiskFile>()
  try {
    if (segments.length === 0) {
      if (mustExist) {
        throw new UnusableData(
          'lost',
          `${directory} holds no log, but this node has voted before. ${adviceFor(identity)}`,
        )
      }
      const head = { segment: 1, sequence: 1, identity, start: ZERO_POSITION }
      const tail = await createSegment(disk, directory, head)
      files.set(1, tail.file)
      const metadata = new LogMetadata()
      metadata.startSegment(1)
      return { metadata, files, tail, sequence: 1 }
    }
    // An interrupted compaction leaves a gap in the numbers. The files before the gap are not needed.
    const oldest = segments.findLastIndex((segment, at) => segments[at - 1] !== segment - 1)
    for (const segment of segments.slice(oldest)) {
      files.set(segment, await disk.open(join(directory, segmentName(segment)), 'existing'))
    }
    const log = await new Recovery(disk, directory, identity).run(files)
    for (const segment of segments.slice(0, oldest).reverse()) {
      await disk.remove(join(directory, segmentName(segment)))
      await disk.syncDirectory(directory)
    }
    return log
  } catch (cause) {
    for (const file of files.values()) await file.close()
    throw cause
  }
}

function adviceFor({ nodeId }: Identity): string {
  return (
    "Restore it from this node's own disk, or remove the node from the cluster " +
    `(raft-nginx remove ${nodeId}), delete its data and let it join again`
  )
}

/** After a failed read the segment is read again in parts of this size. Disks lose whole blocks. */
const BLOCK_BYTES = 4096

interface SegmentContent {
  /** Blocks that the disk cannot read are 0xff, which is no valid frame. */
  readonly bytes: Uint8Array
  /** the first of these blocks, and a text for the error; null if there is none */
  readonly lost: { readonly at: number; readonly why: string } | null
}

async function readSegment(file: DiskFile): Promise<SegmentContent> {
  const size = await file.size()
  const whole = await readable(file, 0, size)
  if (whole !== null) return { bytes: whole, lost: null }
  const bytes = new Uint8Array(size).fill(0xff)
  const lost: number[] = []
  for (let at = 0; at < size; at += BLOCK_BYTES) {
    const block = await readable(file, at, Math.min(BLOCK_BYTES, size - at))
    if (block === null) lost.push(at)
    else bytes.set(block, at)
  }
  const [at] = lost
  // The second attempt may succeed.
  if (at === undefined) return { bytes, lost: null }
  const why = `the disk cannot read ${lost.length} of its blocks, the first at offset ${at}`
  return { bytes, lost: { at, why } }
}

async function readable(file: DiskFile, at: number, length: number): Promise<Uint8Array | null> {
  try {
    return await file.read(at, length)
  } catch (error) {
    if (error instanceof UnreadableFile) return null
    throw error
  }
}

/** Reads all segments, the oldest first. */
class Recovery {
  readonly #disk: Disk
  readonly #directory: string
  readonly #identity: Identity
  #metadata = new LogMetadata()
  /** Sequence number of the next frame; null before the first segment, whose number can be above 1. */
  #sequence: number | null = null
  /** Offset of the last frame in the current segment. */
  #lastFrame = SEGMENT_HEAD_BYTES

  constructor(disk: Disk, directory: string, identity: Identity) {
    this.#disk = disk
    this.#directory = directory
    this.#identity = identity
  }

  async run(files: Map<number, DiskFile>): Promise<OpenLog> {
    for (const [segment, file] of files) {
      const { bytes, end } = await this.#scanFile(segment, file)
      this.#sequence = end.sequence
      if (end.kind === 'whole' && end.last === 'sealed') {
        if (!files.has(segment + 1)) break
        if (!files.has(segment + 2)) await this.#rewriteLastFrame(file, bytes, end.end)
        continue
      }
      if (!this.#metadata.hasKnownStart) break
      await this.#dropUnused(segment + 1, files, end)
      const tail = await this.#tail(segment, file, { bytes, end })
      return { metadata: this.#metadata, files, tail, sequence: end.sequence }
    }
    const [oldest = 1] = files.keys()
    const missing = this.#metadata.hasKnownStart ? oldest + files.size : oldest - 1
    throw new UnusableData(
      'lost',
      `${this.#directory}: segment ${missing} is missing (${segmentName(missing)}). ${adviceFor(this.#identity)}`,
    )
  }

  async #tail(
    segment: number,
    file: DiskFile,
    { bytes, end }: { bytes: Uint8Array; end: Exclude<ScanResult, { kind: 'damaged' }> },
  ): Promise<SegmentTail> {
    const isTorn = end.kind === 'torn'
    if (isTorn) await file.truncate(end.end)
    else await this.#rewriteLastFrame(file, bytes, end.end)
    return new SegmentTail(segment, file, { end: end.end, size: isTorn ? end.end : bytes.length })
  }

  /**
   * Writes the last frame again. If the previous process died during its last write, or after a
   * failed fsync, the frame may be readable from the page cache although it is not on the disk.
   */
  async #rewriteLastFrame(file: DiskFile, bytes: Uint8Array, end: number): Promise<void> {
    await file.write(bytes.subarray(this.#lastFrame, end), this.#lastFrame)
  }

  async #scanFile(segment: number, file: DiskFile) {
    const { bytes, lost } = await readSegment(file)
    if (lost?.at === 0) throw this.#unusable(segment, 0, lost.why)
    const end = this.#scan(segment, bytes)
    if (end.kind === 'damaged') throw this.#unusable(segment, end.at, lost?.why ?? end.why)
    // Not an interrupted write: the frame that is lost may have been acknowledged.
    if (end.kind === 'torn' && lost !== null) throw this.#unusable(segment, end.end, lost.why)
    return { bytes, end }
  }

  #scan(segment: number, bytes: Uint8Array): ScanResult {
    const head = this.#head(segment, bytes)
    if (this.#sequence === null) this.#metadata = new LogMetadata(head.start)
    else this.#requireContinuation(head, this.#sequence)
    this.#metadata.startSegment(segment)
    this.#lastFrame = SEGMENT_HEAD_BYTES
    const first = { sequence: head.sequence, salt: frameSalt(this.#identity) }
    return scanSegment(bytes, first, (summary, at, end) => {
      this.#metadata.checkFrame(summary)
      this.#metadata.addFrame(summary, { segment, at, end })
      this.#lastFrame = at
    })
  }

  #requireContinuation({ segment, sequence, start }: SegmentHead, expected: number): void {
    if (sequence !== expected) {
      const why = `begins with frame ${sequence}, but the segment before ends with frame ${expected - 1}`
      throw this.#unusable(segment, 0, why, 'lost')
    }
    const { last } = this.#metadata
    if (start.index === last.index && start.term === last.term) return
    const why = `begins after entry ${start.index}, but the segment before ends with entry ${last.index}`
    throw this.#unusable(segment, 0, why, 'lost')
  }

  /**
   * A new segment file is created before the last frame of the previous one is written (see
   * `#startNextSegment`). A crash between the two leaves an empty file, which is deleted here.
   */
  async #dropUnused(
    segment: number,
    files: Map<number, DiskFile>,
    before: { readonly end: number },
  ): Promise<void> {
    const file = files.get(segment)
    if (file === undefined) return
    const head = await readable(file, 0, SEGMENT_HEAD_BYTES)
    this.#head(segment, head ?? new Uint8Array(SEGMENT_HEAD_BYTES))
    if (files.has(segment + 1) || (await file.size()) > SEGMENT_HEAD_BYTES) {
      throw this.#unusable(
        segment - 1,
        before.end,
        'the last frame is missing, but later segments exist',
      )
    }
    files.delete(segment)
    await file.close()
    await this.#disk.remove(join(this.#directory, segmentName(segment)))
    await this.#disk.syncDirectory(this.#directory)
  }

  #head(segment: number, bytes: Uint8Array): SegmentHead {
    const head = this.#decodeHead(segment, bytes)
    const { clusterId, nodeId, incarnation } = head.identity
    const own = this.#identity
    if (clusterId !== own.clusterId || nodeId !== own.nodeId || incarnation !== own.incarnation) {
      const owner = `node ${nodeId} of cluster ${clusterId}, incarnation ${incarnation}`
      throw this.#unusable(segment, 0, `belongs to ${owner}`, 'identity')
    }
    if (head.segment !== segment) {
      throw this.#unusable(segment, 0, `the file contains segment ${head.segment}`, 'lost')
    }
    return head
  }

  #decodeHead(segment: number, bytes: Uint8Array): SegmentHead {
    try {
      return decodeSegmentHead(bytes)
    } catch (cause) {
      if (cause instanceof DecodeError) throw this.#unusable(segment, 0, cause.message)
      if (cause instanceof UnknownFormat) {
        throw this.#unusable(segment, 0, cause.message, 'identity')
      }
      throw cause
    }
  }

  #unusable(
    segment: number,
    offset: number,
    why: string,
    reason: UnusableReason = 'damage',
  ): UnusableData {
    const path = join(this.#directory, segmentName(segment))
    return new UnusableData(reason, `${path}, offset ${offset}: ${why}`)
  }
}
