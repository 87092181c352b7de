import { join } from 'node:path'
import { bufferOf } from '../../lib/os/buffers.ts'
import { AssertionError } from '../../lib/pure/assert.ts'
import { ByteReader, DecodeError } from '../../lib/pure/bytes.ts'
import type { Entry, LogIndex } from '../../raft/types.ts'
import { type Disk, type DiskFile, writeFileDurably } from './disk.ts'
import {
  decodeEntries,
  decodeFrameHeader,
  decodeSummary,
  encodeSegmentHead,
  FRAME_HEADER_BYTES,
  type FrameStamp,
  type FrameSummary,
  findFrameMagic,
  isBodyWhole,
  SEGMENT_HEAD_BYTES,
  type SegmentHead,
} from './log-format.ts'
import type { FrameLocation } from './log-metadata.ts'

/**
 * Segment files grow in steps of 256 KiB, filled with zeros: a write that changes the file size
 * also costs a write to the file system's journal. Measured: 0.6 times the commit time of a file
 * that grows with each frame.
 */
const GROWTH_BYTES = 262_144

/** For example `0000000007.log`. Padded, so that names sort like numbers (rule C10). */
export function segmentName(segment: number): string {
  return `${String(segment).padStart(10, '0')}.log`
}

/** Segment numbers among the file names of a directory, ascending. Other names are ignored. */
export function segmentNumbers(names: readonly string[]): number[] {
  const segments = names.filter(name => /^\d{10}\.log$/.test(name))
  return segments.map(name => Number.parseInt(name, 10)).sort((a, b) => a - b)
}

/** The last segment, which frames are appended to. */
export class SegmentTail {
  readonly number: number
  readonly file: DiskFile
  /** Offset of the next frame. Only zeros follow. */
  #end: number
  #size: number

  /** @param extent size of the file, and end of its last frame */
  constructor(number: number, file: DiskFile, extent: { end: number; size: number }) {
    this.number = number
    this.file = file
    this.#end = extent.end
    this.#size = extent.size
  }

  get end(): number {
    return this.#end
  }

