/**
 * Verifies LevelDB's tables before LevelDB opens them. The build of classic-level has assertions
 * enabled: some kinds of damage would end the process instead of being reported as an error.
 *
 * Formats: doc/table_format.md, doc/log_format.md and db/version_edit.cc of LevelDB. The manifest
 * is a log of version edits, and these name the table files.
 */

import { join } from 'node:path'
import { bufferOf } from '../../../lib/os/buffers.ts'
import { readIfExists } from '../../../lib/os/files.ts'
import { ByteReader, DecodeError } from '../../../lib/pure/bytes.ts'
import { crc32c } from '../../../lib/pure/crc32c.ts'

const LOG_BLOCK_BYTES = 32 * 1024
const LOG_HEADER_BYTES = 7
/** Kinds of log records. A long record is split into parts. */
const RECORD = { full: 1, first: 2, last: 4 }
/** Tags of version edits whose value is not a single number. */
const EDIT = { comparator: 1, compactPointer: 5, deletedFile: 6, newFile: 7 }
const FOOTER_BYTES = 48
const TABLE_MAGIC = Buffer.from('57fb808b247547db', 'hex')

/** Place of a block in a table; its trailer is not included. */
interface BlockHandle {
  readonly offset: number
  readonly bytes: number
}

/**
 * Reads each table of the database once. Other files are left to LevelDB, which reports their
 * damage.
 * @throws DecodeError if a block of a table differs from its checksum
 */
export async function verifyTables(directory: string): Promise<void> {
  const current = await readIfExists(join(directory, 'CURRENT'))
  const manifest = /^(MANIFEST-\d+)\n$/.exec(Buffer.from(current ?? []).toString('latin1'))?.[1]
  const edits = manifest === undefined ? null : await readIfExists(join(directory, manifest))
  for (const number of tablesIn(edits ?? new Uint8Array(0))) {
    const name = String(number).padStart(6, '0')
    const path = (suffix: string) => join(directory, `${name}.${suffix}`)
    const table = (await readIfExists(path('ldb'))) ?? (await readIfExists(path('sst')))
    if (table !== null) verifyTable(`${name}.ldb`, bufferOf(table))
  }
}

/**
 * Numbers of the current tables, from the undamaged part of the manifest. Leftovers of a crash are
 * not included.
 */
function tablesIn(manifest: Uint8Array): Set<number> {
  const tables = new Set<number>()
  try {
    for (const record of logRecords(manifest)) applyEdit(tables, new ByteReader(record))
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error
  }
  return tables
}

function* logRecords(log: Uint8Array): Generator<Uint8Array> {
  let parts: Uint8Array[] = []
  for (let at = 0; ;) {
    const leftInBlock = LOG_BLOCK_BYTES - (at % LOG_BLOCK_BYTES)
    if (leftInBlock < LOG_HEADER_BYTES) at += leftInBlock
    if (at + LOG_HEADER_BYTES > log.length) return
    const header = new ByteReader(log, at)
    const checksum = header.u32()
    const length = header.u8() + 256 * header.u8()
    const kind = header.u8()
    const part = header.raw(length)
    if (maskedChecksum(log, at + LOG_HEADER_BYTES - 1, header.offset) !== checksum) return
    at = header.offset
    if (kind === RECORD.full || kind === RECORD.first) parts = []
    parts.push(part)
    if (kind === RECORD.full || kind === RECORD.last) yield Buffer.concat(parts)
  }
}

/** Adds and removes the tables that a version edit names. The values of other tags are skipped. */
function applyEdit(tables: Set<number>, edit: ByteReader): void {
  while (edit.remaining > 0) {
    const tag = varint(edit)
    if (tag === EDIT.comparator) slice(edit)
    else if (tag === EDIT.compactPointer) {
      varint(edit)
      slice(edit)
    } else if (tag === EDIT.deletedFile) {
      varint(edit)
      tables.delete(varint(edit))
    } else if (tag === EDIT.newFile) {
      varint(edit)
      tables.add(varint(edit))
      varint(edit)
      slice(edit)
      slice(edit)
    } else varint(edit)
  }
}

/** The footer leads to the metaindex and the index, and these lead to all other blocks. */
function verifyTable(name: string, table: Buffer): void {
  try {
    const footer = table.subarray(Math.max(0, table.length - FOOTER_BYTES))
    if (!footer.subarray(-TABLE_MAGIC.length).equals(TABLE_MAGIC)) {
      throw new DecodeError('the footer is damaged')
    }
    const handles = new ByteReader(footer)
    for (const index of [blockHandle(handles), blockHandle(handles)]) {
      for (const value of blockValues(verifiedBlock(table, index))) {
        verifiedBlock(table, blockHandle(new ByteReader(value)))
      }
    }
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error
    throw new DecodeError(`${name}: ${error.message}`, { cause: error })
  }
}

/**
 * Returns the content of a block. Tables of early versions may be compressed: for these it returns
 * nothing, and the blocks that an index leads to are not verified.
 */
function verifiedBlock(table: Buffer, { offset, bytes }: BlockHandle): Uint8Array {
  const end = offset + bytes
  const trailer = new ByteReader(table, Math.min(end, table.length))
  const compression = trailer.u8()
  if (maskedChecksum(table, offset, end + 1) !== trailer.u32()) {
    throw new DecodeError(`the block at ${offset} is damaged`)
  }
  return compression === 0 ? table.subarray(offset, end) : new Uint8Array(0)
}

function* blockValues(block: Uint8Array): Generator<Uint8Array> {
  if (block.length < 4) return
  const restarts = new ByteReader(block, block.length - 4).u32()
  const end = block.length - 4 - 4 * restarts
  for (const entries = new ByteReader(block); entries.offset < end;) {
    varint(entries) // length of the prefix shared with the previous key
    const keyBytes = varint(entries)
    const valueBytes = varint(entries)
    entries.raw(keyBytes)
    yield entries.raw(valueBytes)
  }
}

function blockHandle(reader: ByteReader): BlockHandle {
  return { offset: varint(reader), bytes: varint(reader) }
}

function slice(reader: ByteReader): Uint8Array {
  return reader.raw(varint(reader))
}

/** Seven bits a byte, lowest first. */
function varint(reader: ByteReader): number {
  let value = 0
  for (let factor = 1; ; factor *= 128) {
    const byte = reader.u8()
    value += (byte & 0x7f) * factor
    if (!Number.isSafeInteger(value)) throw new DecodeError('a number exceeds 2^53')
    if (byte < 0x80) return value
  }
}

/** CRC-32C in the masked form that LevelDB stores (util/crc32c.h). */
function maskedChecksum(bytes: Uint8Array, start: number, end: number): number {
  const crc = crc32c(bytes, start, end)
  return (((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0
}
