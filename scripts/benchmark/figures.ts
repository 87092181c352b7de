/** Medians, numbers and tables as all benchmarks print them, and the figures in benchmarks.md. */

import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../lib/layout.ts'
import { rowsOf } from './markdown-table.ts'
import { READMES, withReadmeFigures } from './readme.ts'

export const MANUAL_PAGE = join(ROOT, 'agent/docs/reference/benchmarks.md')
const END = '<!-- end of figures -->'
const TABLE = /^\|.*(?:\n\|.*)+/gm
const BLOCK = /<!-- figures: (.+) --write-docs -->\n([\s\S]*?)<!-- end of figures -->/g
/** What the measured programs are built from. */
const PRODUCT = ['agent/src', 'nginx', 'njs/src', 'package.json', 'package-lock.json']
/** A cell of the column beside "must". It is empty in a row without a target. */
const VERDICT = /^(?:$|holds|\*\*missed\*\*)/

/** NaN if a value is NaN or there are no values. */
export function median(values: readonly number[]): number {
  return quantile(values, 0.5)
}

/**
 * Interpolates linearly between neighbouring values.
 * @param share 0 to 1
 */
export function quantile(values: readonly number[], share: number): number {
  if (values.some(Number.isNaN)) return Number.NaN
  const sorted = [...values].sort((one, other) => one - other)
  const at = (sorted.length - 1) * share
  const lower = sorted[Math.floor(at)]
  const upper = sorted[Math.ceil(at)]
  if (lower === undefined || upper === undefined) return Number.NaN
  return lower + (upper - lower) * (at - Math.floor(at))
}

export function range(values: readonly number[]): readonly [number, number] {
  return [Math.min(...values), Math.max(...values)]
}

export function rounded(value: number, digits: number): number {
  return Math.round(value * 10 ** digits) / 10 ** digits
}

/** The median of one figure of several samples. */
export function medianOf<Each>(
  samples: readonly Each[],
  figureOf: (sample: Each) => number,
): number {
  return median(samples.map(figureOf))
}

/**
 * Measures the cases in turns, so that a slow minute of the host affects all of them. Each round starts with another case.
 * @returns the samples of each case
 */
export async function inRounds<Case, Each>(
  cases: readonly Case[],
  rounds: number,
  measure: (each: Case, at: number) => Promise<Each>,
): Promise<Each[][]> {
  const samples = cases.map((): Each[] => [])
  for (let round = 0; round < rounds; round++) {
    for (const step of cases.keys()) {
      const at = (round + step) % cases.length
      samples[at]?.push(await measure(cases[at] as Case, at))
    }
  }
  return samples
}

/** Aligns the first column left and the others, which are figures, right. */
export function table(rows: readonly (readonly string[])[]): string {
  const [head = []] = rows
  const widths = head.map((_, column) => Math.max(3, ...rows.map(row => row[column]?.length ?? 0)))
  const lines = rows.map(cells => {
    const padded = cells.map((cell, column) => {
      const width = widths[column] ?? 0
      return column === 0 ? cell.padEnd(width) : cell.padStart(width)
    })
    return `| ${padded.join(' | ')} |`
  })
  const rules = widths.map((width, column) =>
    column === 0 ? '-'.repeat(width) : `${'-'.repeat(width - 1)}:`,
  )
  lines.splice(1, 0, `| ${rules.join(' | ')} |`)
  return lines.join('\n')
}

export function thousands(value: number): string {
  return Math.round(value).toLocaleString('en-US')
}

/** Below 100 with one decimal, else as a whole number. */
export function figure(value: number): string {
  return value >= 100 ? thousands(value) : value.toFixed(1)
}

/** Markdown joins lines that do not end with two spaces. */
export function lineBreaks(text: string): string {
  return text.replaceAll('\n', '  \n')
}

/** A table names the version that it was measured on. @throws Error if the source has changes that no version has */
export function requireCommittedProduct(root = ROOT): void {
  const args = ['-C', root, 'status', '--porcelain', '--', ...PRODUCT]
  const changes = execFileSync('git', args, { encoding: 'utf8' }).trimEnd()
  if (changes !== '')
    throw new Error(`--write-docs: commit these changes and build again, or undo them\n${changes}`)
}

/** Whether the manual has a table of this command. */
export function hasFigures(command: string): boolean {
  return readFileSync(MANUAL_PAGE, 'utf8').includes(markerOf(command))
}

/** Replaces the table of this command in the manual, and the figures that the READMEs take from the manual. */
export function writeFigures(command: string, report: string): void {
  const before = readFileSync(MANUAL_PAGE, 'utf8')
  const manual = withFigures(MANUAL_PAGE, before, excerptOf(report), command)
  writeFileSync(MANUAL_PAGE, manual)
  for (const file of READMES)
    writeFileSync(file, withReadmeFigures(readFileSync(file, 'utf8'), blocksOf(manual)))
}

/** The text between the markers, by command. */
export function blocksOf(page: string): ReadonlyMap<string, string> {
  const found = [...page.matchAll(BLOCK)]
  return new Map(found.map(([, command = '', text = '']) => [command, text.trim()]))
}

/**
 * A report's first table, and its last paragraph, the set-up. The table loses its empty columns, the column "control", and the
 * targets with their verdicts, which only decide the exit status of a run.
 */
export function excerptOf(report: string): string {
  const [first] = report.match(TABLE) ?? []
  if (first === undefined) return ''
  const isLeftOut = ([head = '', ...cells]: readonly string[]): boolean =>
    head === 'control' || head.startsWith('must') || cells.every(cell => VERDICT.test(cell))
  const setup = report.trim().split('\n\n').at(-1)
  return `${withoutColumns(first, isLeftOut)}\n\n${setup}`
}

/** @param isLeftOut gets the cells of a column, beginning with its heading */
export function withoutColumns(
  text: string,
  isLeftOut: (column: readonly string[]) => boolean,
): string {
  const rows = rowsOf(text)
  const [head = []] = rows
  const isKept = head.map((_, column) => !isLeftOut(rows.map(cells => cells[column] ?? '')))
  return table(rows.map(cells => cells.filter((_, column) => isKept[column])))
}

function markerOf(command: string): string {
  return `<!-- figures: ${command} --write-docs -->`
}

/** Replaces the text between the command's markers. @throws Error if the page has none */
export function withFigures(
  name: string,
  page: string,
  figures: string,
  command = 'scripts/bench',
): string {
  const marker = markerOf(command)
  const begin = page.indexOf(marker)
  const end = page.indexOf(END, begin)
  if (begin < 0 || end < begin) throw new Error(`${name} has no lines ${marker} and ${END}`)
  return `${page.slice(0, begin + marker.length)}\n\n${figures.trim()}\n\n${page.slice(end)}`
}
