/**
 * Reads a state machine's tables through the route of `machine query`.
 *
 * The state machine runs nothing else during a SELECT, a statement may have 10,000 characters, and its result 1 MiB. So a
 * page begins after the key of the previous page's last row, a cell has only the start of a long value, and a wide table is
 * read in groups of columns.
 */
import type { SqlRows } from '../../src/types/machine-data.ts'
import type { Bytes } from '../keys/values.ts'

export type Select = (sql: string) => Promise<SqlRows['rows']>

export const PAGE_ROWS = 25
export const PREVIEW_CHARS = 80
/** Counting stops after this number of rows, unless the reader asks for all. */
export const COUNTED_ROWS_MAX = 10_000
/** SQLite reads a whole value to return a part of it. So a larger one has no preview, and one beyond `OPENED` is not read at all. */
export const VALUE_BYTES_MAX = { PREVIEWED: 2 ** 18, OPENED: 2 ** 24 } as const
/** In hex, a part fits into one result. */
export const PART_BYTES = 500_000
const GROUP_MAX = { COLUMNS: 30, CHARS: 5_000 }
const KEY_CHARS_MAX = 1_000

export interface ListedTable {
  readonly name: string
  readonly isView: boolean
  readonly hasRowid: boolean
}

interface KeyColumn {
  /** quoted */
  readonly name: string
  readonly isDescending: boolean
  /** a COLLATE clause, or empty */
  readonly collation: string
}

export interface Shape extends ListedTable {
  /** The names of its columns. One statement reads one group. */
  readonly groups: readonly (readonly string[])[]
  /** Empty: its rows have only a position. */
  readonly key: readonly KeyColumn[]
}

/** The values of a row's key, as SQL. Null: the row has no key, or a long one. */
type Key = readonly string[] | null

/** Names a row: the one that comes `skip` rows after the key `after`, or after the start. */
export interface Cursor {
  readonly isReversed: boolean
  readonly after: Key
  readonly skip: number
}

export interface Cell {
  /** as SQLite's `typeof` */
  readonly type: string
  readonly bytes: number
  /** Of a blob: `x'00ff'`. */
  readonly preview: string
  readonly isWhole: boolean
}

export interface Row {
  readonly key: Key
  readonly cursor: Cursor
  readonly cells: readonly Cell[]
}

export interface Page {
  readonly rows: readonly Row[]
  readonly next: Cursor | null
}

export function quoteName(name: string): string {
  return `"${name.replaceAll('"', '""')}"`
}

/** Leaves out the tables of SQLite and of raft-nginx. */
export async function listTables(select: Select): Promise<ListedTable[]> {
  const rows = await select(`SELECT name, type, wr FROM pragma_table_list
    WHERE schema = 'main' AND type != 'shadow' AND name NOT GLOB 'sqlite_*' AND name NOT GLOB '_raft_*'
    ORDER BY type = 'view', name COLLATE NOCASE`)
  return rows.map(([name, type, withoutRowid]) => ({
    name: String(name),
    isView: type === 'view',
    hasRowid: type !== 'view' && withoutRowid === 0,
  }))
}

export async function readShape(select: Select, table: ListedTable): Promise<Shape> {
  const literal = `'${table.name.replaceAll("'", "''")}'`
  const columns = await select(`SELECT name FROM pragma_table_xinfo(${literal}) WHERE hidden != 1`)
  const names = columns.map(String)
  const groups = groupsOf(names)
  if (table.hasRowid) {
    // A column may have taken one of the rowid's names.
    const name = ['rowid', '_rowid_', 'oid'].find(
      alias => !names.some(own => own.toLowerCase() === alias),
    )
    return { ...table, groups, key: name ? [{ name, isDescending: false, collation: '' }] : [] }
  }
  const parts = await select(
    `SELECT name, "desc", coll FROM pragma_index_xinfo(${literal}) WHERE key`,
  )
  const key = parts.map(([name, isDescending, collation]) => ({
    name: quoteName(String(name)),
    isDescending: isDescending === 1,
    collation: ` COLLATE ${quoteName(String(collation))}`,
  }))
  return { ...table, groups, key }
}

function groupsOf(names: readonly string[]): string[][] {
  const groups: string[][] = []
  for (const name of names) {
    const last = groups.at(-1)
    const hasRoom =
      last !== undefined &&
      last.length < GROUP_MAX.COLUMNS &&
      [...last, name].map(cellSql).join().length <= GROUP_MAX.CHARS
    if (hasRoom) last.push(name)
    else groups.push([name])
  }
  return groups
}

/** `typeof` and `octet_length` do not read the value. */
function cellSql(column: string): string {
  const name = quoteName(column)
  const bytes = `octet_length(${name})`
  const start = `iif(${bytes}>${VALUE_BYTES_MAX.PREVIEWED},'',substr(${name},1,${PREVIEW_CHARS}))`
  return `typeof(${name}),${bytes},iif(${bytes}>${PREVIEW_CHARS},${start},${name})`
}

