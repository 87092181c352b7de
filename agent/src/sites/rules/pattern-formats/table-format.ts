/**
 * Builds the reader for one tool's CSV or JSON export, for `raft-nginx redirect import`. Files such
 * as cms.ts and wordpress.ts pass a `Definition` to `tableFormat`, and formats.ts picks the first
 * result that fits the file. A "role" is the definition's name for a column, such as `from` or
 * `status`; sheet.ts finds the column of each role by its title.
 *
 * A `Sheet` is the file as rows with titled columns. The "source" of a redirect is the URL that it
 * matches, in the column `from`.
 */

import { normalizeCsvTitle } from '../../changes/cli/input.ts'
import { type ParsedFile, quoted, type Redirect, tryConvertLine } from './redirect.ts'
import { bindColumns, type Layout, type Row, type Sheet } from './sheet.ts'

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
