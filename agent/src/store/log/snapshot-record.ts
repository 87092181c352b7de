import { ByteReader, ByteWriter, DecodeError } from '../../lib/pure/bytes.ts'
import { crc32c } from '../../lib/pure/crc32c.ts'
import { decodeSnapshotHeader, encodeSnapshotHeader } from '../../raft/codec.ts'
import type { SnapshotHeader } from '../../raft/types.ts'
import type { FileChecksums } from './snapshot-file.ts'

const MAGIC = 0x314e5352 // "RSN1"
const CHECKSUM_BYTES = 4

/**
 * Stored beside each snapshot file: its header and its checksums. Size and SHA-256 of a received
 * file can differ from the header, because the receiver replaces the sender's identity in the file
 * by its own.
 */
export interface SnapshotRecord {
  /** Header as it was built or received. */
  readonly header: SnapshotHeader
  /** Checksums of the file as it is stored here. */
  readonly checksums: FileChecksums
  readonly sha256: string
}

/** The header for sending the file as it is stored here. */
export function storedHeader({ header, checksums, sha256 }: SnapshotRecord): SnapshotHeader {
  return { ...header, bytes: checksums.bytes, sha256 }
}

/** Format: magic u32, header, SHA-256, size f64, number of blocks u32, CRC-32C of each block, CRC-32C of the record. */
export function encodeSnapshotRecord({ header, checksums, sha256 }: SnapshotRecord): Uint8Array {
  const writer = new ByteWriter(512 + header.configuration.length + 4 * checksums.blocks.length)
  encodeSnapshotHeader(writer.u32(MAGIC), header)
  writer.ascii(sha256).f64(checksums.bytes).u32(checksums.blocks.length)
  for (const block of checksums.blocks) writer.u32(block)
  return writer.u32(crc32c(writer.view(), 0, writer.length)).view()
}

/** @throws DecodeError if any byte was changed */
export function decodeSnapshotRecord(bytes: Uint8Array): SnapshotRecord {
  const end = bytes.length - CHECKSUM_BYTES
  if (end < 0) throw new DecodeError('the snapshot record is too short')
  if (new ByteReader(bytes, end).u32() !== crc32c(bytes, 0, end)) {
    throw new DecodeError('the checksum of the snapshot record does not match')
  }
  const reader = new ByteReader(bytes.subarray(0, end))
  if (reader.u32() !== MAGIC) throw new DecodeError('not a snapshot record')
  const header = decodeSnapshotHeader(reader)
  const sha256 = reader.ascii()
  const length = reader.f64()
  const count = reader.u32()
  const blocks: number[] = []
  while (blocks.length < count) blocks.push(reader.u32())
  reader.end()
  return { header, checksums: { bytes: length, blocks }, sha256 }
}
