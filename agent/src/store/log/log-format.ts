/**
 * The byte format of log segments. It is stored data: never change how a field is encoded.
 *
 *     segment:  head (1,024 bytes) │ frame │ frame │ … │ zeros
 *     frame:    header (24 bytes: magic, body length, sequence number, body CRC, header CRC) │ body
 *     body:     kind, term, vote, commit, truncation, first entry, count, terms │ entries
 *
 * One frame is one write. Its parts share a checksum, so after a crash all of them are valid or
 * none is.
 */
import { ByteReader, ByteWriter, DecodeError } from '../../lib/pure/bytes.ts'
import { crc32c } from '../../lib/pure/crc32c.ts'
import { decodeEntry, ENTRY_OVERHEAD_BYTES, encodeEntry } from '../../raft/codec.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type Entry,
  type HardState,
  type Identity,
  type LogIndex,
  type LogPosition,
  type SnapshotHeader,
  type TermStart,
} from '../../raft/types.ts'

/** Size of a segment head. */
export const SEGMENT_HEAD_BYTES = 1024
/** Size of a frame header. */
export const FRAME_HEADER_BYTES = 24
/** Maximum frame size. Node cannot read more than 2 GiB in one call. */
export const FRAME_BYTES_MAX = 2 ** 30

const HEAD_MAGIC = 0x32474c52 // "RLG2"
const FRAME_MAGIC = 0x4652_4c9d // its first byte is not ASCII, so it is rare in texts
const KINDS = ['batch', 'sealed', 'closed', 'compacted', 'marked', 'reset'] as const

/** The contents of a frame without the payloads of its entries. */
export interface FrameSummary {
  /**
   * - `batch`: term, vote, commit index and entries. The other kinds have no entries
   * - `sealed`: last frame of its segment; the next segment exists
   * - `closed`: the log was closed by a clean stop
   * - `compacted`: the entries up to `base` were removed
   * - `marked`, `reset`: the installation of a snapshot begins, ends
   */
  readonly kind: (typeof KINDS)[number]
  readonly hardState: HardState
  readonly truncateFrom: LogIndex | null
  /** Index of the first entry; 0 without entries. */
  readonly first: LogIndex
  readonly count: number
  /** First index of each term among the entries, ascending. */
  readonly termStarts: readonly TermStart[]
  /** The entry before the first one in the log. Null unless the kind is `compacted` or `reset`. */
  readonly base: LogPosition | null
  /** The snapshot that is being installed. Null unless the kind is `marked`. */
  readonly snapshot: SnapshotHeader | null
  /** Whether the entries after the snapshot are kept. Only for the kind `reset`. */
  readonly keepsSuffix: boolean
}

/** Sequence number of a frame, and the salt of its owner (see `frameSalt`). */
export interface FrameStamp {
  /** 1 for the first frame of the log, then ascending by 1, across segments. */
  readonly sequence: number
  readonly salt: number
}

/** A frame header whose checksum is valid. */
export interface FrameHeader {
  readonly sequence: number
  /** Size of header and body. */
  readonly frameBytes: number
  readonly bodyCrc: number
}

/** The head of a segment. It names the owner of the log (rule C9). */
export interface SegmentHead {
  /** 1 for the first segment, then ascending by 1. */
  readonly segment: number
  /** Sequence number of the first frame in the segment. */
  readonly sequence: number
  /** Last entry before the segment. */
  readonly start: LogPosition
  readonly identity: Identity
}

/** Returns SEGMENT_HEAD_BYTES bytes. @throws RangeError if a name in the identity has more than 255 characters */
export function encodeSegmentHead(head: SegmentHead): Uint8Array {
  const writer = new ByteWriter(SEGMENT_HEAD_BYTES)
    .u32(HEAD_MAGIC)
    .f64(head.segment)
    .f64(head.sequence)
  const { clusterId, nodeId, incarnation } = head.identity
  writer.ascii(clusterId).ascii(nodeId).ascii(incarnation)
  encodePosition(writer, head.start)
  writer.raw(new Uint8Array(SEGMENT_HEAD_BYTES - 4 - writer.length))
  return writer.u32(crc32c(writer.view())).view()
}

