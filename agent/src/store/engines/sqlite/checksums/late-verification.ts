import { type FileHandle, open } from 'node:fs/promises'
import { readFully } from '../../../../lib/os/files.ts'
import { MachineDamaged } from '../../../../sdk/engine/state-machine.ts'
import { isUnused, type PageChecksums, pageChecksum, readPageChecksums } from './page-checksums.ts'

/** What the pages of a database file must be. */
export interface ExpectedPages {
  readonly pageBytes: number
  readonly pages: number
  readonly checksums: PageChecksums
  /** The WAL has newer versions of these pages, so the file may have anything. */
  readonly inWal: ReadonlySet<number>
}

/** The header and the table `_raft`, one of which every commit changes. */
const FIRST_PAGES = 2

/** Number of the first page that has unexpected content and is not replaced by the WAL; 0 if there is none. */
export function firstDifference(
  found: PageChecksums,
  { pages, checksums, inWal, pageBytes }: ExpectedPages,
): number {
  for (let page = 1; page <= pages; page++) {
    const isKnown = page < checksums.length && page < found.length
    if (isKnown && found[page] === checksums[page]) continue
    if (!inWal.has(page) && !isUnused(page, pageBytes)) return page
  }
  return 0
}

export function damagedPage(file: string, page: number): MachineDamaged {
  return new MachineDamaged(
    file,
    `page ${page} differs from its checksum: the disk has changed it, or another program has, such as sqlite3`,
  )
}

/**
 * Compares a large database with its checksums while it is in use.
 *
 * What must never happen: SQLite changes a row in a damaged page, and a checkpoint stores that page with a new checksum
 * before the scan has reached it. So `beforeReplacing` compares such pages first, also after a restart.
 */
export class LateVerification {
  /** Rejects with MachineDamaged or UnreadableFile. After `stop` it resolves. */
  readonly done: Promise<void>
  readonly #handle: FileHandle
  readonly #file: string
  readonly #expected: ExpectedPages
  /** Checkpoints may have changed these pages. Null: all pages are verified. */
  #replaced: Set<number> | null
  readonly #stopping = new AbortController()

  /**
   * Null if the first pages differ, so that the file is not in this state. SQLite must not have it open yet.
   * @param recorded the pages of the WAL that a checkpoint may have begun to copy
   */
  static async start(
    file: string,
    expected: ExpectedPages,
    recorded: Iterable<number>,
  ): Promise<LateVerification | null> {
    const handle = await open(file, 'r')
    const first = { ...expected, pages: FIRST_PAGES }
    const found = await readPageChecksums(handle, file, first).catch(() => null)
    if (found !== null && firstDifference(found, first) === 0)
      return new LateVerification(handle, file, expected, new Set(recorded))
    await handle.close()
    return null
  }

  private constructor(
    handle: FileHandle,
    file: string,
    expected: ExpectedPages,
    replaced: Set<number>,
  ) {
    this.#handle = handle
    this.#file = file
    this.#expected = expected
    this.#replaced = replaced
    const { signal } = this.#stopping
    this.done = readPageChecksums(handle, file, { ...expected, signal }).then(found => {
      if (signal.aborted) return
      const page = firstDifference(found, {
        ...expected,
        inWal: new Set([...replaced, ...expected.inWal]),
      })
      if (page > 0) throw damagedPage(file, page)
      this.#replaced = null
    })
    // It may fail before anybody waits for it.
    this.done.catch(() => {})
  }

  /**
   * @param inWal pages that a checkpoint is about to copy, with their checksums
   * @throws MachineDamaged if the file has neither that version of one nor the expected one
   */
  async beforeReplacing(inWal: ReadonlyMap<number, number>): Promise<void> {
    const { pageBytes, checksums } = this.#expected
    const into = Buffer.allocUnsafe(pageBytes)
    for (const [page, newer] of inWal) {
      if (this.#replaced === null) return
      if (page > 0 && page < checksums.length && !this.#replaced.has(page)) {
        await readFully(this.#handle, this.#file, { into, position: (page - 1) * pageBytes })
        const found = pageChecksum(into, page)
        if (found !== checksums[page] && found !== newer) throw damagedPage(this.#file, page)
      }
      this.#replaced?.add(page)
    }
  }

  stop(): void {
    this.#stopping.abort()
  }

  /** Only after SQLite has closed the file: closing any descriptor releases its locks. */
  async close(): Promise<void> {
    this.stop()
    await this.done.catch(() => {})
    await this.#handle.close()
  }
}
