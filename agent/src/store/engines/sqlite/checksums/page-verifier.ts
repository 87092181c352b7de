import fs from 'node:fs'
import { open, stat } from 'node:fs/promises'
import {
  codeOf,
  readIfExists,
  replaceDurably,
  replaceDurablySync,
} from '../../../../lib/os/files.ts'
import { MachineDamaged } from '../../../../sdk/engine/state-machine.ts'
import {
  type ChecksumFile,
  type ChecksumRecord,
  decodeChecksumFile,
  encodeChecksums,
  encodeRecord,
} from './checksum-codec.ts'
import { type ChecksumTrailer, removeTrailer, verifyTrailer } from './checksum-trailer.ts'
import {
  damagedPage,
  type ExpectedPages,
  firstDifference,
  LateVerification,
} from './late-verification.ts'
import { restoreMergedWal } from './merged-wal.ts'
import { isUnused, type PageChecksums, pageChecksumsOfFile, resized } from './page-checksums.ts'
import { WalReader, type WalState, walOf } from './wal-reader.ts'

/** What all pages of the database file may have contained at one moment. */
interface PossibleState {
  readonly checksums: PageChecksums
  readonly pages: number
  /** number of records of the checksum file that are applied */
  readonly records: number
}

/**
 * The states that the database file may be in, most likely first. Pages that are in the WAL may
 * differ.
 *
 * Each record was written before a checkpoint. The WAL shows whether that checkpoint happened:
 * - The WAL has started over since: the checkpoint was complete, so the record is applied.
 * - The WAL is still there: the pages of the record are in it too, so the record is not needed.
 * - There is no readable WAL: both are possible, for instance if power failed before the frames
 *   were synced.
 */
function* possibleStates(file: ChecksumFile, wal: WalState): Generator<PossibleState> {
  let count = file.records.length
  while (wal.id !== null && file.records[count - 1]?.wal === wal.id) count -= 1
  yield stateAfter(file, count)
  if (wal.id !== null) return
  const lastWal = file.records[count - 1]?.wal
  while (count > 0 && file.records[count - 1]?.wal === lastWal) {
    count -= 1
    yield stateAfter(file, count)
  }
}

function stateAfter({ checksums, records }: ChecksumFile, count: number): PossibleState {
  const applied = records.slice(0, count)
  const pages = applied.at(-1)?.pages ?? checksums.length - 1
  const pagesMax = Math.max(pages, checksums.length - 1, ...applied.map(record => record.pages))
  const result = resized(Uint32Array.from(checksums), pagesMax)
  for (const { changed } of applied) {
    for (const [page, checksum] of changed) result[page] = checksum
  }
  return { checksums: resized(result, pages), pages, records: count }
}

function recordedPagesOf({ records }: ChecksumFile, wal: WalState): number[] {
  return records
    .filter(record => record.wal === wal.id)
    .flatMap(({ changed }) => [...changed.keys()])
}

interface Search {
  readonly expected: (state: PossibleState) => ExpectedPages
  /** Null: the whole file is compared now. Otherwise see `LateVerification.start`. */
  readonly recorded: readonly number[] | null
}

/** @throws MachineDamaged if the file is in none of the states */
async function findState(
  file: string,
  states: Iterable<PossibleState>,
  { expected, recorded }: Search,
): Promise<{ readonly state: PossibleState; readonly late: LateVerification | null }> {
  let found: PageChecksums | null = null
  let page = 0
  for (const state of states) {
    const pages = expected(state)
    const late =
      recorded && found === null ? await LateVerification.start(file, pages, recorded) : null
    if (late !== null) return { state, late }
    found ??= await pageChecksumsOfFile(file, pages.pageBytes)
    const differing = firstDifference(found, pages)
    if (differing === 0) return { state, late: null }
    page ||= differing
  }
  throw damagedPage(file, page)
}

/** The checksum file is rewritten when its appended records exceed its first part by this. */
const APPENDED_BYTES_MAX = 256 * 1024

