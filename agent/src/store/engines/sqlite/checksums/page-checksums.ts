import { type FileHandle, open } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import { readFully } from '../../../../lib/os/files.ts'

/**
 * CRC-32 of each page of a database, by page number. Page numbers start with 1. Place 0 has
 * `stableHeaderChecksum` of page 1.
 */
export type PageChecksums = Uint32Array<ArrayBuffer>

/** Bytes read at a time. The event loop can do other work between two chunks. */
const CHUNK_BYTES = 1024 * 1024
/** SQLite locks bytes from this offset on and never uses the page that contains them. */
const PENDING_BYTE = 0x40000000
/** Offsets in page 1 of SQLite's write version and read version, and their value in WAL mode. */
const VERSION_OFFSETS = [18, 19] as const
const WAL_MODE = 2
/**
 * Fields of page 1 that SQLite changes when it copies a database or changes its journal mode:
 * versions, change counter and size, schema cookie, version-valid-for and SQLite's version number
 * (sqlite.org/fileformat2.html#the_database_header).
 */
const CHANGING_FIELDS = [
  [18, 20],
  [24, 32],
  [40, 44],
  [92, 100],
] as const

/** Snapshots are not in WAL mode, databases are. Page 1 has the same checksum in both. */
export function pageChecksum(page: Uint8Array, number: number): number {
  if (number !== 1 || !VERSION_OFFSETS.every(at => page[at] === 1)) return crc32(page)
  const inWalMode = Uint8Array.from(page)
  for (const at of VERSION_OFFSETS) inWalMode[at] = WAL_MODE
  return crc32(inWalMode)
}

/** Checksum of page 1 without the fields that differ between a database and its copy. */
export function stableHeaderChecksum(firstPage: Uint8Array): number {
  const stable = Uint8Array.from(firstPage)
  for (const [from, to] of CHANGING_FIELDS) stable.fill(0, from, to)
  return crc32(stable)
}

/** @param bytes content of a whole database file */
export function pageChecksums(bytes: Uint8Array, pageBytes: number): PageChecksums {
  const checksums = new Uint32Array(Math.floor(bytes.length / pageBytes) + 1)
  if (checksums.length > 1) addChecksums(checksums, bytes, { pageBytes, firstPage: 1 })
  return checksums
}

/**
 * Ignores bytes behind the last complete page. This process must not have the file open with
 * SQLite: closing the file here would release SQLite's locks.
 * @throws UnreadableFile
 */
export async function pageChecksumsOfFile(file: string, pageBytes: number): Promise<PageChecksums> {
  const handle = await open(file, 'r')
  try {
    return await readPageChecksums(handle, file, { pageBytes })
  } finally {
    await handle.close()
  }
}

interface Reading {
  readonly pageBytes: number
  /** No more than these are read. */
  readonly pages?: number
  /** Ends the reading; the other pages get 0. */
  readonly signal?: AbortSignal
}

/** Like `pageChecksumsOfFile`, for a file that is open. */
export async function readPageChecksums(
  handle: FileHandle,
  file: string,
  { pageBytes, pages = Number.POSITIVE_INFINITY, signal }: Reading,
): Promise<PageChecksums> {
  const { size } = await handle.stat()
  const checksums = new Uint32Array(Math.min(pages, Math.floor(size / pageBytes)) + 1)
  const chunk = Buffer.allocUnsafe(Math.ceil(CHUNK_BYTES / pageBytes) * pageBytes)
  for (let firstPage = 1; firstPage < checksums.length && signal?.aborted !== true;) {
    const at = (firstPage - 1) * pageBytes
    const wanted = Math.min(chunk.length, (checksums.length - firstPage) * pageBytes)
    const into = chunk.subarray(0, wanted)
    const bytesRead = await readFully(handle, file, { into, position: at })
    if (bytesRead < wanted) throw new Error(`${file} was truncated while it was read`)
    addChecksums(checksums, chunk.subarray(0, bytesRead), { pageBytes, firstPage })
    firstPage += bytesRead / pageBytes
  }
  return checksums
}

/** The checksums of a database that has grown or shrunk to `pages` pages. New pages have 0. */
export function resized(checksums: PageChecksums, pages: number): PageChecksums {
  if (checksums.length === pages + 1) return checksums
  const next = new Uint32Array(pages + 1)
  next.set(checksums.subarray(0, pages + 1))
  return next
}

/** Whether SQLite never writes to this page. */
export function isUnused(page: number, pageBytes: number): boolean {
  return page === Math.floor(PENDING_BYTE / pageBytes) + 1
}

function addChecksums(
  checksums: PageChecksums,
  bytes: Uint8Array,
  { pageBytes, firstPage }: { readonly pageBytes: number; readonly firstPage: number },
): void {
  let number = firstPage
  for (let at = 0; at + pageBytes <= bytes.length; at += pageBytes, number++) {
    const page = bytes.subarray(at, at + pageBytes)
    checksums[number] = pageChecksum(page, number)
    if (number === 1) checksums[0] = stableHeaderChecksum(page)
  }
}
