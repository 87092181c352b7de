/**
 * Reads an imported address list that is a table with a header row of column titles, such as a CSV
 * file, for read.ts. Each row becomes an item whose cells are pairs of title and value. The header
 * may be a comment, as in the files of abuse.ch and IPsum.
 */
import { readCsvRecords } from '../input.ts'
import { type Cell, columnRole, type Item } from './columns.ts'
import { startsWithAddress } from './spellings.ts'

const DELIMITERS = ['\t', ',', ';', '|', ' ']
/** The number of lines that are searched for the titles. */
const TOP_LINES = 200

interface Header {
  /** The line number, counted from 0. */
  readonly line: number
  readonly delimiter: string
  readonly titles: readonly string[]
}

/** Returns the rows as items, or null if the text has no titles above its first address. */
export async function readTableWithHeader(text: string): Promise<Item[] | null> {
  const header = findHeader(text.split('\n', TOP_LINES))
  if (header === null) return null
  const { line, delimiter, titles } = header
  // Replace the header and all lines above it with empty lines, which keeps the line numbers.
  // csv-parse's own option for a start line would lose the first row if the line above it is a
  // comment.
  const rows = text.replace(new RegExp(`^(?:[^\\n]*(?:\\n|$)){${line + 1}}`), '\n'.repeat(line + 1))
  const { records } = await readCsvRecords(rows, { line: 0, delimiter })

  const headerText = titles.join()
  const tooManyColumns = `more than ${titles.length} columns; put values with "${delimiter}" in double quotes`
  return records
    .filter(({ cells }) => cells.join() !== headerText)
    .map(({ line, cells }) => ({
      place: `line ${line}`,
      cells: titles.flatMap((title, column): Cell[] => {
        // An empty cell in the column `enabled` means "no".
        const cell = cells[column] || (columnRole(title) === 'enabled' ? 'no' : '')
        return cell === '' ? [] : [[title || String(column + 1), cell]]
      }),
      fault: cells.slice(titles.length).join('') === '' ? undefined : tooManyColumns,
    }))
}

/**
 * Finds the header among the lines above the first address. A line qualifies if one of its titles
 * names an address column. The first qualifying line that is not a comment is chosen. If all of
 * them are comments, the last one is chosen.
 */
function findHeader(lines: readonly string[]): Header | null {
  const isComment = (line: string) => /^\s*(?:[#;]|\/\/)/.test(line)
  // An address may have a prefix, as in CrowdSec's `Ip:192.0.2.1`. The prefix must contain a letter
  // from g to z, so that the first group of an IPv6 address is not mistaken for one.
  const hasAddress = (line: string) =>
    line
      .split(/[\s",;|]+/)
      .some(word => startsWithAddress(word.replace(/^[a-z]*[g-z][a-z]*:/i, '')))

  const firstRow = lines.findIndex(line => !isComment(line) && hasAddress(line))
  const row = lines[firstRow]
  const candidates = lines
    .slice(0, firstRow < 0 ? undefined : firstRow)
    .flatMap((content, line) => {
      const bare = content.replace(/^\s*#+\s*/, '')
      const delimiter = DELIMITERS.find(mark => bare.trim().includes(mark)) ?? ','
      // `number of (black)lists` is IPsum's title for an address's score.
      const titles = bare
        .split(delimiter)
        .map(title => title.replaceAll('"', '').trim())
        .map(title => (title === 'number of (black)lists' ? 'score' : title))
        .filter(title => delimiter !== ' ' || title !== '')

      // A title's role is the meaning of its column, or null if the title is unknown. `first` is
      // the start of an address range.
      const roles = titles.map(columnRole)
      if (!roles.includes('address') && !roles.includes('first')) return []
      // The summary line of an address registry contains `ipv4`, but is no header.
      if (titles.includes('*')) return []
      // Prose contains words such as "address" too. So a comment, or a line that is split at
      // spaces, counts only if most of its words are known titles and the first data row uses the
      // same delimiter.
      const hasMostlyKnownTitles =
        titles.length > 1 && 2 * roles.filter(Boolean).length > titles.length
      const fitsRow = row === undefined || row.trim().includes(delimiter)
      const isHeader = isComment(content)
        ? hasMostlyKnownTitles && fitsRow && delimiter !== ' '
        : delimiter !== ' ' || (hasMostlyKnownTitles && fitsRow)
      return isHeader ? [{ line, delimiter, titles, isComment: isComment(content) }] : []
    })

  return candidates.find(candidate => !candidate.isComment) ?? candidates.at(-1) ?? null
}
