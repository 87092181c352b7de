/**
 * Everything about the keys with a prefix: as a range in SQL, their names, and when one of them was
 * deleted.
 */

import type { Database, Statement } from 'better-sqlite3'
import { bufferOf } from '../../../lib/os/buffers.ts'
import { rowCost, type Work } from '../../../lib/pure/work.ts'
import type { KeyPage, KeyScope } from '../../api/kv/query.ts'
import { FIRST_CLIENT_KEY, KEY_LIST_BYTES_MAX, listedKeyBytes } from '../../api/kv/row.ts'

/**
 * A SQL statement for the keys with a prefix. It selects a range of the primary key: `app/` becomes
 * `key >= 'app/' AND key < 'app0'`. The empty prefix selects the keys of clients only, not the
 * reserved ones.
 */
class PrefixStatement<Row> {
  readonly #range: Statement<[Uint8Array, Uint8Array], Row>
  /** for prefixes without an end: the empty one, and those of 0xff bytes only */
  readonly #openRange: Statement<[Uint8Array], Row>

  /** @param head the SQL before WHERE @param tail the SQL after the condition */
  constructor(db: Database, head: string, tail: string) {
    this.#range = db.prepare(`${head} WHERE key >= ? AND key < ? ${tail}`)
    this.#openRange = db.prepare(`${head} WHERE key >= ? ${tail}`)
  }

  /** @param from the first key to look at; not before the prefix */
  get(prefix: Uint8Array, from: Uint8Array = prefixStart(prefix)): Row | undefined {
    const end = prefixEnd(prefix)
    return end === null ? this.#openRange.get(from) : this.#range.get(from, end)
  }

  /** @param from the first key to return; not before the prefix */
  iterate(prefix: Uint8Array, from: Uint8Array): IterableIterator<Row> {
    const end = prefixEnd(prefix)
    return end === null ? this.#openRange.iterate(from) : this.#range.iterate(from, end)
  }
}

/** Rows that are read between two pauses. */
const PAGE_ROWS = 256

/** A SELECT of the rows with a prefix, in the order of their keys, that can pause. */
export class PrefixScan<Row extends { readonly key: Uint8Array; readonly value?: Uint8Array }> {
  readonly #statement: PrefixStatement<Row>

  /** @param head the SELECT before WHERE */
  constructor(db: Database, head: string) {
    this.#statement = new PrefixStatement(db, head, 'ORDER BY key')
  }

  /**
   * Passes each row to `visit`, until that returns false. The statement is closed during a pause,
   * so the connection can be used for anything else.
   */
  *visit(
    prefix: Uint8Array,
    visit: (row: Row) => boolean,
    start: Uint8Array = prefixStart(prefix),
  ): Work<void> {
    let from: Uint8Array | null = start
    while (from !== null) {
      let cost = 0
      let last: Uint8Array | null = null
      for (const row of this.#statement.iterate(prefix, from)) {
        if (!visit(row)) return
        cost += rowCost(row.value?.length ?? 0)
        if (cost < PAGE_ROWS) continue
        last = row.key
        break
      }
      yield cost
      from = last === null ? null : keyAfter(last)
    }
  }
}

/** The smallest key after `key`. */
function keyAfter(key: Uint8Array): Uint8Array {
  return Buffer.concat([key, Uint8Array.of(0)])
}

/** The smallest key with this prefix. */
function prefixStart(prefix: Uint8Array): Uint8Array {
  return prefix.length === 0 ? FIRST_CLIENT_KEY : prefix
}

/** The smallest key after all keys with this prefix; null if there is none. */
function prefixEnd(prefix: Uint8Array): Uint8Array | null {
  for (let at = prefix.length - 1; at >= 0; at--) {
    const byte = prefix[at] as number
    if (byte === 0xff) continue
    const end = Uint8Array.from(prefix.subarray(0, at + 1))
    end[at] = byte + 1
    return end
  }
  return null
}

interface Key {
  readonly key: Uint8Array
}

export interface ListedKeys {
  readonly keys: readonly Uint8Array[]
  /** highest modify index of the keys with the prefix */
  readonly lastChange: number
}

/**
 * Lists key names. With a separator, each folder takes one SQL statement, however many keys are in
 * it.
 */
export class KeyListing {
  readonly #all: PrefixScan<Key>
  readonly #lastChange: PrefixAggregate
  readonly #next: Statement<[Uint8Array], Key>