/** The checksum is valid, but the format is not known: another version of the program wrote the file. */
export class UnknownFormat extends Error {
  override readonly name = 'OtherFormat'
}

/** @throws DecodeError | UnknownFormat */
export function decodeSegmentHead(bytes: Uint8Array): SegmentHead {
  if (bytes.length < SEGMENT_HEAD_BYTES) throw new DecodeError('the segment head is incomplete')
  const crc = new ByteReader(bytes, SEGMENT_HEAD_BYTES - 4).u32()
  if (crc !== crc32c(bytes, 0, SEGMENT_HEAD_BYTES - 4)) {
    throw new DecodeError('the checksum of the segment head does not match')
  }
  const reader = new ByteReader(bytes)
  if (reader.u32() !== HEAD_MAGIC) throw new UnknownFormat('not a log segment of this version')
  const segment = reader.f64()
  const sequence = reader.f64()
  const clusterId = reader.ascii()
  const nodeId = asNodeId(reader.ascii())
  const identity = { clusterId, nodeId, incarnation: reader.ascii() }
  return { segment, sequence, identity, start: decodePosition(reader) }
}

/**
 * A salt for header checksums. Clients can store bytes that look like a frame of some log. With the
 * salt they are never taken for a frame of this log when recovery searches a damaged file.
 */
export function frameSalt({ clusterId, nodeId, incarnation }: Identity): number {
  return crc32c(new ByteWriter().ascii(clusterId).ascii(nodeId).ascii(incarnation).view())
}

/**
 * Encodes a frame into a new buffer.
 * @param entries must match `summary`
 */
export function encodeFrame(
  summary: FrameSummary,
  entries: readonly Entry[],
  { sequence, salt }: FrameStamp,
): Uint8Array {
  let capacity = FRAME_HEADER_BYTES + 256 + 16 * summary.termStarts.length
  for (const entry of entries) capacity += ENTRY_OVERHEAD_BYTES + entry.payload.length
  const writer = new ByteWriter(capacity)
  writer.u32(FRAME_MAGIC)
  const bodyBytes = writer.reserveU32()
  writer.f64(sequence)
  const bodyCrc = writer.reserveU32()
  const headerCrc = writer.reserveU32()
  encodeSummary(writer, summary)
  for (const entry of entries) encodeEntry(writer, entry)
  if (writer.length > FRAME_BYTES_MAX) throw new RangeError('a log write exceeds 1 GiB')
  writer.setU32(bodyBytes, writer.length - FRAME_HEADER_BYTES)
  writer.setU32(bodyCrc, crc32c(writer.view(), FRAME_HEADER_BYTES))
  writer.setU32(headerCrc, (crc32c(writer.view(), 0, headerCrc) ^ salt) >>> 0)
  return writer.view()
}

function encodeSummary(writer: ByteWriter, summary: FrameSummary): void {
  const { term, vote, commit } = summary.hardState
  writer.u8(KINDS.indexOf(summary.kind)).f64(term)
  writer.ascii(vote ?? '').f64(commit)
  writer.f64(summary.truncateFrom ?? 0) // no entry has index 0
  writer.f64(summary.first).u32(summary.count).u32(summary.termStarts.length)
  for (const border of summary.termStarts) writer.f64(border.first).f64(border.term)
  if (summary.kind === 'marked' && summary.snapshot !== null) encodeMarker(writer, summary.snapshot)
  if (summary.base === null) return
  encodePosition(writer, summary.base)
  writer.u8(summary.keepsSuffix ? 1 : 0)
}

