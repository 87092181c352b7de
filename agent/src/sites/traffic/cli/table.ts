/**
 * Formats tables, bar charts and numbers for `top` and `site logs`, to fit a terminal of any width.
 * Visitors choose some of the text, such as paths, so `harmless` escapes the control characters
 * in each cell.
 */
import { harmless } from '../../../lib/pure/harmless.ts'

export interface Line {
  readonly text: string
  /**
   * The style on a screen: `head` for titles, `chosen` for the selected row, `bad` and `warn` for
   * problems.
   */
  readonly tone?: 'head' | 'bad' | 'warn' | 'chosen' | undefined
}

export interface Column<Row> {
  readonly title: string
  readonly cell: (row: Row) => string
  /**
   * In a narrow terminal, the columns with the highest rank are dropped first. A column of rank 0
   * always stays.
   */
  readonly rank: number
  /** Text is aligned to the left, and numbers to the right. */
  readonly isText?: boolean
}

const GAP = '  '
/** The name column is narrowed to this width before other columns are dropped. */
const NAME_CHARS = 28
const NAME_CHARS_MIN = 8
const BARS = '▁▂▃▄▅▆▇█'

/** Shortens a text to `width` characters, with `…` at its end. */
export function truncateToWidth(text: string, width: number): string {
  const characters = text.length <= width ? [] : [...text]
  if (characters.length <= width) return text
  return `${characters.slice(0, Math.max(0, width - 1)).join('')}…`
}

/** Unlike `formatTable`, it drops columns to fit `width`, and aligns numbers to the right. The first column is the row's name. */
export function fittedTable<Row>(
  columns: readonly Column<Row>[],
  rows: readonly Row[],
  width: number,
): string[] {
  const measured = columns.map(column => {
    const cells = [column.title, ...rows.map(row => harmless(column.cell(row)))]
    return { ...column, cells, width: cells.reduce((most, cell) => Math.max(most, cell.length), 0) }
  })
  const [name, ...others] = measured
  if (name === undefined) return []
  const widthOf = (subset: typeof measured) =>
    subset.reduce((sum, column) => sum + GAP.length + column.width, 0)
  const upTo = (rank: number) => others.filter(column => column.rank <= rank)

  // Drop columns until the table fits, and then give the name the remaining width.
  let rank = Math.max(...measured.map(column => column.rank))
  while (rank > 0 && Math.min(name.width, NAME_CHARS) + widthOf(upTo(rank)) > width) rank--
  name.width = Math.min(name.width, Math.max(NAME_CHARS_MIN, width - widthOf(upTo(rank))))

  const shown = [name, ...upTo(rank)]
  return name.cells.map((_, line) =>
    shown
      .map(({ cells, width, isText }) =>
        truncateToWidth(cells[line] ?? '', width)[isText ? 'padEnd' : 'padStart'](width),
      )
      .join(GAP)
      .trimEnd(),
  )
}

/**
 * Draws a series of values over time as at most `width` bars, such as `▁▂▇▃`. If there are more
 * values than bars, a bar shows the maximum of several values. A bar for 0 is blank.
 */
export function sparkline(curve: readonly (number | null)[], width: number): string {
  const stepsPerBar = Math.ceil(curve.length / Math.max(1, width))
  const values = curve.map(value => value ?? 0)
  const most = Math.max(0, ...values)
  return Array.from({ length: Math.ceil(curve.length / stepsPerBar) }, (_, bar) => {
    const value = Math.max(0, ...values.slice(bar * stepsPerBar, (bar + 1) * stepsPerBar))
    return value === 0 ? ' ' : BARS[Math.ceil((value / most) * BARS.length) - 1]
  }).join('')
}

export function countText(count: number): string {
  return count < 1e7 ? String(count) : `${Math.round(count / 1e6)}M`
}

export function rateText(rate: number | null | undefined): string {
  if (rate === null || rate === undefined) return '-'
  if (rate > 0 && rate < 0.01) return '<0.01'
  return rate === 0 || rate >= 100 ? rate.toFixed(0) : rate.toFixed(rate < 1 ? 2 : 1)
}

/** The volume of traffic, in powers of 1,000, such as `1.5 MB`. */
export function volumeText(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3))
  const value = bytes / 1000 ** power
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`
}

/** Such as `12 ms` or `1.5 s`. */
export function latencyText(seconds: number | null): string {
  if (seconds === null) return '-'
  if (seconds < 0.001) return '<1 ms'
  return seconds < 1 ? `${Math.round(seconds * 1000)} ms` : `${seconds.toFixed(1)} s`
}