  constructor(db: Database) {
    this.#all = new PrefixScan(db, 'SELECT key FROM kv')
    this.#lastChange = new PrefixAggregate(db, {
      value: 'modify_index',
      combine: 'max',
      rowsMax: KEYS_PER_STATEMENT,
    })
    this.#next = db.prepare('SELECT key FROM kv WHERE key >= ? ORDER BY key LIMIT 1')
  }

  /** See the query `keys`. @returns null if the names are larger than `KEY_LIST_BYTES_MAX` */
  *list(prefix: Uint8Array, separator: Uint8Array): Work<ListedKeys | null> {
    const keys: Uint8Array[] = []
    let bytes = 0
    const add = (name: Uint8Array): boolean => {
      bytes += listedKeyBytes(name)
      if (bytes <= KEY_LIST_BYTES_MAX) keys.push(name)
      return bytes <= KEY_LIST_BYTES_MAX
    }
    if (separator.length === 0) yield* this.#all.visit(prefix, ({ key }) => add(key))
    else yield* this.#visitFolders(prefix, separator, add)
    if (bytes > KEY_LIST_BYTES_MAX) return null
    return { keys, lastChange: yield* this.#lastChangeOf(prefix) }
  }

  /** A part of `list`, without a look at any other key. */
  *page(
    prefix: Uint8Array,
    separator: Uint8Array,
    { after, limit }: KeyPage,
  ): Work<Uint8Array[] | null> {
    const keys: Uint8Array[] = []
    let bytes = 0
    const add = (name: Uint8Array): boolean => {
      if (Buffer.compare(name, after) <= 0) return true
      bytes += listedKeyBytes(name)
      return keys.push(name) < limit && bytes <= KEY_LIST_BYTES_MAX
    }
    // Whatever `after` is, the page never begins among the reserved keys.
    const start = Buffer.compare(after, prefixStart(prefix)) > 0 ? after : prefixStart(prefix)
    if (separator.length === 0) yield* this.#all.visit(prefix, ({ key }) => add(key), start)
    else yield* this.#visitFolders(prefix, separator, add, start)
    return bytes > KEY_LIST_BYTES_MAX ? null : keys
  }

  /** The highest modify index of the keys with a prefix; 0 if there are none. */
  *#lastChangeOf(prefix: Uint8Array): Work<number> {
    let highest = 0
    for (const { value, isLast } of this.#lastChange.values(prefix)) {
      highest = Math.max(highest, value)
      if (!isLast) yield LAST_CHANGE_COST
    }
    return highest
  }

  /** Reads the first key of each folder, then continues after the folder. */
  *#visitFolders(
    prefix: Uint8Array,
    separator: Uint8Array,
    visit: (name: Uint8Array) => boolean,
    start: Uint8Array = prefixStart(prefix),
  ): Work<void> {
    let from: Uint8Array | null = start
    while (from !== null) {
      const key: Uint8Array | undefined = this.#next.get(from)?.key
      if (key === undefined || !startsWith(key, prefix)) return
      const at: number = bufferOf(key).indexOf(separator, prefix.length)
      const name: Uint8Array = at === -1 ? key : key.subarray(0, at + separator.length)
      if (!visit(name)) return
      yield 1
      from = at === -1 ? keyAfter(key) : prefixEnd(name)
    }
  }
}

/** Keys that one statement reads for `#lastChangeOf`. */
const KEYS_PER_STATEMENT = 1024
/** Number of rows of a SELECT that take as long. */
const LAST_CHANGE_COST = 64

interface Chunk {
  readonly count: number
  /** null if there are no rows */
  readonly value: number | null
  readonly lastKey: Uint8Array | null
}

/**
 * Aggregates the rows with a prefix, `rowsMax` by one statement. SQLite makes one row of them, which is
 * much faster than to read each.
 */
export class PrefixAggregate {
  readonly #select: PrefixStatement<Chunk>
  readonly #rowsMax: number

  /** @param value SQL for the value of a row @param combine SQL function for the value of several */
  constructor(
    db: Database,
    { value, combine, rowsMax }: { value: string; combine: 'max' | 'sum'; rowsMax: number },
  ) {
    const head = `SELECT count(*) AS count, ${combine}(value) AS value, max(key) AS lastKey
      FROM (SELECT key, ${value} AS value FROM kv`
    this.#select = new PrefixStatement(db, head, `ORDER BY key LIMIT ${rowsMax})`)
    this.#rowsMax = rowsMax
  }

