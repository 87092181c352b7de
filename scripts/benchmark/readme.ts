/** The figures of the READMEs. Each is a cell of a table in benchmarks.md. */

import { join } from 'node:path'
import { ROOT } from '../lib/layout.ts'
import { rowsOf } from './markdown-table.ts'

export const READMES = ['README.md', 'README.zh-CN.md'].map(name => join(ROOT, name))

interface Source {
  /** writes the table */
  readonly command: string
  /** the first row with this label */
  readonly row: string
  readonly column: string
  /** default: with one decimal */
  readonly text?: (value: number) => string
}

const STORE = { command: 'scripts/bench', column: 'ratio' }
const BURSTS = { command: 'scripts/bench --bursts', column: 'ratio' }
const MACHINE = { command: 'scripts/bench machines --only gateways', column: 'ratio' }
const SITE = { command: 'scripts/bench sites', column: 'raft-nginx' }
const PAUSE = {
  command: 'scripts/bench rolling',
  column: 'no writes for, ms',
  text: (ms: number): string => (ms / 1000).toFixed(1),
}
const MEMORY = { command: 'scripts/bench footprint', column: 'measured', text: String }

/** In the order of the numbers in the last column of a README's table. */
const SOURCES: readonly Source[] = [
  { ...BURSTS, row: 'writes/s, 100 bytes' },
  { ...STORE, row: 'writes/s, 100 bytes' },
  { ...STORE, row: 'local reads/s' },
  { ...MACHINE, row: 'commands/s at three gateways, against workerd' },
  { ...MACHINE, row: 'queries/s at three gateways, against workerd' },
  { ...PAUSE, row: '`kill -9` of the leader' },
  { ...PAUSE, row: "loss of the leader's host" },
  { ...SITE, row: 'two backends' },
  { ...SITE, row: '`--limit`' },
  { ...MEMORY, row: 'of agent, relay and compiler, MiB' },
]

/** The heading of the last column names the version. */
const TABLE = /^\| \| raft-nginx [^|]+ \|\n(.*)\n((?:\|.*\n)+)/m
const NUMBER_IN_LAST_CELL = /\d[\d.]*(?=[^|\n]*\|$)/gm

/** The text between the markers of benchmarks.md, by command. */
type Blocks = ReadonlyMap<string, string>

/** The versions that the heading of a README's table names. */
export function versionsOf(blocks: Blocks): string[] {
  return [...new Set(SOURCES.map(source => versionOf(source, blocks)))].sort()
}

function versionOf({ command }: Source, blocks: Blocks): string {
  return /^raft-nginx (\S+) ·/m.exec(blocks.get(command) ?? '')?.[1] ?? 'unknown'
}

/** @throws Error if benchmarks.md lacks a figure, or the README has no place for it */
export function withReadmeFigures(readme: string, blocks: Blocks): string {
  const [table = '', rule = '', body = ''] = TABLE.exec(readme) ?? []
  const figures = SOURCES.map(source => figureOf(source, blocks))
  if (body.match(NUMBER_IN_LAST_CELL)?.length !== figures.length)
    throw new Error(`a README needs a table with ${figures.length} numbers in its last column`)
  const rows = body.replace(NUMBER_IN_LAST_CELL, () => figures.shift() ?? '')
  const head = `| | raft-nginx ${versionsOf(blocks).join(', ')} |`
  return readme.replace(table, () => `${head}\n${rule}\n${rows}`)
}

function figureOf({ command, row, column, text }: Source, blocks: Blocks): string {
  const [head = [], ...body] = rowsOf(blocks.get(command) ?? '')
  const cell = body.find(([label]) => label === row)?.[head.indexOf(column)]
  if (!cell) throw new Error(`the table of ${command} lacks "${row}", which the README quotes`)
  const value = Number(cell.replaceAll(',', ''))
  return text?.(value) ?? value.toFixed(1)
}
