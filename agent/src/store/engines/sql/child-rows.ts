/**
 * Tells from the text of a request whether it takes care of the rows that a DROP TABLE deletes or
 * updates in a child table. With foreign keys on, this rebuild loses nothing:
 *
 *     CREATE TABLE saved AS SELECT * FROM orders
 *     …                                             rebuild users, which empties orders
 *     INSERT INTO orders SELECT * FROM saved
 *
 * `at` is the index of the DROP. Names are in lower case.
 */

import {
  droppedTable,
  isWord,
  nameAt,
  namesAfter,
  type Token,
} from '../../../lib/pure/sql-tokenizer.ts'

type Tokens = readonly Token[]

/** Whether the request inserts the rows of `child` again from a copy that it made, or drops it next. */
export function handlesChild(statements: readonly Tokens[], at: number, child: string): boolean {
  const later = statements.slice(at + 1)
  const dropped = later.map(droppedTable)
  const place = dropped.indexOf(child)
  if (place !== -1 && !dropped.slice(0, place).includes(null)) return true
  const copies = statements
    .slice(0, at)
    .filter(tokens => readTables(tokens).includes(child))
    .map(filledTable)
    .filter(table => table !== droppedTable(statements[at] ?? []))
  return later.some(
    tokens =>
      filledTable(tokens) === child && readTables(tokens).some(name => copies.includes(name)),
  )
}

/** Whether a later statement copies rows into a table that the request neither creates nor drops. */
export function mayRestoreChild(statements: readonly Tokens[], at: number): boolean {
  const own = statements.map(tokens => createdTable(tokens) ?? droppedTable(tokens))
  return statements.slice(at + 1).some(tokens => {
    const table = filledTable(tokens)
    return table !== null && !own.includes(table) && readTables(tokens).length > 0
  })
}

function readTables(tokens: Tokens): readonly string[] {
  return namesAfter(tokens, ['from', 'join'])
}

function filledTable(tokens: Tokens): string | null {
  if (isWord(tokens[0], 'create')) return createdTable(tokens)
  return namesAfter(tokens, ['into'])[0] ?? null
}

function createdTable(tokens: Tokens): string | null {
  if (!isWord(tokens[0], 'create') || !isWord(tokens[1], 'table')) return null
  return nameAt(tokens, isWord(tokens[2], 'if') && isWord(tokens[3], 'not') ? 5 : 2)
}