/** Text goes in hex, because `quote` ends at a NUL, and JSON replaces bytes that are not UTF-8. */
function literalSql({ name }: KeyColumn): string {
  const literal = `iif(typeof(${name})='text','x'''||hex(${name})||'''||''''',quote(${name}))`
  return `iif(octet_length(${name})>${KEY_CHARS_MAX},NULL,${literal})`
}

function whereKey({ key }: Shape, operator: string, values: readonly string[]): string {
  const collated = key.map(({ collation }, at) => `(${values[at]})${collation}`)
  return `WHERE (${key.map(({ name }) => name)}) ${operator} (${collated})`
}

function rowsFrom(shape: Shape, { isReversed, after, skip }: Cursor, limit: number): string {
  const order = shape.key.map(
    ({ name, collation, isDescending }) =>
      `${name}${collation} ${isDescending === isReversed ? 'ASC' : 'DESC'}`,
  )
  const operator = shape.key[0]?.isDescending === isReversed ? '>' : '<'
  return [
    `FROM ${quoteName(shape.name)}`,
    after === null ? '' : whereKey(shape, operator, after),
    order.length === 0 ? '' : `ORDER BY ${order}`,
    `LIMIT ${limit} OFFSET ${skip}`,
  ].join(' ')
}

export async function readPage(
  select: Select,
  shape: Shape,
  columns: readonly string[],
  cursor: Cursor,
): Promise<Page> {
  const results = [...shape.key.map(literalSql), ...columns.map(cellSql)]
  const found = await select(`SELECT ${results} ${rowsFrom(shape, cursor, PAGE_ROWS + 1)}`)
  const rows = found.slice(0, PAGE_ROWS).map((values, position): Row => {
    const key = values.splice(0, shape.key.length)
    const isUsable = key.length > 0 && !key.includes(null) && key.join().length <= KEY_CHARS_MAX
    return {
      key: isUsable ? key.map(String) : null,
      cursor: { ...cursor, skip: cursor.skip + position },
      cells: columns.map((_name, at) => cellOf(values.slice(3 * at, 3 * at + 3))),
    }
  })
  if (found.length <= PAGE_ROWS) return { rows, next: null }
  // One comparison cannot follow a key whose columns go in both directions.
  const isOneWay = new Set(shape.key.map(({ isDescending }) => isDescending)).size === 1
  const after = isOneWay && rows.at(-1)?.key
  const next = after ? { ...cursor, after, skip: 0 } : { ...cursor, skip: cursor.skip + PAGE_ROWS }
  return { rows, next }
}

function cellOf([type, length, value]: SqlRows['rows'][number]): Cell {
  const bytes = Number(length)
  const preview = String(value)
  const isWhole =
    bytes <= PREVIEW_CHARS ||
    (type === 'text' && new TextEncoder().encode(preview).length === bytes)
  return { type: String(type), bytes, preview, isWhole }
}

/** @returns at most `COUNTED_ROWS_MAX + 1`, unless it counts all */
export async function countRows(select: Select, table: string, isAll: boolean): Promise<number> {
  const name = quoteName(table)
  const source = isAll ? name : `(SELECT 1 FROM ${name} LIMIT ${COUNTED_ROWS_MAX + 1})`
  return Number(await select(`SELECT count(*) FROM ${source}`))
}

export interface ValuePlace {
  readonly shape: Shape
  readonly row: Row
  readonly column: string
  /** the size of the value when its page was read */
  readonly bytes: number
}

const CHANGED = 'this value has changed meanwhile; refresh the rows'

/** Reads the first `length` bytes of a value. @throws Error if the value changes meanwhile */
export async function readValue(select: Select, place: ValuePlace, length: number): Promise<Bytes> {
  const { shape, row, column, bytes } = place
  const name = quoteName(column)
  const source =
    row.key === null
      ? rowsFrom(shape, row.cursor, 1)
      : `FROM ${quoteName(shape.name)} ${whereKey(shape, '=', row.key)}`
  const readParts = async (): Promise<string> => {
    let hex = ''
    for (let at = 0; at < length; at += PART_BYTES) {
      const part = `substr(CAST(${name} AS BLOB),${at + 1},${Math.min(PART_BYTES, length - at)})`
      const [found] = await select(`SELECT octet_length(${name}),hex(${part}) ${source}`)
      if (found?.[0] !== bytes) throw new Error(CHANGED)
      hex += found[1]
    }
    return hex
  }
  const hex = await readParts()
  // A command may replace the value between two parts. Then a second reading differs.
  if (length > PART_BYTES && hex !== (await readParts())) throw new Error(CHANGED)
  const value = new Uint8Array(hex.length / 2)
  for (let at = 0; at < value.length; at++)
    value[at] = Number.parseInt(hex.slice(2 * at, 2 * at + 2), 16)
  return value
}
