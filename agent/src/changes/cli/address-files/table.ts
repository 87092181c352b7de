/** Reads lists that have a row of column titles. abuse.ch and IPsum write that row as a comment. */
import { readRecords } from '../input.ts'
import { type Cell, type Item, roleOf } from './columns.ts'
import { startsWithAddress } from './spellings.ts'

const DELIMITERS = ['\t', ',', ';', '|', ' ']
/** The number of lines that are searched for the titles. */
const TOP_LINES = 200

interface Head {
  /** The line number, counted from 0. */
  readonly line: number
  readonly delimiter: string
  readonly titles: readonly string[]
}

/** Returns the rows as items, or null if the text has no titles above its first address. */
export async function readTitled(text: string): Promise<Item[] | null> {
  const head = findHead(text.split('\n', TOP_LINES))
  if (head === null) return null
  const { line, delimiter, titles } = head
  // Told to begin right after a comment, csv-parse loses the first row.
  const rows = text.replace(new RegExp(`^(?:[^\\n]*(?:\\n|$)){${line + 1}}`), '\n'.repeat(line + 1))
  const { records } = await readRecords(rows, { line: 0, delimiter })
  const headLine = titles.join()
  const tooMany = `more than ${titles.length} columns; put values with "${delimiter}" in double quotes`
  return records
    .filter(({ cells }) => cells.join() !== headLine)
    .map(({ line, cells }) => ({
      place: `line ${line}`,
      cells: titles.flatMap((title, at): Cell[] => {
        // An empty cell in the column `enabled` means "no".
        const cell = cells[at] || (roleOf(title) === 'enabled' ? 'no' : '')
        return cell === '' ? [] : [[title || String(at + 1), cell]]
      }),
      fault: cells.slice(titles.length).join('') === '' ? undefined : tooMany,
    }))
}

function findHead(lines: readonly string[]): Head | null {
  const isComment = (line: string) => /^\s*(?:[#;]|\/\/)/.test(line)
  const hasAddress = (line: string) =>
    line
      .split(/[\s",;|]+/)
      .some(word => startsWithAddress(word.replace(/^[a-z]*[g-z][a-z]*:/i, '')))
  const firstRow = lines.findIndex(line => !isComment(line) && hasAddress(line))
  const row = lines[firstRow]
  const heads = lines.slice(0, firstRow < 0 ? undefined : firstRow).flatMap((content, line) => {
    const bare = content.replace(/^\s*#+\s*/, '')
    const delimiter = DELIMITERS.find(mark => bare.trim().includes(mark)) ?? ','
    const titles = bare
      .split(delimiter)
      .map(title => title.replaceAll('"', '').trim())
      .map(title => (title === 'number of (black)lists' ? 'score' : title))
      .filter(title => delimiter !== ' ' || title !== '')
    const roles = titles.map(roleOf)
    if (!roles.includes('address') && !roles.includes('first')) return []
    // A registry's line of sums has `ipv4` too.
    if (titles.includes('*')) return []
    // Prose has words such as "address" too.
    const isSure = titles.length > 1 && 2 * roles.filter(Boolean).length > titles.length
    const fitsRow = row === undefined || row.trim().includes(delimiter)
    const isHead = isComment(content)
      ? isSure && fitsRow && delimiter !== ' '
      : delimiter !== ' ' || (isSure && fitsRow)
    return isHead ? [{ line, delimiter, titles, isComment: isComment(content) }] : []
  })
  return heads.find(head => !head.isComment) ?? heads.at(-1) ?? null
}
