import type { Database, Statement } from 'better-sqlite3'
import { ByteReader, ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import type { EntryChanges } from '../../api/kv/change.ts'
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

/** What one COMMIT changes in the table. */
export interface ChangesToSave {
  /** The rows in the table do not belong to this state. */
  readonly startsAnew: boolean
  readonly rows: readonly ChangesRow[]
  /** rows up to this index are deleted; null: none */
  readonly dropUpTo: number | null
}

/**
 * Stores the change feed in the table `kv_changes`, in the same transactions as the rows that were
 * changed. So watchers can go on where they were after a restart, or on another node that received
 * a snapshot.
 */
export class ChangeTable {
  readonly #db: Database
  readonly #feed: ChangeFeed
  readonly #write: ReturnType<typeof changesWriter>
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
    this.#write = changesWriter(db)
  }

  /**
   * Fills the feed from the table if it belongs to the state at index `applied`. Does not write.
   */
  load(applied: number): void {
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
    Array.from(this.#write(this.take(index)))
  }

  /** Like `save`, for a caller that writes them itself, by `changesWriter`. */
  take(index: number): ChangesToSave {
    const { publishedBytes } = this.#feed
    const rows: ChangesRow[] = []
    if (publishedBytes !== this.#savedBytes) {
      const { since, pieces } = this.#feed.encodeNewest(this.#savedIndex, SAVED_BYTES_MAX)
      rows.push(...pieces)
      if (since > this.#savedIndex) this.#unsavedUpTo = since
    }
    const since = Math.max(this.#feed.since, this.#unsavedUpTo)
    rows.push({ upto: RANGE_ROW, body: new ByteWriter(16).f64(since).f64(index).view() })
    const taken = { startsAnew: this.#stale, rows, dropUpTo: since > this.#since ? since : null }
    this.#stale = false
    this.#since = since
    this.#savedIndex = index
    this.#savedBytes = publishedBytes
    return taken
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
    const all = 'SELECT upto, body FROM kv_changes ORDER BY upto'
    const [range, ...rows] = hasTable(this.#db) ? this.#db.prepare<[], ChangesRow>(all).all() : []
    if (range?.upto !== RANGE_ROW) return applied === 0 ? { since: 0, entries: [] } : null
    const reader = new ByteReader(range.body)
    const since = reader.f64()
    const savedIndex = reader.f64()
    if (savedIndex !== applied || since > savedIndex) return null
    return { since, entries: entriesOf(rows, since, applied) }
  }
}

function hasTable(db: Database): boolean {
  return db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'kv_changes'").get() !== undefined
}

/** Writes into the open transaction, and yields the size of each row. Creates the table if an earlier version made the database. */
export function changesWriter(db: Database): (changes: ChangesToSave) => Iterable<number> {
  let statements: { put: Statement<[number, Uint8Array]>; drop: Statement<[number]> } | undefined
  return function* ({ startsAnew, rows, dropUpTo }) {
    if (statements === undefined && !hasTable(db)) db.exec(CHANGES_TABLE)
    statements ??= {
      put: db.prepare('INSERT OR REPLACE INTO kv_changes VALUES(?, ?)'),
      drop: db.prepare(`DELETE FROM kv_changes WHERE upto <= ? AND upto <> ${RANGE_ROW}`),
    }
    // First, so that the new rows take the pages of the old ones.
    if (startsAnew) statements.drop.run(Number.MAX_SAFE_INTEGER)
    else if (dropUpTo !== null) statements.drop.run(dropUpTo)
    for (const { upto, body } of rows) {
      if (upto === RANGE_ROW || upto > (dropUpTo ?? 0)) statements.put.run(upto, body)
      yield body.length
    }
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