/**
 * Detects any byte of the database file that SQLite did not write, with a checksum of each page in
 * `<file>.sums`.
 *
 * The database file changes in checkpoints only, which copy pages from the WAL. So before each
 * checkpoint `record` reads the WAL, whose frames have SQLite's own checksums, and appends those of
 * its pages to the checksum file:
 *
 *     <file>-wal ── record ──> <file>.sums        1. appended and fsynced
 *         └──────── checkpoint ──> <file>         2. only then pages are copied
 *
 * `open` compares the whole file before SQLite opens it, or starts to if it is large. A page may differ if the WAL has a newer
 * version of it. `verifyCopy` compares each snapshot before it is sent to other nodes.
 *
 * What must never happen: one bad page spreads. Without the checksums, a flipped bit on the
 * leader's disk would reach node2 in a snapshot. The values of node1 and node2 would be wrong then,
 * and node3, which is right, would be in the minority.
 */
export class PageVerifier {
  /** Null if the file was verified before it was opened. */
  late: LateVerification | null = null
  readonly #file: string
  readonly #pageBytes: number
  readonly #walReader: WalReader
  /** checksums as of the end of the previous WAL */
  #base: PageChecksums
  /** how far the current WAL is recorded in the checksum file, and the pages recorded from it */
  #recorded: WalState = { id: null, frames: 0, pages: 0 }
  #recordedPages = new Map<number, number>()
  /** pages found in the current WAL that are not yet recorded */
  #newPages = new Map<number, number>()
  #appendedBytes = 0
  /** Set while the end of the checksum file may be incomplete. The file is then rewritten. */
  #isTorn = false

  private constructor(
    file: string,
    { pageBytes, checksums }: ChecksumTrailer,
    walReader = new WalReader(walOf(file), pageBytes),
  ) {
    this.#file = file
    this.#pageBytes = pageBytes
    this.#base = checksums
    this.#walReader = walReader
  }

  /**
   * Verifies a closed database.
   * @param earlyBytesMax a larger one is verified while it is in use: see `late`
   * @returns null if there are no checksums: the database is new or of an early version, or the
   *   file was deleted
   * @throws MachineDamaged
   */
  static async open(
    file: string,
    earlyBytesMax: number = Number.POSITIVE_INFINITY,
  ): Promise<PageVerifier | null> {
    const bytesOfFile = await sizeIfExists(file)
    if (bytesOfFile === 0) {
      fs.rmSync(checksumPath(file), { force: true })
      return null
    }
    const trailer = await verifyTrailer(file)
    if (trailer !== null) return PageVerifier.openSnapshot(file, trailer)
    const bytes = await readIfExists(checksumPath(file))
    if (bytes === null) return null
    const stored = decodeChecksumFile(Buffer.from(bytes))
    if (stored === null)
      throw new MachineDamaged(checksumPath(file), 'this checksum file is damaged')
    const { pageBytes } = stored
    await restoreMergedWal(file, pageBytes)
    const walReader = new WalReader(walOf(file), pageBytes)
    const inWal = new Map<number, number>()
    const wal = await walReader.readNew((page, checksum) => inWal.set(page, checksum))
    await walReader.cutUnreadable()
    const { state, late } = await findState(file, possibleStates(stored, wal), {
      expected: ({ checksums, pages }) => ({
        pageBytes,
        checksums,
        inWal: new Set(inWal.keys()),
        pages: wal.frames > 0 ? wal.pages : pages,
      }),
      recorded: bytesOfFile > earlyBytesMax ? recordedPagesOf(stored, wal) : null,
    })
    const verifier = new PageVerifier(file, { pageBytes, checksums: state.checksums }, walReader)
    verifier.late = late
    verifier.#newPages = inWal
    verifier.#isTorn = stored.isTorn || state.records < stored.records.length
    verifier.#appendedBytes = bytes.length - state.checksums.length * 4
    await verifier.record().catch(async (error: unknown) => {
      await late?.close()
      throw error
    })
    return verifier
  }

  /** Starts with the present content of a closed database that has no WAL. */
  static async create(file: string, pageBytes: number): Promise<PageVerifier> {
    const checksums = await pageChecksumsOfFile(file, pageBytes)
    await replaceDurably(checksumPath(file), encodeChecksums(pageBytes, checksums))
    return new PageVerifier(file, { pageBytes, checksums })
  }

