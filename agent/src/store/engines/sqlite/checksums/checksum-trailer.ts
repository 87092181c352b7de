/**
 * Snapshot files carry the checksums of their pages behind the last page, where SQLite does not
 * read. The format is frozen: a checksum file without records (checksum-codec.ts), then
 * "RNSEAL1\n", its length, and a CRC-32 of these 12 bytes.
 */

import fs from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import { readFully, writeFully } from '../../../../lib/os/files.ts'
import { MachineDamaged } from '../../../../sdk/engine/state-machine.ts'
import { decodeChecksumFile, encodeChecksums } from './checksum-codec.ts'
import { type PageChecksums, pageChecksums, pageChecksumsOfFile } from './page-checksums.ts'

export interface ChecksumTrailer {
  readonly pageBytes: number
  readonly checksums: PageChecksums
}

const MAGIC = 'RNSEAL1\n'
const FOOTER_BYTES = 16
/** Offsets in the first page of a database. */
const PAGE_BYTES_AT = 16
const PAGES_AT = 28
const DATABASE_HEADER_BYTES = 100

/**
 * Appends checksums to a closed database that is not in WAL mode, and fsyncs it. An old trailer is
 * replaced.
 * @param verify called with the checksums before they are written
 */
export async function appendTrailer(
  file: string,
  verify: (trailer: ChecksumTrailer) => Promise<void> = async () => undefined,
): Promise<void> {
  const handle = await open(file, 'r+')
  try {
    const { pageBytes, pages } = sizeOf(
      await read(handle, file, { at: 0, length: DATABASE_HEADER_BYTES }),
    )
    await handle.truncate(pages * pageBytes)
    const trailer = { pageBytes, checksums: await pageChecksumsOfFile(file, pageBytes) }
    await verify(trailer)
    await writeFully(handle, encodeTrailer(trailer), pages * pageBytes)
    await handle.sync()
  } finally {
    await handle.close()
  }
}

/** Like `appendTrailer`, for the content of a database in memory. */
export function withTrailer(image: Buffer): Buffer {
  const { pageBytes } = sizeOf(image)
  const checksums = pageChecksums(image, pageBytes)
  return Buffer.concat([image, encodeTrailer({ pageBytes, checksums })])
}

export function withoutTrailer(bytes: Buffer): Buffer {
  const { pageBytes, pages } = sizeOf(bytes)
  return bytes.subarray(0, pages * pageBytes)
}

/**
 * Compares a snapshot file with its checksums.
 * @returns null if it has none, as files of early versions
 * @throws MachineDamaged if a page differs
 */
export async function verifyTrailer(file: string): Promise<ChecksumTrailer | null> {
  const trailer = await readTrailer(file)
  if (trailer === null) return null
  const found = await pageChecksumsOfFile(file, trailer.pageBytes)
  for (const [page, checksum] of trailer.checksums.entries()) {
    if (found[page] === checksum) continue
    throw new MachineDamaged(file, `page ${Math.max(page, 1)} differs from its checksum`)
  }
  return trailer
}

/**
 * Turns a closed snapshot file into a database in WAL mode, and fsyncs it. Its checksums must be
 * stored elsewhere before. Synchronous, so that no query comes between.
 */
export function removeTrailer(file: string, { pageBytes, checksums }: ChecksumTrailer): void {
  const fd = fs.openSync(file, 'r+')
  try {
    // Write version and read version: 2 is WAL mode.
    fs.writeSync(fd, Uint8Array.of(2, 2), 0, 2, 18)
    fs.ftruncateSync(fd, (checksums.length - 1) * pageBytes)
    fs.fsyncSync(fd)
  } finally {
    fs.closeSync(fd)
  }
}

async function readTrailer(file: string): Promise<ChecksumTrailer | null> {
  const handle = await open(file, 'r')
  try {
    const { size } = await handle.stat()
    if (size < FOOTER_BYTES) return null
    const footer = await read(handle, file, { at: size - FOOTER_BYTES, length: FOOTER_BYTES })
    if (footer.toString('latin1', 0, 8) !== MAGIC) return null
    if (crc32(footer.subarray(0, 12)) !== footer.readUInt32LE(12)) return null
    const length = footer.readUInt32LE(8)
    if (length + FOOTER_BYTES > size) return null
    const at = size - FOOTER_BYTES - length
    const stored = decodeChecksumFile(await read(handle, file, { at, length }))
    if (stored === null || stored.records.length > 0 || stored.isTorn) return null
    const databaseBytes = (stored.checksums.length - 1) * stored.pageBytes
    return databaseBytes + length + FOOTER_BYTES === size ? stored : null
  } finally {
    await handle.close()
  }
}

function encodeTrailer({ pageBytes, checksums }: ChecksumTrailer): Buffer {
  const encoded = encodeChecksums(pageBytes, checksums)
  const footer = Buffer.alloc(FOOTER_BYTES)
  footer.write(MAGIC, 'latin1')
  footer.writeUInt32LE(encoded.length, 8)
  footer.writeUInt32LE(crc32(footer.subarray(0, 12)), 12)
  return Buffer.concat([encoded, footer])
}

/** An upper bound for the size of a snapshot with this header, trailer included. Null if the header has no size. */
export function snapshotBytesMax(header: Buffer): number | null {
  const { pageBytes, pages } = sizeOf(header)
  return pages === 0 ? null : (pages + 1) * (pageBytes + 16)
}

/** @param header at least the first 100 bytes of a database */
function sizeOf(header: Buffer): { readonly pageBytes: number; readonly pages: number } {
  const stored = header.readUInt16BE(PAGE_BYTES_AT)
  return { pageBytes: stored === 1 ? 65_536 : stored, pages: header.readUInt32BE(PAGES_AT) }
}

async function read(
  handle: FileHandle,
  file: string,
  { at, length }: { readonly at: number; readonly length: number },
): Promise<Buffer> {
  const bytes = Buffer.alloc(length)
  return bytes.subarray(0, await readFully(handle, file, { into: bytes, position: at }))
}
