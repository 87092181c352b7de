import type { Database, Statement } from 'better-sqlite3'
import { ByteReader, ByteWriter, DecodeError } from '../../lib/bytes.ts'
import type { EntryChanges } from './change.ts'
import { decodeEntryChanges } from './change-codec.ts'
import type { ChangeFeed, RecentChanges } from './change-feed.ts'
import { CHANGES_TABLE } from './schema.ts'

/**
 * Key of the row that holds the range of the table: two f64, `since` and the index of the last
 * saved entry.
 */
const RANGE_ROW = 0
/**
 * Changes that one COMMIT adds at most. If there are more, only the newest are kept: the feed would
 * drop the others soon anyway.
 */
const SAVED_BYTES_MAX = 8 * 1024 * 1024

interface ChangesRow {
  readonly upto: number
  readonly body: Uint8Array
}

interface Statements {
  readonly all: Statement<[], ChangesRow>
  readonly put: Statement<[number, Uint8Array]>
  readonly deleteUpTo: Statement<[number]>
}

/**
 * Stores the change feed in the table `kv_changes`, in the same transactions as the rows that were
 * changed. So watchers can go on where they were after a restart, or on another node that received
 * a snapshot.
 */
export class ChangeTable {
  readonly #db: Database
  readonly #feed: ChangeFeed
  /** null: the database comes from an earlier version; the next COMMIT creates the table */
  #statements: Statements | null = null
  /** changes up to this index are saved */
  #savedIndex = 0
  /** `publishedBytes` of the feed at the last save */
  #savedBytes = 0
  /** rows up to this index are deleted */
  #since = 0
  /** changes up to this index were never saved, or not all of them */
  #unsavedUpTo = 0
  /** The rows do not belong to this state: the next COMMIT deletes them. */
  #stale = false

  constructor(db: Database, feed: ChangeFeed) {
    this.#db = db
    this.#feed = feed
  }

  /**
   * Fills the feed from the table if it belongs to the state at index `applied`. Does not write.
   */
  load(applied: number): void {
    const table = this.#db.prepare('SELECT 1 FROM sqlite_schema WHERE name = ?')
    this.#statements = table.get('kv_changes') === undefined ? null : prepare(this.#db)
    this.#stale = !this.#fillFeed(applied)
    if (this.#stale) this.#feed.reset(applied)
    this.#savedIndex = applied
    this.#savedBytes = this.#feed.publishedBytes
    this.#since = this.#feed.since
    this.#unsavedUpTo = this.#since
  }

  /** Size of the changes that were published since the last `save`. */
  get unsavedBytes(): number {
    return this.#feed.publishedBytes - this.#savedBytes
  }

  /** Saves the changes up to `index`. Must be called directly before each COMMIT. */
  save(index: number): void {
    const { put, deleteUpTo } = this.#prepareToWrite()
    const { publishedBytes } = this.#feed
    if (publishedBytes !== this.#savedBytes) {
      const { since, pieces } = this.#feed.encodeNewest(this.#savedIndex, SAVED_BYTES_MAX)
      for (const { upto, body } of pieces) put.run(upto, body)
      if (since > this.#savedIndex) this.#unsavedUpTo = since
    }
    const since = Math.max(this.#feed.since, this.#unsavedUpTo)
    if (since > this.#since) deleteUpTo.run(since)
    this.#since = since
    this.#savedIndex = index
    this.#savedBytes = publishedBytes
    put.run(RANGE_ROW, new ByteWriter(16).f64(since).f64(index).view())
  }

  #prepareToWrite(): Statements {
    if (this.#statements === null) {
      this.#db.exec(CHANGES_TABLE)
      this.#statements = prepare(this.#db)
    }
    if (this.#stale) this.#statements.deleteUpTo.run(Number.MAX_SAFE_INTEGER)
    this.#stale = false
    return this.#statements
  }

  /** False if the table is of no use. The feed may then hold a part of it, of which no listener was told. */
  #fillFeed(applied: number): boolean {
    try {
      const saved = this.#read(applied)
      if (saved !== null) this.#feed.reset(applied, saved)
      return saved !== null
    } catch (error) {
      if (error instanceof DecodeError) return false
      throw error
    }
  }

  /**
   * Returns null if the table does not belong to the state, for example because an earlier version
   * wrote to the database after the table was saved.
   */
  #read(applied: number): RecentChanges | null {
    const [range, ...rows] = this.#statements?.all.all() ?? []
    if (range?.upto !== RANGE_ROW) return applied === 0 ? { since: 0, entries: [] } : null
    const reader = new ByteReader(range.body)
    const [since, savedIndex] = [reader.f64(), reader.f64()]
    if (savedIndex !== applied || since > savedIndex) return null
    return { since, entries: entriesOf(rows, since, applied) }
  }
}

function prepare(db: Database): Statements {
  return {
    all: db.prepare('SELECT upto, body FROM kv_changes ORDER BY upto'),
    put: db.prepare('INSERT OR REPLACE INTO kv_changes VALUES(?, ?)'),
    deleteUpTo: db.prepare(`DELETE FROM kv_changes WHERE upto <= ? AND upto <> ${RANGE_ROW}`),
  }
}

/** Decodes one row at a time, so that the objects are collected young. @throws DecodeError */
function* entriesOf(
  rows: readonly ChangesRow[],
  since: number,
  applied: number,
): Iterable<EntryChanges> {
  let last = 0
  for (const { body } of rows) {
    for (const entry of decodeEntryChanges(body)) {
      const { index } = entry
      if (index <= last || index > applied) {
        throw new DecodeError(
          `changes of entry ${index} after entry ${last}, ${applied} is applied`,
        )
      }
      last = index
      if (index > since) yield entry
    }
  }
}