  /** Starts with a verified snapshot file, and turns it into a database in WAL mode. */
  static openSnapshot(file: string, trailer: ChecksumTrailer): PageVerifier {
    const bytes = encodeChecksums(trailer.pageBytes, trailer.checksums)
    replaceDurablySync(checksumPath(file), bytes)
    removeTrailer(file, trailer)
    return new PageVerifier(file, trailer)
  }

  /**
   * Must be called before each checkpoint. The checkpoint may then copy what the WAL contained at
   * the call.
   */
  async record(): Promise<void> {
    const before = this.#recorded
    const wal = await this.#walReader.readNew((page, checksum) => {
      if (this.#walReader.state.id !== this.#recorded.id) this.#finishWal()
      this.#newPages.set(page, checksum)
    })
    if (wal.id !== before.id) this.#finishWal()
    const hasNewFrames = wal.frames > this.#recorded.frames
    if (!hasNewFrames && !this.#isTorn) return
    await this.late?.beforeReplacing(this.#newPages)
    for (const [page, checksum] of this.#newPages) this.#recordedPages.set(page, checksum)
    if (this.#isTorn || this.#appendedBytes > APPENDED_BYTES_MAX + this.#base.length * 4) {
      await this.#rewriteFile(wal)
    } else {
      await this.#appendRecord(recordOf(wal, this.#newPages))
    }
    this.#recorded = wal
    this.#newPages = new Map()
  }

  /**
   * Number of frames of the WAL that are verified and recorded. A checkpoint must not copy more.
   */
  get recordedFrames(): number {
    return this.#recorded.frames
  }

  /**
   * Verifies a copy of the database. The view that it was made from must still be open.
   * @throws MachineDamaged if the copy contains a page that the database never had
   */
  async verifyCopy({ checksums, pageBytes }: ChecksumTrailer): Promise<void> {
    const unknown = new Map<number, number>()
    for (const [page, checksum] of checksums.entries()) {
      // SQLite changes fields of page 1 in a copy. Place 0 has the checksum of its other fields.
      if (page === 1 || isUnused(page, pageBytes)) continue
      if (this.#base[page] === checksum || this.#recordedPages.get(page) === checksum) continue
      unknown.set(page, checksum)
    }
    if (unknown.size === 0) return
    const walReader = new WalReader(walOf(this.#file), pageBytes)
    await walReader.readNew((page, checksum) => {
      if (unknown.get(page) === checksum) unknown.delete(page)
    })
    for (const page of unknown.keys()) {
      throw new MachineDamaged(this.#file, `page ${Math.max(page, 1)} differs from its checksum`)
    }
  }

  /** The WAL has started over, so all pages of the previous one are in the database. */
  #finishWal(): void {
    if (this.#recordedPages.size > 0) {
      this.#base = resized(this.#base, this.#recorded.pages)
      for (const [page, checksum] of this.#recordedPages) this.#base[page] = checksum
    }
    this.#recordedPages = new Map()
    this.#recorded = { id: this.#walReader.state.id, frames: 0, pages: 0 }
  }

  async #rewriteFile(wal: WalState): Promise<void> {
    this.#isTorn = true
    const parts = [encodeChecksums(this.#pageBytes, this.#base)]
    if (wal.frames > 0) parts.push(encodeRecord(recordOf(wal, this.#recordedPages)))
    await replaceDurably(checksumPath(this.#file), Buffer.concat(parts))
    this.#appendedBytes = 0
    this.#isTorn = false
  }

  async #appendRecord(record: ChecksumRecord): Promise<void> {
    const bytes = encodeRecord(record)
    this.#isTorn = true
    const handle = await open(checksumPath(this.#file), 'a')
    try {
      await handle.writeFile(bytes)
      await handle.datasync()
    } finally {
      await handle.close()
    }
    this.#appendedBytes += bytes.length
    this.#isTorn = false
  }
}

function checksumPath(file: string): string {
  return `${file}.sums`
}

async function sizeIfExists(file: string): Promise<number> {
  try {
    return (await stat(file)).size
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return 0
    throw error
  }
}

function recordOf(
  { id, frames, pages }: WalState,
  changed: ReadonlyMap<number, number>,
): ChecksumRecord {
  if (id === null) throw new Error('a checksum record needs a WAL, and there is none')
  return { wal: id, frames, pages, changed }
}
