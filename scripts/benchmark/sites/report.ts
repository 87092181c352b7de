/** The tables and verdicts of `scripts/bench sites`. */

import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'
import { figure, table } from '../figures.ts'
import { RIVAL_NAMES } from './rivals.ts'
import { CONTROL, type Row } from './rows.ts'

export interface Report {
  readonly text: string
  /** whether every "must" is met */
  readonly holds: boolean
  /** nothing was measured; `text` says why */
  readonly hasFailed?: true
}

/** Rows under one heading. */
export interface Section {
  readonly title: string
  readonly rows: readonly Row[]
}

export function failureOf(name: string, error: unknown): Report {
  return { text: `**${name} has failed**: ${messageOf(error)}`, holds: false, hasFailed: true }
}

export function ratioText(ratio: number | undefined): string {
  return ratio === undefined ? '' : ratio.toFixed(2)
}

export function verdict(holds: boolean): string {
  return holds ? 'holds' : '**missed**'
}

function holds({ ratio, must = Number.POSITIVE_INFINITY }: Row): boolean {
  return ratio <= must
}

export function rowsReport(sections: readonly Section[]): Report {
  const all = sections.flatMap(({ rows }) => rows)
  const proxies = [CONTROL, ...RIVAL_NAMES].filter(name =>
    all.some(row => row.others?.[name] !== undefined),
  )
  const helpers = [...new Set(all.flatMap(row => Object.keys(row.othersUs)))]
  const tableOf = (head: readonly string[], cellsOf: (row: Row) => string[]): string =>
    table([
      head,
      ...sections.flatMap(({ title, rows }) => [
        head.map((_, column) => (column === 0 ? `**${title}**` : '')),
        ...rows.map(row => [row.label, ...cellsOf(row)]),
      ]),
    ])
  const ratios = tableOf(
    ['CPU time, divided by that of plain nginx', 'raft-nginx', 'must', '', ...proxies],
    row => [
      ratioText(row.ratio),
      ...(row.must === undefined ? ['', ''] : [`≤ ${row.must}`, verdict(holds(row))]),
      ...proxies.map(name => ratioText(row.others?.[name])),
    ],
  )
  const times = tableOf(
    ['CPU time of one, µs', 'plain nginx', 'our workers', ...helpers, 'workers busy'],
    ({ plainUs, workersUs, othersUs, busy }) => [
      ...[plainUs, workersUs, ...helpers.map(name => othersUs[name] ?? 0)].map(figure),
      `${Math.round(busy * 100)} %`,
    ],
  )
  return { text: `${ratios}\n\n${times}`, holds: all.every(holds) }
}
