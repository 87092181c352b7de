/**
 * Reads a CSV or JSON file for `redirect import` and `header import` as a sheet: rows with titled
 * columns. Each file format has its own names for the columns that it understands, such as `from`,
 * `to` and `status`. These names are called roles. `bindColumns` finds the column of each role by
 * its title, and `Row` then reads the cells by role.
 *
 * A column that has values but no role is never dropped silently. If the column looks harmless, the
 * import prints a note or a warning. Otherwise it refuses the file until the user adds
 * `--ignore-column`.
 */

import { messageOf } from '../../../lib/pure/error-message.ts'
import { requireUniqueKeys } from '../../../lib/pure/json-loss.ts'
import { requireShallowJson } from '../../../lib/pure/nesting.ts'
import { mayBeHost, mayBeSwitch, mayBeTime } from '../../changes/cli/cell-values.ts'
import { findTitles, normalizeCsvTitle, readCsvRecords } from '../../changes/cli/input.ts'
import { isRecord } from '../../model/sites/options/value-types.ts'
import {
  type ParsedFile,
  parseRedirectStatus,
  parseStatusCode,
  quoted,
  type Redirect,
  tryConvertLine,
} from './redirect.ts'

export interface SheetRow {
  /** The row's position for messages, such as `line 7`. */
  readonly place: string
  /** The cells by column. The array may be sparse. */
  readonly cells: readonly (string | undefined)[]
  /** Why the row cannot be imported. */
  readonly fault?: string | undefined
}

export interface Sheet {
  /** The column titles, or null if the file has none. */
  readonly titles: readonly string[] | null
  readonly rows: readonly SheetRow[]
  /**
   * Whether the file is CSV. An unknown column of CSV often holds somebody's notes, and may be
   * ignored. An unknown field of JSON is more likely to be a condition, and is refused.
   */
  readonly isCsv?: boolean
}

/**
 * For each role, the titles that its column may have, in lower case and without spaces, `_` and
 * `-`. In a file without titles, the columns have the order of these roles.
 */
export type Columns<Role extends string> = Readonly<Record<Role, RegExp>>

const COLUMNS_MAX = 200

/**
 * Parses a CSV file.
 * @param sourceTitle matches the title of the source column. The row that has this title is the
 * header row
 */
export async function readCsv(text: string, sourceTitle: RegExp): Promise<Sheet> {
  const found = findTitles(text, sourceTitle)
  const { records, delimiter } = await readCsvRecords(text, found)
  const titles = (found && records.shift()?.cells) ?? null
  const width = titles?.length ?? COLUMNS_MAX
  if (width > COLUMNS_MAX) throw new Error(`the file has more than ${COLUMNS_MAX} columns`)
  const titleLine = titles?.join()
  const tooMany = `more than ${width} columns; put values with "${delimiter}" in double quotes`

  // A repeated header row, as in files that were joined, is skipped.
  const rows = records
    .filter(({ cells }) => cells.join() !== titleLine)
    .map(({ line, cells }) => ({
      place: `line ${line}`,
      cells: cells.slice(0, width),
      fault: cells.slice(width).join('') === '' ? undefined : tooMany,
    }))
  return { titles, rows, isCsv: true }
}

/** Throws for invalid JSON, with the line number if the parser reports a position. */
function checkJson(text: string): void {
  try {
    JSON.parse(text)
  } catch (cause) {
    const [, offset] = /at position (\d+)/.exec(messageOf(cause)) ?? []
    const place = offset ? `line ${text.slice(0, Number(offset)).split('\n').length}: ` : ''
    throw new Error(`${place}${messageOf(cause)}`, { cause })
  }
}

