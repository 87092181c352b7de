/**
 * The file `position` says from which batch a process goes on, and spares it reading all pages. It is only a hint, without
 * fsync or checksum: if it is wrong, the digest differs from the head's.
 */
import fs from 'node:fs'
import { join } from 'node:path'
import { ByteReader, ByteWriter } from '../../../lib/pure/bytes.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { writeFully } from './page-file.ts'

export const POSITION_FILE = 'position'
const TABLE_OFFSET = 128

export interface Position {
  /** The file has all batches up to this one, and perhaps parts of later ones. */
  readonly sequence: number
  /** The epoch in which the position was written. The checksums are trusted only within that epoch. */
  readonly epoch: string
  /** The checksums of the pages. */
  readonly table: Int32Array
}

export function readPosition(directory: string): Position | null {
  return parsedOrNull(() => {
    const bytes = fs.readFileSync(join(directory, POSITION_FILE))
    const reader = new ByteReader(bytes)
    const table = new Int32Array(new Uint8Array(bytes.subarray(TABLE_OFFSET)).buffer)
    return { sequence: reader.f64(), epoch: reader.ascii(), table }
  })
}

/** The table comes first. It may be ahead of the sequence, since a replay computes the checksums of its pages again. */
export function writePosition(directory: string, { sequence, epoch, table }: Position): void {
  const flags = fs.constants.O_WRONLY | fs.constants.O_CREAT
  const descriptor = fs.openSync(join(directory, POSITION_FILE), flags, 0o600)
  try {
    writeFully(descriptor, new Uint8Array(table.buffer), TABLE_OFFSET)
    fs.ftruncateSync(descriptor, TABLE_OFFSET + table.byteLength)
    writeFully(descriptor, new ByteWriter().f64(sequence).ascii(epoch).view(), 0)
  } finally {
    fs.closeSync(descriptor)
  }
}

export function deletePosition(directory: string): void {
  fs.rmSync(join(directory, POSITION_FILE), { force: true })
}