function encodeMarker(writer: ByteWriter, header: SnapshotHeader): void {
  encodePosition(writer, header.position)
  writer.ascii(header.id).f64(header.bytes).ascii(header.sha256).bytes(header.configuration)
}

function encodePosition(writer: ByteWriter, { index, term }: LogPosition): void {
  writer.f64(index).f64(term)
}

/** Decodes the frame header at offset `at`; null if there is no valid one. */
export function decodeFrameHeader(bytes: Uint8Array, at: number, salt: number): FrameHeader | null {
  if (at + FRAME_HEADER_BYTES > bytes.length) return null
  const reader = new ByteReader(bytes, at)
  if (reader.u32() !== FRAME_MAGIC) return null
  const crc = (crc32c(bytes, at, at + FRAME_HEADER_BYTES - 4) ^ salt) >>> 0
  if (new ByteReader(bytes, at + FRAME_HEADER_BYTES - 4).u32() !== crc) return null
  const frameBytes = FRAME_HEADER_BYTES + reader.u32()
  return { sequence: reader.f64(), frameBytes, bodyCrc: reader.u32() }
}

/** Whether the body is complete and its checksum valid. */
export function isBodyWhole(bytes: Uint8Array, at: number, header: FrameHeader): boolean {
  const end = at + header.frameBytes
  return end <= bytes.length && crc32c(bytes, at + FRAME_HEADER_BYTES, end) === header.bodyCrc
}

/**
 * Decodes the summary of a frame whose checksum is valid.
 * @throws DecodeError
 */
export function decodeSummary(reader: ByteReader): FrameSummary {
  const kind = KINDS[reader.u8()]
  if (kind === undefined) throw new DecodeError('unknown kind of log frame')
  const term = asTerm(reader.f64())
  const vote = reader.ascii()
  const hardState = {
    term,
    vote: vote === '' ? null : asNodeId(vote),
    commit: asLogIndex(reader.f64()),
  }
  const truncateFrom = asLogIndex(reader.f64())
  const first = asLogIndex(reader.f64())
  const count = reader.u32()
  const termStarts: TermStart[] = []
  for (let left = reader.u32(); left > 0; left--) {
    termStarts.push({ first: asLogIndex(reader.f64()), term: asTerm(reader.f64()) })
  }
  const snapshot = kind === 'marked' ? decodeMarker(reader) : null
  const base = kind === 'compacted' || kind === 'reset' ? decodePosition(reader) : null
  return {
    kind,
    hardState,
    truncateFrom: truncateFrom === 0 ? null : truncateFrom,
    first,
    count,
    termStarts,
    base,
    snapshot,
    keepsSuffix: base !== null && reader.u8() === 1,
  }
}

function decodeMarker(reader: ByteReader): SnapshotHeader {
  const position = decodePosition(reader)
  const id = reader.ascii()
  const bytes = reader.f64()
  const sha256 = reader.ascii()
  // A copy, since `bytes` is a view of the whole segment.
  const configuration = reader.bytes().slice()
  return { position, configuration, id, bytes, sha256 }
}

function decodePosition(reader: ByteReader): LogPosition {
  return { index: asLogIndex(reader.f64()), term: asTerm(reader.f64()) }
}

/**
 * Decodes the entries that follow `summary`. Their payloads are views of the reader's bytes.
 * @throws DecodeError
 */
export function decodeEntries(reader: ByteReader, summary: FrameSummary): Entry[] {
  const entries: Entry[] = []
  for (let index = summary.first; entries.length < summary.count; index++) {
    const entry = decodeEntry(reader)
    if (entry.index !== index)
      throw new DecodeError(`found entry ${entry.index}, expected ${index}`)
    entries.push(entry)
  }
  return entries
}

/** Offset of the next possible frame header, or -1. */
export function findFrameMagic(bytes: Buffer, from: number): number {
  return bytes.indexOf(MAGIC_BYTES, from)
}

const MAGIC_BYTES = new ByteWriter(4).u32(FRAME_MAGIC).view()