/** Parses JSON, and tells on which line each of its objects begins. */
export function parseJson(text: string): { json: unknown; lines: WeakMap<object, number> } {
  requireShallowJson(text)
  checkJson(text)
  requireUniqueKeys(text)

  // `JSON.parse` reports no positions. Its reviver sees objects in the order in which they end, so
  // this scan lists the first line of each object in that order.
  const open: number[] = []
  const ended: number[] = []
  for (let offset = 0, line = 1, inString = false; offset < text.length; offset++) {
    const character = text[offset]
    if (character === '"') inString = !inString
    else if (inString) offset += Number(character === '\\')
    else if (character === '\n') line++
    else if (character === '{') open.push(line)
    else if (character === '}') ended.push(open.pop() ?? line)
  }

  const lines = new WeakMap<object, number>()
  let next = 0
  const json: unknown = JSON.parse(text, (_, value: unknown) => {
    if (isRecord(value)) lines.set(value, ended[next++] ?? 0)
    return value
  })
  return { json, lines }
}

/** Flattens a JSON value into titles and cells. */
function* fieldsOf(value: unknown, title: string): Generator<[title: string, cell: string]> {
  if (isRecord(value)) {
    for (const [name, inner] of Object.entries(value))
      yield* fieldsOf(inner, title ? `${title}.${name}` : name)
  } else if (Array.isArray(value)) yield [title, value.length === 0 ? '' : JSON.stringify(value)]
  else yield [title, String(value ?? '')]
}

/** Converts JSON objects to rows. Nested fields get titles such as `action_data.url`. */
export function jsonToSheet(entries: readonly unknown[], lines: WeakMap<object, number>): Sheet {
  const columns = new Map<string, number>()
  const rows = entries.map((entry, index): SheetRow => {
    if (!isRecord(entry))
      return { place: `entry ${index + 1}`, cells: [], fault: 'must be an object' }
    const cells: string[] = []
    for (const [title, cell] of fieldsOf(entry, '')) {
      const column = columns.get(title) ?? columns.size
      if (column >= COLUMNS_MAX)
        throw new Error(`the entries have more than ${COLUMNS_MAX} different fields`)
      columns.set(title, column)
      cells[column] = cell
    }
    return { place: `line ${lines.get(entry)}, entry ${index + 1}`, cells }
  })
  return { titles: [...columns.keys()], rows }
}

/**
 * Matches the titles of columns that only describe a row, and that affect no request in any tool.
 */
const BOOKKEEPING_TITLES =
  /^(?:[ur]?id|no\.?|hits?|hitcount|count|clicks|last(?:hit|access|accessed|used)(?:on|at)?|(?:date)?(?:created|updated|modified)(?:at|on|by)?|author|owner|ticket|title|description|notes?|comments?|remarks?|category|group)$/

/**
 * Recognizes unknown columns that are unsafe to ignore, because they may limit when a row applies
 * or change what it does, such as an expiry date. Each pair has a regular expression for the
 * column's title and a test for its values. A column is significant if its title matches and at
 * least one value passes the test.
 */
const SIGNIFICANT_COLUMNS: readonly (readonly [
  title: RegExp,
  decides: (value: string) => boolean,
])[] = [
  [/^(?:site|store|valid(?:in|for))$/, mayBeHost],
  [/expir|until|^valid(?:from|to|for)?$|^(?:start|end)s?(?:at|date|time)?$/, mayBeTime],
  [/expir|match|query|param|wildcard|regex|enabled|disabled/, mayBeSwitch],
  [/^(?:is)?(?:valid|live|on|off|force|case)$/, mayBeSwitch],
  [/condition|cookie|query|param/, value => /^\S+=/.test(value)],
  [/^(?:scheme|protocol)$/, value => /^https?$/i.test(value)],
  [/method/, value => /^(?:GET|HEAD|POST|PUT|PATCH|DELETE)\b/.test(value)],
  [/match|wildcard|regex|^case$/, value => MATCH_TYPE_VALUE.test(value)],
]
/** Matches a value that says how a URL is compared, such as `prefix`. */
const MATCH_TYPE_VALUE = /prefix|wildcard|glob|regex|^(?:start|begin|end)s|^contain|insensitive/i

/**
 * Whether ignoring an unknown column could activate a disabled row, or change its status or scope.
 */
