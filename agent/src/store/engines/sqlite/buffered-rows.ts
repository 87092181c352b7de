/** Lets content-hash.ts see a table as if the rows that an engine has in memory were written. Its key is a BLOB. */

import { latin1 } from '../../../lib/os/buffers.ts'

/** The id of a row, or the key of one in a table without ids. */
export type Key = bigint | Uint8Array
export type Cell = Key | number | string | null

export interface BufferedRows {
  /** as text, one character per byte; each once, in any order */
  readonly keys: readonly string[]
  /** In the order of the columns, the key first. Integers are bigints. */
  cellsOf(key: string): readonly (Key | string)[]
}

export const NO_BUFFERED_ROWS: BufferedRows = { keys: [], cellsOf: () => [] }

export function textOf(key: Key): string {
  return typeof key === 'bigint' ? '' : latin1(key)
}

/** The lowest or highest of a stored key and buffered ones. */
export function outermost(
  end: 'lowest' | 'highest',
  stored: Key | undefined,
  buffered: readonly string[],
): Key | undefined {
  const [first] = buffered
  if (first === undefined) return stored
  let found = stored === undefined ? first : textOf(stored)
  for (const key of buffered) if (end === 'lowest' ? key < found : key > found) found = key
  return Buffer.from(found, 'latin1')
}

/**
 * A buffered row replaces a stored one with its key.
 * @param stored in the order of their keys, which are their first cells
 * @param keys of the buffered rows, in order
 */
export function* merged(
  stored: Iterable<Cell[]>,
  keys: readonly string[],
  rowOf: (key: string) => Cell[],
): Iterable<Cell[]> {
  let at = 0
  for (const row of stored) {
    const key = textOf(row[0] as Key)
    while (at < keys.length && (keys[at] as string) < key) yield rowOf(keys[at++] as string)
    yield keys[at] === key ? rowOf(keys[at++] as string) : row
  }
  for (const key of keys.slice(at)) yield rowOf(key)
}