  /** The values of the statements, in the order of the keys. Each runs when its value is asked for. */
  *values(prefix: Uint8Array): Generator<{ readonly value: number; readonly isLast: boolean }> {
    let from: Uint8Array | null = prefixStart(prefix)
    while (from !== null) {
      const chunk: Chunk | undefined = this.#select.get(prefix, from)
      const isLast = !chunk?.lastKey || chunk.count < this.#rowsMax
      yield { value: chunk?.value ?? 0, isLast }
      from = isLast ? null : keyAfter(chunk.lastKey)
    }
  }
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  return bufferOf(key.subarray(0, prefix.length)).equals(prefix)
}

/** Deletions that are kept one by one. */
export const TOMBSTONES_MAX = 10_000

/**
 * At which index keys were deleted. A client that waits for changes of a key or prefix needs the
 * index of the last change, and a deleted row has none any more. Beyond `TOMBSTONES_MAX` the oldest
 * are removed. From then on, every scope counts as changed at least at the index of the oldest
 * tombstone kept: that can wake a waiting client for nothing, but never lets it miss a change.
 */
export class Tombstones {
  readonly #newestSeq: Statement<[], { readonly seq: number | null }>
  readonly #insert: Statement<[number, Uint8Array, number, number]>
  readonly #deleteUpTo: Statement<[number]>
  readonly #indexOfSeq: Statement<[number], { readonly index: number }>
  readonly #lastOfKey: Statement<[Uint8Array], { readonly index: number | null }>
  readonly #lastInRange: Statement<[Uint8Array, Uint8Array], { readonly index: number | null }>
  readonly #lastInOpenRange: Statement<[Uint8Array], { readonly index: number | null }>
  readonly #lastOfParents: Statement<[Uint8Array], { readonly index: number | null }>

  constructor(db: Database) {
    this.#newestSeq = db.prepare('SELECT max(seq) AS seq FROM tombstones')
    this.#insert = db.prepare('INSERT INTO tombstones VALUES(?, ?, ?, ?)')
    this.#deleteUpTo = db.prepare('DELETE FROM tombstones WHERE seq <= ?')
    this.#indexOfSeq = db.prepare('SELECT delete_index AS "index" FROM tombstones WHERE seq = ?')
    this.#lastOfKey = db.prepare(
      'SELECT max(delete_index) AS "index" FROM tombstones WHERE key = ?',
    )
    const range = 'SELECT max(delete_index) AS "index" FROM tombstones WHERE key >= ?'
    this.#lastInRange = db.prepare(`${range} AND key < ?`)
    this.#lastInOpenRange = db.prepare(range)
    // Deleted prefixes that the scope begins with. substr() of a BLOB counts bytes.
    this.#lastOfParents = db.prepare(
      'SELECT max(delete_index) AS "index" FROM tombstones WHERE tree = 1 AND substr(?, 1, length(key)) = key',
    )
  }

  /** Records that a key, or all keys with a prefix, were deleted at `index`. */
  add({ kind, bytes }: KeyScope, index: number): void {
    const seq = this.#newest() + 1
    this.#insert.run(seq, bytes, kind === 'prefix' ? 1 : 0, index)
    this.#deleteUpTo.run(seq - TOMBSTONES_MAX)
  }

  /** Index of the last deletion in `scope`. May be too high, never too low. */
  lastDeletionIn(scope: KeyScope): number {
    return Math.max(
      this.#lastInside(scope),
      this.#lastOfParents.get(scope.bytes)?.index ?? 0,
      this.#lastRemoved(),
    )
  }

  #lastInside({ kind, bytes }: KeyScope): number {
    if (kind === 'key') return this.#lastOfKey.get(bytes)?.index ?? 0
    const end = prefixEnd(bytes)
    const found =
      end === null ? this.#lastInOpenRange.get(bytes) : this.#lastInRange.get(bytes, end)
    return found?.index ?? 0
  }

  #newest(): number {
    return this.#newestSeq.get()?.seq ?? 0
  }

  /**
   * At least the index of the last tombstone that was removed: that of the oldest one kept. 0 if
   * none was removed.
   */
  #lastRemoved(): number {
    const oldest = this.#newest() - TOMBSTONES_MAX + 1
    return oldest <= 1 ? 0 : (this.#indexOfSeq.get(oldest)?.index ?? 0)
  }
}
