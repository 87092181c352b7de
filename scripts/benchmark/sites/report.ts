/** The tables and verdicts of `scripts/bench sites`. */

import { figure, table, thousands } from '../figures.ts'
import { SERVERS, type Weight, type Weights } from './many-servers.ts'
import { RIVAL_NAMES } from './rivals.ts'
import type { Row } from './stage.ts'

export interface Report {
  readonly text: string
  /** whether every "must" is met */
  readonly holds: boolean
  /** nothing was measured; `text` says why */
  readonly hasFailed?: true
}

const WEIGHTS = [
  { label: 'memory of nginx, MiB', field: 'memoryMiB', must: 3 },
  { label: 'reload, ms', field: 'reloadMs', must: 10 },
] as const satisfies readonly { label: string; field: keyof Weight; must: number }[]

export function ratioText(ratio: number | undefined): string {
  return ratio === undefined ? '' : ratio.toFixed(2)
}

export function verdict(holds: boolean): string {
  return holds ? 'holds' : '**missed**'
}

/** A rival that is not installed decides nothing. */
function holds({ ratio, must = Number.POSITIVE_INFINITY, below = '', rivals }: Row): boolean {
  return ratio <= must && ratio < (rivals?.[below] ?? Number.POSITIVE_INFINITY)
}

function mustText({ must, below, rivals }: Row): string {
  if (must === undefined) return ''
  return `≤ ${must}${below !== undefined && rivals?.[below] !== undefined ? `, < ${below}` : ''}`
}

function labelOf({ label, note }: Row): string {
  return note === undefined ? label : `${label} (${note})`
}

export function rowsReport(rows: readonly Row[]): Report {
  const rivals = RIVAL_NAMES.filter(name => rows.some(row => row.rivals?.[name] !== undefined))
  const ratios = rows.map(row => [
    labelOf(row),
    ratioText(row.ratio),
    mustText(row),
    row.must === undefined ? '' : verdict(holds(row)),
    ratioText(row.control),
    ...rivals.map(name => ratioText(row.rivals?.[name])),
  ])
  const others = [...new Set(rows.flatMap(row => Object.keys(row.othersUs)))]
  const times = rows.map(({ label, plainUs, workersUs, othersUs, busy }) => [
    label,
    ...[plainUs, workersUs, ...others.map(name => othersUs[name] ?? 0)].map(figure),
    `${Math.round(busy * 100)} %`,
  ])
  const tables = [
    [
      ['CPU time, divided by that of plain nginx', 'raft-nginx', 'must', '', 'control', ...rivals],
      ...ratios,
    ],
    [['CPU time of one, µs', 'plain nginx', 'our workers', ...others, 'workers busy'], ...times],
  ]
  return { text: tables.map(table).join('\n\n'), holds: rows.every(holds) }
}

export function weightsReport({ withRules, without, plain }: Weights): Report {
  const ratioOf = (field: keyof Weight): number => withRules[field] / without[field]
  const rows = WEIGHTS.map(({ label, field, must }) => [
    label,
    ...[withRules[field], without[field]].map(figure),
    ratioText(ratioOf(field)),
    `≤ ${must}`,
    verdict(ratioOf(field) <= must),
    figure(plain[field]),
    ratioText(withRules[field] / plain[field]),
  ])
  const head = [
    `${thousands(SERVERS)} servers`,
    'with rules',
    'without',
    'ratio',
    'must',
    '',
    'plain nginx doing the same',
    'ratio',
  ]
  return {
    text: table([head, ...rows]),
    holds: WEIGHTS.every(({ field, must }) => ratioOf(field) <= must),
  }
}
