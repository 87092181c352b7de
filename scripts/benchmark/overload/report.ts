/** The table of `scripts/bench overload`. It has a column for each way on which writes reach a store. */

import { table, thousands } from '../figures.ts'
import { ratioText, verdict } from '../sites/report.ts'
import { BURST_WRITES, type Overload, type Rates, type Summary } from './loads.ts'

export const ETCD = 'etcd'
const ACCEPTED_MIN = 0.75

export interface Column {
  readonly label: string
  /** the worst burst of keys, and that of a state machine's commands */
  readonly keys: Summary
  readonly commands?: Summary | undefined
  readonly rates?: Rates | undefined
  readonly elections: number
}

interface Row {
  readonly label: string
  readonly of: (column: Column) => number | null | undefined
  /** default: as a whole number */
  readonly text?: (value: number) => string
  readonly must?: { readonly text: string; readonly holds: (value: number) => boolean }
}

const NONE = { text: '0', holds: (value: number) => value === 0 }

/** Rounds up, so that only none is 0. */
function percentText(share: number): string {
  return share === 0 ? '0' : (Math.ceil(share * 1000) / 10).toFixed(1)
}

function ended({ byStatus }: Summary): number {
  return Object.values(byStatus).reduce((sum, count) => sum + count, 0)
}

function rowsOf({ factor, seconds }: Overload): Row[] {
  const ofRates = (of: (rates: Rates) => number | null) => (column: Column) =>
    column.rates && of(column.rates)
  return [
    {
      label: `refused, of ${thousands(BURST_WRITES)} writes of keys at once`,
      of: ({ keys }) => keys.refused,
      must: NONE,
    },
    { label: 'p99 of the accepted ones, ms', of: ({ keys }) => keys.p99Ms },
    {
      label: 'refused, of as many commands of a machine',
      of: ({ commands }) => commands?.refused,
      must: NONE,
    },
    {
      label: 'refused at half the capacity, %',
      of: ofRates(({ before }) => before.refused / ended(before)),
      text: percentText,
      must: NONE,
    },
    {
      label: `at ${factor} times the capacity: accepted / capacity`,
      of: ofRates(({ over, capacity }) => over.goodput / capacity.goodput),
      text: ratioText,
      must: { text: `≥ ${ACCEPTED_MIN}`, holds: value => value >= ACCEPTED_MIN },
    },
    {
      label: `at ${factor} times the capacity: refused / capacity`,
      of: ofRates(({ over, capacity }) => over.refused / seconds / capacity.goodput),
      text: ratioText,
    },
    { label: 'p99 of the accepted ones, ms', of: ofRates(({ over }) => over.sentP99Ms) },
    { label: 'most memory of a member, MiB', of: ofRates(({ rssPeak }) => rssPeak) },
    { label: 'normal again after, ms', of: ofRates(({ recoveryMs }) => recoveryMs) },
    { label: 'elections', of: ({ elections }) => elections, must: NONE },
  ]
}

/** The verdicts leave etcd out. */
export function overloadTable(columns: readonly Column[], overload: Overload): string {
  const ours = columns.filter(({ label }) => label !== ETCD)
  const rows = rowsOf(overload).map(({ label, of, text = thousands, must }) => {
    const cells = columns.map(column => {
      const value = of(column) ?? Number.NaN
      return Number.isNaN(value) ? '' : text(value)
    })
    const judged = ours.flatMap(column => of(column) ?? [])
    const isJudged = must !== undefined && judged.length > 0
    return [
      label,
      ...cells,
      ...(isJudged ? [must.text, verdict(judged.every(must.holds))] : ['', '']),
    ]
  })
  return table([['writes are sent to', ...columns.map(({ label }) => label), 'must', ''], ...rows])
}