function mayAffectRedirects(title: string, values: readonly string[]): boolean {
  // `normalizeCsvTitle` puts a title into lower case, and drops spaces, `_` and `-`.
  const word = normalizeCsvTitle(title)
  const isStatus = (value: string): boolean =>
    [302, 303, 307, 308, 410].includes(parseStatusCode(value) ?? 0)
  return (
    SIGNIFICANT_COLUMNS.some(([titles, decides]) => titles.test(word) && values.some(decides)) ||
    values.some(value => /^(?:disabled|inactive|deactivated|off)$/i.test(value)) ||
    (values.some(isStatus) &&
      values.every(value => isStatus(value) || parseStatusCode(value) === 301))
  )
}

/**
 * Reads the cells of one row by role. A role's cell is empty if the file has no such column, or if
 * the user has excluded the column with `--ignore-column`.
 */
export class Row<Role extends string> {
  readonly #cells: SheetRow['cells']
  readonly #columns: ReadonlyMap<string, readonly [at: number, title: string]>
  /** Why a cell was ignored. */
  warning: string | undefined

  constructor(cells: SheetRow['cells'], columns: ReadonlyMap<string, readonly [number, string]>) {
    this.#cells = cells
    this.#columns = columns
  }

  has(role: Role): boolean {
    return this.#columns.has(role)
  }

  text(role: Role): string {
    return this.#cells[this.#columns.get(role)?.[0] ?? -1] ?? ''
  }

  /**
   * Reads a cell as true or false.
   * @param otherwise the result for an empty cell
   * @throws Error for any other text
   */
  flag(role: Role, otherwise = false): boolean {
    const text = this.text(role)
    if (text === '') return otherwise
    // Spreadsheets translate TRUE and FALSE.
    if (/^(?:1(?:[.,]0+)?|true|yes|y|on|wahr|vrai|verdadero)$/i.test(text)) return true
    if (/^(?:0(?:[.,]0+)?|false|no|n|off|falsch|faux|falso)$/i.test(text)) return false
    throw this.refusal(role, 'is neither true nor false')
  }

  /** Reads a cell as the status of a redirect, or throws. An empty cell gives `otherwise`. */
  status(role: Role, otherwise?: number): number | undefined {
    return parseRedirectStatus(this.text(role), otherwise)
  }

  /** Reads a cell as a whole number, or throws. An empty cell gives 0. */
  number(role: Role): number {
    if (Number.isInteger(Number(this.text(role)))) return Number(this.text(role))
    throw this.refusal(role, 'is not a whole number')
  }

  /**
   * Looks the cell's value up in `choices`, and throws if it is not there.
   * @param choices the result for each value. The keys are in lower case and have no spaces
   */
  choice<Value>(role: Role, choices: Readonly<Record<string, Value>>): Value {
    const word = normalizeCsvTitle(this.text(role))
    if (Object.hasOwn(choices, word)) return choices[word] as Value
    throw this.refusal(role)
  }

  /** Notes that the row is imported without this cell. */
  ignore(role: Role): void {
    const [, title = role] = this.#columns.get(role) ?? []
    this.warning ??= `${quoted(this.text(role))} in the column ${quoted(title)} is not understood and was ignored; ${ignoreAdvice([title])}`
  }

