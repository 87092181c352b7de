/**
 * What becomes `warnings` in a response. The result of a command contains only the facts, because all
 * nodes hash it: other notices need a new version of the command, but other words do not.
 */

import { hash } from 'node:crypto'
import { thousands } from '../../../lib/pure/format.ts'
import type { SqliteValue } from './command.ts'
import type { SideEffect } from './foreign-keys.ts'

export type Notice =
  | SideEffect
  /** `lost`: an index or trigger of a rebuilt table. `dangling`: a definition that names a dropped table */
  | {
      readonly kind: 'lost' | 'dangling'
      readonly type: string
      readonly name: string
      readonly table: string
    }
  | { readonly kind: 'counter'; readonly table: string; readonly id: string }
  | { readonly kind: 'infinite' | 'replacement'; readonly column: string }

/** @property at index of the statement */
export type StatementNotice = Notice & { readonly at: number }

export const WARNINGS_MAX = 100
/** Characters of a name in a stored notice. */
const NAME_MAX = 128
/** Between the results, their notices and the digests. JSON without indentation has no line feed. */
const SEPARATOR = '\n'

/** Values of a result that JSON does not show as they are stored. */
export function valueNotices(
  columns: readonly string[],
  rows: readonly (readonly SqliteValue[])[],
): Notice[] {
  return columns.flatMap((column, at) => {
    const notices: Notice[] = []
    if (rows.some(row => isInfinite(row[at]))) notices.push({ kind: 'infinite', column })
    if (rows.some(row => hasReplacement(row[at]))) notices.push({ kind: 'replacement', column })
    return notices
  })
}

function isInfinite(value: SqliteValue | undefined): boolean {
  return typeof value === 'number' && !Number.isFinite(value)
}

/** The driver puts U+FFFD in the place of bytes that are not UTF-8, and does not tell whether it did. */
function hasReplacement(value: SqliteValue | undefined): boolean {
  return typeof value === 'string' && value.includes('\uFFFD')
}

/**
 * The value that a command returns.
 * @param results JSON
 * @param digests of change-digest.ts, which only the state hash reads
 */
export function withNotices(
  results: Buffer,
  notices: readonly StatementNotice[],
  digests: readonly number[],
): Buffer {
  if (notices.length === 0 && digests.length === 0) return results
  const json = JSON.stringify(notices.slice(0, WARNINGS_MAX), (_, value: unknown) =>
    typeof value === 'string' ? value.slice(0, NAME_MAX) : value,
  )
  const digest = digests.length === 0 ? '' : SEPARATOR + hash('sha256', digests.join(), 'base64')
  return Buffer.concat([results, Buffer.from(SEPARATOR + json + digest)])
}

/** Splits what `withNotices` returned. */
export function splitNotices(value: Uint8Array): { results: string; warnings: string[] } {
  const [results = '', json = '[]'] = Buffer.from(value).toString().split(SEPARATOR)
  const notices = JSON.parse(json) as readonly StatementNotice[]
  return { results, warnings: notices.map(each => `statements.${each.at}: ${warningOf(each)}`) }
}

export function warningOf(notice: Notice): string {
  switch (notice.kind) {
    case 'deleted':
    case 'updated': {
      const rows = `${thousands(notice.rows)} ${notice.rows === 1 ? 'row' : 'rows'}`
      return `foreign keys also ${notice.kind} ${rows} of the table ${notice.table}`
    }
    case 'lost':
      return `the ${notice.type} ${notice.name} was dropped with the table ${notice.table}; create it again if the new table needs it`
    case 'dangling':
      return `the ${notice.type} ${notice.name} still refers to the dropped table ${notice.table}`
    case 'counter':
      return `the AUTOINCREMENT counter of ${notice.table} was dropped with it, so the new table may use ids up to ${notice.id} again`
    case 'infinite':
      return `the column ${notice.column} has an infinite REAL, which is shown as the text "Infinity" or "-Infinity"`
    case 'replacement':
      return `text in the column ${notice.column} contains U+FFFD, which may stand for bytes that are not UTF-8; CAST(… AS BLOB) gives the exact bytes`
  }
}