  /** Appends a frame and returns its place when it is durable. Must not be called again after a rejection (rule C6). */
  async append(frame: Uint8Array): Promise<FrameLocation> {
    const at = this.#end
    const end = at + frame.length
    let bytes = frame
    // Zeros behind a large frame would save little, and adding them copies the frame.
    if (frame.length >= GROWTH_BYTES) this.#size = Math.max(this.#size, end)
    else if (end > this.#size) {
      this.#size = Math.ceil(end / GROWTH_BYTES) * GROWTH_BYTES
      bytes = new Uint8Array(this.#size - at)
      bytes.set(frame)
    }
    try {
      await this.file.write(bytes, at)
    } catch (cause) {
      throw new Error(`cannot append to log segment ${this.number}`, { cause })
    }
    this.#end = end
    return { segment: this.number, at, end }
  }
}

/** Creates a segment without frames. File name and head are durable when it resolves. */
export async function createSegment(
  disk: Disk,
  directory: string,
  head: SegmentHead,
): Promise<SegmentTail> {
  const path = join(directory, segmentName(head.segment))
  try {
    await writeFileDurably(disk, path, encodeSegmentHead(head))
    const file = await disk.open(path, 'existing')
    return new SegmentTail(head.segment, file, {
      end: SEGMENT_HEAD_BYTES,
      size: SEGMENT_HEAD_BYTES,
    })
  } catch (cause) {
    throw new Error(`cannot create log segment ${head.segment}`, { cause })
  }
}

/** What follows the last valid frame of a segment. */
export type ScanResult =
  /** Nothing or zeros. The next frame would begin at `end` and have the number `sequence`. */
  | {
      readonly kind: 'whole'
      readonly end: number
      readonly sequence: number
      readonly last: LastFrameKind
    }
  /** Perhaps a write that a crash has interrupted: no later write exists (rule C4). */
  | { readonly kind: 'torn'; readonly end: number; readonly sequence: number }
  /** Damage that no crash explains (rule C5). */
  | { readonly kind: 'damaged'; readonly at: number; readonly why: string }

type LastFrameKind = FrameSummary['kind'] | 'none'

/**
 * Verifies the frames of a segment, and passes each one to `visit`, which throws if the frame
 * breaks a rule of the log.
 *
 * An invalid frame counts as an interrupted write only if it is the last thing written, since there
 * is one write at a time. It is damage if a later write exists: for a frame with a valid header,
 * any byte after its end that is not zero; for a frame without one, any later valid header.
 */
export function scanSegment(
  bytes: Uint8Array,
  first: FrameStamp,
  visit: (summary: FrameSummary, at: number, end: number) => void,
): ScanResult {
  let at = SEGMENT_HEAD_BYTES
  let sequence = first.sequence
  let last: LastFrameKind = 'none'
  for (;;) {
    const frame = frameAt(bytes, at, { sequence, salt: first.salt }, last)
    if (frame.kind !== 'frame') return frame
    try {
      const summary = decodeSummary(new ByteReader(bytes, at + FRAME_HEADER_BYTES))
      visit(summary, at, frame.end)
      last = summary.kind
    } catch (cause) {
      if (!(cause instanceof AssertionError || cause instanceof DecodeError)) throw cause
      return { kind: 'damaged', at, why: `frame ${sequence} is invalid: ${cause.message}` }
    }
    at = frame.end
    sequence++
  }
}

/** The valid frame at offset `at`, or how the segment ends there. */
function frameAt(
  bytes: Uint8Array,
  at: number,
  { sequence, salt }: FrameStamp,
  last: LastFrameKind,
): ScanResult | { readonly kind: 'frame'; readonly end: number } {
  const header = decodeFrameHeader(bytes, at, salt)
  if (header === null && isZero(bytes, at)) return { kind: 'whole', end: at, sequence, last }
  if (last === 'sealed') return { kind: 'damaged', at, why: 'data after the last frame' }
  if (header === null) return classifyUnreadable(bytes, at, { sequence, salt })
  if (header.sequence !== sequence) {
    return {
      kind: 'damaged',
      at,
      why: `found frame ${header.sequence}, expected frame ${sequence}`,
    }
  }
  const end = at + header.frameBytes
  if (isBodyWhole(bytes, at, header)) return { kind: 'frame', end }
  if (isZero(bytes, end)) return { kind: 'torn', end: at, sequence }
  return {
    kind: 'damaged',
    at,
    why: `the checksum of frame ${sequence} does not match, and later data exist`,
  }
}

/** Bytes without a valid frame header: an interrupted write, unless a later frame is found. */
function classifyUnreadable(
  bytes: Uint8Array,
  at: number,
  { sequence, salt }: FrameStamp,
): ScanResult {
  const buffer = bufferOf(bytes)
  for (
    let next = findFrameMagic(buffer, at + 1);
    next !== -1;
    next = findFrameMagic(buffer, next + 1)
  ) {
    const later = decodeFrameHeader(bytes, next, salt)
    if (later === null || later.sequence < sequence) continue
    const why = `frame ${sequence} is missing, but frame ${later.sequence} follows at offset ${next}`
    return { kind: 'damaged', at, why }
  }
  return { kind: 'torn', end: at, sequence }
}

/** Whether only zeros follow. */
function isZero(bytes: Uint8Array, from: number): boolean {
  for (let at = from; at < bytes.length; at++) if (bytes[at] !== 0) return false
  return true
}

/**
 * Decodes the entries `from` to `upTo` from durable frames, and verifies all checksums (rule C8).
 * The payloads are views of `bytes`.
 * @throws DecodeError with the offset in `bytes`
 */
export function decodeEntryRange(
  bytes: Uint8Array,
  salt: number,
  { from, upTo }: { from: LogIndex; upTo: LogIndex },
): Entry[] {
  const entries: Entry[] = []
  for (let at = 0; at < bytes.length;) {
    const header = decodeFrameHeader(bytes, at, salt)
    if (header === null || !isBodyWhole(bytes, at, header)) {
      throw new DecodeError(`the checksum does not match at offset +${at}`)
    }
    const reader = new ByteReader(bytes, at + FRAME_HEADER_BYTES)
    const summary = decodeSummary(reader)
    at += header.frameBytes
    if (summary.count === 0 || summary.first + summary.count <= from) continue
    if (summary.first > upTo) break
    for (const entry of decodeEntries(reader, summary)) {
      if (entry.index >= from && entry.index <= upTo) entries.push(entry)
    }
  }
  return entries
}
