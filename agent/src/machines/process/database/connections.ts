/** SQLite's connections to a state machine's file. A process has at most one of them. */

import fs from 'node:fs'
import type Database from 'better-sqlite3'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { removeSideFiles } from '../../../lib/os/sqlite-files.ts'
import { assert } from '../../../lib/pure/assert.ts'
import { walOf } from '../../../store/engines/sqlite/checksums/wal-reader.ts'
import { PAGE_BYTES } from '../../shared/database-formats.ts'
import type { PageFile } from './page-file.ts'
import { WalBatch } from './wal-batch.ts'

/** A WAL that a large batch has grown is cut back to this. */
const KEPT_WAL_BYTES = 4 * 2 ** 20
/** The kernel caches the file too, and a follower drops this cache with each batch. */
const CACHE_KIB = 4096

/** What SQLite would recover from these files was never stored, or is in a batch (rule G1). */
function deleteWal({ path }: PageFile): void {
  removeSideFiles(path)
}

function connect({ path }: PageFile, readonly: boolean): Database.Database {
  const db = openSqlite(path, { readonly, timeout: 0 })
  try {
    return db.exec(`PRAGMA locking_mode = EXCLUSIVE; PRAGMA cache_size = ${-CACHE_KIB}`)
  } catch (error) {
    db.close()
    throw error
  }
}

/** The connection of a node that only follows. It keeps its lock between two batches, which saves each query several system calls. */
export class ReadingConnection {
  readonly db: Database.Database
  readonly #file: PageFile

  constructor(file: PageFile) {
    this.#file = file
    deleteWal(file)
    file.prepareFor('rollback')
    this.db = connect(file, true)
  }

  /** Call it after raw writes. SQLite looks at the change counter only when it takes its lock. */
  refresh(): void {
    this.#file.prepareFor('rollback')
    this.db.exec(
      'PRAGMA locking_mode = NORMAL; PRAGMA data_version; PRAGMA locking_mode = EXCLUSIVE',
    )
  }

  close(): void {
    this.db.close()
  }
}

interface WalFrames {
  readonly log: number
  readonly checkpointed: number
}

/** The connection of a node that runs commands. Their transactions stay in the WAL until their batch is stored (rule G1). */
export class WritingConnection {
  readonly db: Database.Database
  readonly #file: PageFile
  readonly #wal: number
  /** SQLite copies the WAL into the file when it closes, also at an exit. It cannot if the WAL is empty. */
  readonly #emptyWal = (): void => fs.ftruncateSync(this.#wal)
  readonly #pages: Database.Statement
  readonly #freePages: Database.Statement
  readonly #count: Database.Statement<[], WalFrames>
  readonly #checkpoint: Database.Statement<[], WalFrames>

  constructor(file: PageFile) {
    this.#file = file
    deleteWal(file)
    file.prepareFor('wal')
    this.db = connect(file, false)
    try {
      this.db.exec(`
        PRAGMA synchronous = OFF;
        PRAGMA wal_autocheckpoint = 0;
        PRAGMA journal_size_limit = ${KEPT_WAL_BYTES}`)
      assert(
        this.db.pragma('journal_mode', { simple: true }) === 'wal',
        'the header selects the WAL',
      )
      this.#pages = this.db.prepare('PRAGMA page_count').pluck()
      this.#freePages = this.db.prepare('PRAGMA freelist_count').pluck()
      this.#count = this.db.prepare('PRAGMA wal_checkpoint(NOOP)')
      this.#checkpoint = this.db.prepare('PRAGMA wal_checkpoint(PASSIVE)')
      this.#wal = fs.openSync(walOf(file.path), 'a+', 0o600)
    } catch (error) {
      this.db.close()
      throw error
    }
    process.on('exit', this.#emptyWal)
  }

  /** The result includes the changes of an open transaction. */
  usedBytes(): number {
    return (Number(this.#pages.get()) - Number(this.#freePages.get())) * PAGE_BYTES
  }

  /** The number of pages that were committed since the last checkpoint. */
  frames(): number {
    const { log, checkpointed } = this.#count.get() as WalFrames
    assert(checkpointed === 0 || checkpointed === log, 'the WAL starts over after a checkpoint')
    return log - checkpointed
  }

  /** @throws FileDamaged */
  batch(frames: number = this.frames()): WalBatch {
    return new WalBatch(this.#file, this.#wal, frames)
  }

  /** Moves a stored batch into the file. */
  checkpoint({ checksums }: WalBatch): void {
    if (checksums.size === 0) return
    this.#file.change(() => {
      const { log, checkpointed } = this.#checkpoint.get() as WalFrames
      assert(checkpointed === log, 'a checkpoint is complete')
    })
    for (const [page, checksum] of checksums) this.#file.checksums.set(page, checksum)
  }

  /** Closes the connection, and drops the transactions that have had no checkpoint. */
  close(): void {
    this.#emptyWal()
    this.db.close()
    process.off('exit', this.#emptyWal)
    fs.closeSync(this.#wal)
    deleteWal(this.#file)
  }
}