  titleOf(role: Role): string {
    return normalizeCsvTitle(this.#columns.get(role)?.[1] ?? '')
  }

  /**
   * Returns the error for a cell that cannot be imported, with advice on how to ignore its column.
   */
  refusal(role: Role, why = 'is not understood'): Error {
    const [, title = role] = this.#columns.get(role) ?? []
    const value = `${quoted(this.text(role))} in the column ${quoted(title)}`
    return new Error(`${value} ${why}; ${ignoreAdvice([title])}`)
  }
}

function ignoreAdvice(titles: readonly string[]): string {
  const options = titles.map(title =>
    /^[\w.-]+$/.test(title) ? title : `'${title.replaceAll("'", "'\\''")}'`,
  )
  return `to import without ${titles.length > 1 ? 'these columns' : 'this column'}, add --ignore-column ${options.join(' --ignore-column ')}`
}

/** The columns that one format knows. */
export interface Layout<Role extends string> {
  readonly columns: Columns<Role>
  /** Matches the tool's own columns that have no effect on a request. */
  readonly bookkeeping?: RegExp
  /**
   * Some titles, such as `published`, are used both for a role and for mere notes. A role can have
   * a test here. A column then gets that role only if one of its values passes the test.
   */
  readonly holds?: Readonly<Record<string, (value: string) => boolean>>
}

/**
 * Finds the column of each role.
 * @param ignored the columns to ignore, by title or by number from 1
 * @returns `rowOf` gives access to a row's cells by role. `notes` name the columns that have no
 * effect, and `warnings` those that are not understood
 * @throws Error if a column that is not understood may affect the redirects
 */
export function bindColumns<Role extends string>(
  { titles, rows, isCsv }: Sheet,
  { columns, bookkeeping, holds = {} }: Layout<Role>,
  ignored: readonly string[],
): { rowOf(row: SheetRow): Row<Role>; notes: string[]; warnings: string[] } {
  const roles = Object.keys(columns) as Role[]
  const ignoredWords = new Set(ignored.map(normalizeCsvTitle))
  const columnByRole = new Map<Role, readonly [number, string]>()
  const withoutRole: { title: string; example: string; isNote: boolean }[] = []

  const width = rows.reduce(
    (widest, { cells }) => Math.max(widest, cells.length),
    titles?.length ?? 0,
  )
  for (let column = 0; column < width; column++) {
    const title = titles?.[column] || String(column + 1)
    const word = normalizeCsvTitle(title)
    if (ignoredWords.has(word) || ignoredWords.has(String(column + 1))) continue
    const values = rows.flatMap(({ cells }) => cells[column] || [])
    const fits = (role: Role): boolean =>
      columns[role].test(word) &&
      (!isCsv || values.length === 0 || values.some(holds[role] ?? Boolean))
    const role = titles
      ? roles.find(candidate => !columnByRole.has(candidate) && fits(candidate))
      : roles[column]
    const firstFilled = rows.find(({ cells }) => cells[column])
    if (role !== undefined) columnByRole.set(role, [column, title])
    else if (firstFilled !== undefined) {
      const description = `the column ${quoted(title)}, with ${quoted(String(firstFilled.cells[column]))}`
      const isNote = isCsv === true && titles !== null && !mayAffectRedirects(title, values)
      withoutRole.push({
        title,
        example: `${firstFilled.place}: ${description}, is not understood`,
        isNote,
      })
    }
  }

  // An unknown column is tolerated only if it looks like notes, and `from` and `to` were found.
  const unknown = withoutRole.filter(
    ({ title }) =>
      ![BOOKKEEPING_TITLES, bookkeeping].some(known => known?.test(normalizeCsvTitle(title))),
  )
  const missingRoles = roles.filter(role => /^(?:from|to)$/.test(role) && !columnByRole.has(role))
  if (unknown.some(({ isNote }) => !isNote || missingRoles.length > 0)) {
    const advice = `nothing was imported; ${ignoreAdvice(unknown.map(({ title }) => title))}`
    const hints = missingRoles.map(
      role => `no column is named "${role}"; rename the right column in the header row`,
    )
    throw new Error([...unknown.map(({ example }) => example), ...hints, advice].join('\n'))
  }

  const harmless = withoutRole
    .filter(other => !unknown.includes(other))
    .map(other => other.title)
    .join(', ')
  const notes = harmless === '' ? [] : [`columns without effect: ${harmless}`]
  const warnings = unknown.map(({ example }) => `${example}, and so ignored`)
  return { rowOf: ({ cells }) => new Row(cells, columnByRole), notes, warnings }
}

// Builds the reader for one tool's CSV or JSON export, for `raft-nginx redirect import`. Files such
// as cms.ts and wordpress.ts pass a `Definition` to `tableFormat`, and formats.ts picks the first
// result that fits the file. A "role" is the definition's name for a column, such as `from` or
// `status`; the column of each role is found by its title.
//
// A `Sheet` is the file as rows with titled columns. The "source" of a redirect is the URL that it
// matches, in the column `from`.

interface Definition<Role extends string> extends Layout<Role | 'from'> {
  /** The name of the tool that exports this format. It is undefined for our own format. */
  readonly tool?: string
  /**
   * Whether a file has this format.
   * @param has tells whether the file has all these titles, in lower case and without spaces, `_`
   * and `-`
   */
  fits(has: (...words: string[]) => boolean, sheet: Sheet): boolean
  /**
   * Whether the tool uses the first of two rows with the same source. If false, two such rows must
   * have the same target and status.
   */
  readonly firstWins?: boolean
  /** Whether columns other than `from` can say to which requests a row applies. */
  readonly hasOtherSources?: boolean
  /** A note for the operator about how the imported rules may differ from the tool's behavior. */
  readonly note?: string
  /** For a tool that manages several websites: the column that names the website of each row. */
  readonly site?: NoInfer<Role>
  /** Whether the row is disabled or has expired. */
  isOff?(row: Row<NoInfer<Role> | 'from'>): boolean
  /** Converts one row, or throws to refuse it. */
  read(row: Row<NoInfer<Role> | 'from'>): Redirect[]
}

export interface TableFormat {
  /** Matches the title of the source column. */
  readonly from: RegExp
  fits(sheet: Sheet): boolean
  /**
   * Converts the rows of a file.
   * @param ignored the columns that `--ignore-column` names
   * @throws Error if the file as a whole cannot be imported
   */
  read(sheet: Sheet, ignored: readonly string[]): ParsedFile
}

/** The note for tools that apply a redirect only if the requested page does not exist. */
export const ONLY_MISSING_PAGES_NOTE =
  'that tool redirects only paths that have no page; the imported rules redirect even if the page exists'

export function tableFormat<Role extends string>(format: Definition<Role>): TableFormat {
  return {
    from: format.columns.from,
    fits(sheet) {
      const words = new Set(sheet.titles?.map(normalizeCsvTitle))
      return format.fits((...required) => required.every(word => words.has(word)), sheet)
    },
    read(sheet, ignored) {
      // `rowOf` reads a row's cells by role.
      const { rowOf, notes, warnings } = bindColumns(sheet, format, ignored)
      const { tool, firstWins, note, site } = format
      let onlySite = ''
      const lines = sheet.rows.map(sheetRow => {
        const row = rowOf(sheetRow)
        let isOff = false
        // `tryConvertLine` catches an error, and keeps it as the error of this row alone.
        const line = tryConvertLine(
          sheetRow.place,
          sheetRow.cells.filter(cell => cell !== undefined),
          () => {
            if (sheetRow.fault !== undefined) throw new Error(sheetRow.fault)
            isOff = format.isOff?.(row) ?? false
            if (row.text('from') === '' && !format.hasOtherSources)
              throw new Error('the source is missing')
            return format.read(row)
          },
        )

        // A tool may manage several sites, but all rows of the file must belong to the same site.
        // An empty cell or 0 means that the row applies to every site.
        if (site !== undefined && !/^0?$/.test(row.text(site))) {
          onlySite ||= row.text(site)
          const why = `is a second site beside ${quoted(onlySite)}: split the file, and import each part with --host`
          if (row.text(site) !== onlySite)
            throw new Error(`${sheetRow.place}: ${row.refusal(site, why).message}`)
        }
        return { ...line, isOff, warning: row.warning }
      })
      return { lines, tool, firstWins, warnings, notes: note ? [note, ...notes] : notes }
    },
  }
}

/**
 * Returns a row's expiry time, or undefined if it has none. The columns `start` and `end` hold Unix
 * seconds, where 0 means that no time is set.
 * @throws Error if the start is in the future, or if the end is too large to be in seconds
 */
export function readExpiryTime<Role extends string>(
  row: Row<Role>,
  start: Role,
  end: Role,
): string | undefined {
  if (row.number(start) * 1000 > Date.now())
    throw row.refusal(start, 'is in the future, and a rule cannot have a start time')
  if (row.number(end) > 1e11) throw row.refusal(end, 'is not a time in seconds')
  return row.number(end) > 0 ? new Date(row.number(end) * 1000).toISOString() : undefined
}

export function hasEnded<Role extends string>(row: Row<Role>, end: Role): boolean {
  return row.number(end) > 0 && row.number(end) * 1000 <= Date.now()
}
