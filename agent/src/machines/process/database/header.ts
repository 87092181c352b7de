/** The first bytes of a SQLite file: sqlite.org/fileformat2.html#the_database_header. */
import { PAGE_BYTES } from '../../shared/database-formats.ts'

/** These are the offsets of the header's fields, in bytes. */
const PAGE_SIZE = 16
const JOURNAL_MODE = 18
const CHANGE_COUNTER = 24
const PAGES = 28
const FREE_PAGES = 36
const AUTO_VACUUM = 52
const COUNTER_AND_VERSION = 92

export type JournalMode = 'rollback' | 'wal'

/** These fields differ between nodes. They count as zeros in checksums, batches and snapshots. */
export function clearLocalFields(header: Buffer): void {
  header.fill(0, JOURNAL_MODE, JOURNAL_MODE + 2)
  header.fill(0, CHANGE_COUNTER, CHANGE_COUNTER + 4)
  header.fill(0, COUNTER_AND_VERSION, COUNTER_AND_VERSION + 8)
}

/** @param counter SQLite drops its cache when this changes */
export function setLocalFields(header: Buffer, mode: JournalMode, counter: number): void {
  header.fill(mode === 'wal' ? 2 : 1, JOURNAL_MODE, JOURNAL_MODE + 2)
  header.writeUInt32BE(counter >>> 0, CHANGE_COUNTER)
  header.writeUInt32BE(counter >>> 0, COUNTER_AND_VERSION)
}

export function pagesOf(header: Buffer): number {
  return header.readUInt32BE(PAGES)
}

/** Returns the size of the database without its free pages. */
export function usedBytesOf(header: Buffer): number {
  return (pagesOf(header) - header.readUInt32BE(FREE_PAGES)) * PAGE_BYTES
}

/** Batches need pages of one size, in a file that never shrinks. */
export function canBeReplicated(header: Buffer, fileBytes: number): boolean {
  return (
    pagesOf(header) * PAGE_BYTES === fileBytes &&
    header.readUInt16BE(PAGE_SIZE) === PAGE_BYTES &&
    header.readUInt32BE(AUTO_VACUUM) === 0
  )
}

/** The size that counts towards the limit. If an author has deleted results, their count is too high until the next deployment. */
export function stateBytesOf(usedBytes: number, resultPages: number): number {
  return Math.max(0, usedBytes - resultPages * PAGE_BYTES)
}
