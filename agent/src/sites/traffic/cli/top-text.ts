/**
 * Turns the traffic API's responses into the lines that `top` prints. `overviewPage` is one table
 * with a row for each site, pool, backend, gateway or group. `detailPage` shows one of these,
 * called the subject, with bar charts of its requests over time (curves), tables of the related
 * rows, and rankings such as its busiest paths. This file does no I/O.
 *
 * A row's `health` is a word such as `ok`, `degraded` or
 * `failing`, and its `cause` explains that word.
 */
import {
  BREAKDOWNS,
  type Breakdown,
  type Range,
  type TrafficDetail,
  type TrafficFigures,
  type TrafficOverview,
  type TrafficRow,
} from '../../model/traffic/api-types.ts'
import { OTHER } from '../last-week/types.ts'
import type { Subject } from '../view.ts'
import {
  type Column,
  countText,
  fittedTable,
  type Line,
  latencyText,
  rateText,
  sparkline,
  volumeText,
} from './table.ts'

type OverviewRow = TrafficOverview['rows'][number]

/** On a screen, `head` stays in place and `body` scrolls. */
export interface Page {
  readonly head: readonly Line[]
  readonly body: readonly Line[]
  /**
   * In an overview, each line of `body` has an entry here: the subject whose detail the Enter key
   * opens. In a detail, the list is empty.
   */
  readonly subjects: readonly Subject[]
}

/** Each time range in words, as in "last 5 minutes". */
const RANGE_TEXTS: Readonly<Record<Range, string>> = {
  '1m': 'minute',
  '5m': '5 minutes',
  '1h': 'hour',
  '24h': '24 hours',
  '7d': '7 days',
}
/** The style of a row with this health: `bad` is shown in red, and `warn` in yellow. */
const TONES: Readonly<Record<string, Line['tone']>> = { failing: 'bad', degraded: 'warn' }
const RANKING_LINES = 10
/** The maximum number of lines in a list of causes, or of missing gateways. */
const LISTED_LINES_MAX = 5
const CURVE_WIDTH = 15

/**
 * The columns that all tables share. In a narrow terminal, the columns with the highest `rank` are
 * dropped first. A column of rank 0 always stays. A column with `isText` is aligned to the left.
 */
const SHARED_COLUMNS: readonly Column<TrafficRow>[] = [
  textColumn('health', 0, row => row.health),
  { title: 'req/s', rank: 0, cell: row => rateText(row.rate) },
  { title: 'requests', rank: 3, cell: row => countText(row.requests) },
  { title: '2xx', rank: 9, cell: row => countText(row.statuses['2xx']) },
  { title: '3xx', rank: 9, cell: row => countText(row.statuses['3xx']) },
  { title: '4xx', rank: 4, cell: row => countText(row.statuses['4xx']) },
  { title: '5xx', rank: 1, cell: row => countText(row.statuses['5xx']) },
  { title: 'p50', rank: 5, cell: row => latencyText(row.p50) },
  { title: 'p95', rank: 2, cell: row => latencyText(row.p95) },
  { title: 'p99', rank: 5, cell: row => latencyText(row.p99) },
  { title: 'in', rank: 10, cell: row => volumeText(row.bytesIn) },
  { title: 'out', rank: 8, cell: row => volumeText(row.bytesOut) },
]

function textColumn<Row>(title: string, rank: number, cell: (row: Row) => string): Column<Row> {
  return { title, rank, isText: true, cell }
}

function columnsOf(breakdown: Breakdown): Column<TrafficRow>[] {
  const name = textColumn<TrafficRow>(breakdown, 0, row => row.name)
  const pool = textColumn<TrafficRow>('pool', 2, row => row.pool ?? '')
  const lastColumn: Column<TrafficRow> =
    breakdown !== 'pool' && breakdown !== 'server'
      ? { title: 'refused', rank: 7, cell: row => countText(row.refused) }
      : { title: 'no-response', rank: 7, cell: row => countText(row.failedAttempts) }
  const figures = SHARED_COLUMNS.filter(
    ({ title }) => breakdown !== 'server' || !['in', 'out'].includes(title),
  )
  return [name, ...(breakdown === 'server' ? [pool] : []), ...figures, lastColumn]
}

export function overviewPage(overview: TrafficOverview, width: number): Page {
  const { by, range, total } = overview
  const rows = worstFirst(overview.rows)
  const curve = textColumn<OverviewRow>('curve', 6, row =>
    sparkline(row.curve.requests, CURVE_WIDTH),
  )
  const [title, ...lines] = rowLines([...columnsOf(by), curve], rows, width)
  const head = [
    { text: `by ${by}, last ${RANGE_TEXTS[range]}: ${summaryOf(total)}` },
    ...missingLines(overview),
    ...causeLines(rows),
    { text: '' },
  ]
  if (title === undefined) return { head, body: [{ text: EMPTY_TEXTS[by] }], subjects: [] }
  // The row `(other)` sums up many edges and names no single gateway, so it opens the detail of the
  // whole fleet.
  const subjects = rows.map(({ name, pool }) =>
    by === 'gateway' && name === OTHER ? {} : { pool, [by]: name },
  )
  return { head: [...head, title], body: lines, subjects }
}

const EMPTY_TEXTS: Readonly<Record<Breakdown, string>> = {
  site: 'no sites: add one with "raft-nginx site set", or include traffic.conf in a server block',
  pool: 'no pools',
  server: 'no backends',
  gateway: 'no gateway counts requests',
  group: 'no groups: add one with "raft-nginx group set"',
}

export function detailPage(detail: TrafficDetail, subject: Subject, width: number): Page {
  const { total, curves, range } = detail
  const { statuses, bytesIn, bytesOut, p50, p95, p99 } = total
  const subjectNames = BREAKDOWNS.flatMap(breakdown =>
    subject[breakdown] === undefined ? [] : `${breakdown} ${subject[breakdown]}`,
  )
  const bars = (title: string, curve: readonly (number | null)[]) =>
    `${title.padEnd(9)}${sparkline(curve, Math.min(60, width - 9))}`.trimEnd()
  const summary = [
    Object.entries(statuses)
      .map(([name, count]) => `${name} ${countText(count)}`)
      .join('  '),
    `p50 ${latencyText(p50)}  p95 ${latencyText(p95)}  p99 ${latencyText(p99)}`,
    `in ${volumeText(bytesIn)}  out ${volumeText(bytesOut)}`,
    bars('requests', curves.requests),
    ...(total.errors > 0 ? [bars('errors', curves.errors)] : []),
  ]

  // A pool that has a canary is labelled `stable`. It comes first, directly above its canary.
  const canaryPairs = detail.canaries.flatMap(({ percent, stable, canary }) => [
    { ...stable, name: `stable ${stable.name}` },
    { ...canary, name: `canary ${canary.name}${percent === null ? '' : ` ${percent} %`}` },
  ])
  const pairedNames = detail.canaries.flatMap(({ stable, canary }) => [stable.name, canary.name])
  const pools = [...canaryPairs, ...detail.pools.filter(({ name }) => !pairedNames.includes(name))]

  const refusals = detail.refusals.map(({ rule, requests }) => ({ name: rule, requests }))
  const sections = [
    rowLines(columnsOf('site'), subject.site === undefined ? worstFirst(detail.sites) : [], width),
    rowLines(columnsOf('pool'), pools, width),
    rowLines(columnsOf('server'), worstFirst(detail.servers), width),
    rowLines(columnsOf('group'), worstFirst(detail.groups), width),
    rowLines(columnsOf('gateway'), worstFirst(detail.gateways), width),
    rankingLines('refused by', refusals),
    rankingLines('busiest paths', detail.paths),
    rankingLines('busiest addresses', detail.addresses),
  ]

  const siteRow = detail.sites.find(({ name }) => name === subject.site)
  const title = `${subjectNames.join(', ')}${siteRow ? ` (${siteRow.health})` : ''}, last ${RANGE_TEXTS[range]}`
  return {
    head: [{ text: `${title}: ${summaryOf(total)}` }, ...missingLines(detail)],
    body: [
      ...causeLines([...detail.sites, ...detail.pools, ...detail.servers, ...detail.gateways]),
      ...summary.map(text => ({ text })),
      ...sections.flatMap(lines => (lines.length === 0 ? [] : [{ text: '' }, ...lines])),
    ],
    subjects: [],
  }
}

function summaryOf({ requests, rate, errors, refused }: TrafficFigures): string {
  const counts = `${countText(errors)} errors, ${countText(refused)} refused`
  return `${countText(requests)} requests, ${rateText(rate)}/s, ${counts}`
}

/** Sorts failing rows first and degraded rows next, and otherwise keeps the order. */
function worstFirst<Row extends TrafficRow>(rows: readonly Row[]): Row[] {
  const badness = ({ health }: Row): number => ['degraded', 'failing'].indexOf(health)
  return rows.toSorted((a, b) => badness(b) - badness(a))
}

/** Returns the lines of a table, or none if it has no rows. */
function rowLines<Row extends TrafficRow>(
  columns: readonly Column<Row>[],
  rows: readonly Row[],
  width: number,
): Line[] {
  if (rows.length === 0) return []
  return fittedTable(columns, rows, width).map((text, index) => {
    return { text, tone: index === 0 ? 'head' : TONES[rows[index - 1]?.health ?? ''] }
  })
}

/**
 * Formats a ranking. The count comes first, because visitors choose the paths, and a long path
 * would otherwise shift the column of counts.
 */
function rankingLines(title: string, ranking: TrafficDetail['paths']): Line[] {
  const lines = ranking
    .slice(0, RANKING_LINES)
    .map(({ name, requests }) => ({ text: `${countText(requests).padStart(8)}  ${name}` }))
  return lines.length === 0 ? [] : [{ text: `requests  ${title}`, tone: 'head' }, ...lines]
}

/** Returns a warning for each gateway whose requests are missing from the figures. */
function missingLines({ missing }: Pick<TrafficOverview, 'missing'>): Line[] {
  return firstFewLines(
    missing.map(({ node, reason }) => ({ text: `missing: ${node}: ${reason}`, tone: 'warn' })),
  )
}

/** Returns one line for each distinct cause of a failing or degraded row. */
function causeLines(rows: readonly TrafficRow[]): Line[] {
  const lines = new Map<string, Line>()
  for (const { name, pool, health, cause } of worstFirst(rows)) {
    const text = `${health}: ${cause.includes(name) ? '' : `${name}: `}${cause}`
    // Rows with the same cause share one line, except backends, which are the rows with a `pool`.
    const key = pool === undefined ? cause : text
    if (TONES[health] && !lines.has(key)) lines.set(key, { text, tone: TONES[health] })
  }
  return firstFewLines([...lines.values()])
}

function firstFewLines(lines: Line[]): Line[] {
  if (lines.length <= LISTED_LINES_MAX) return lines
  const shown = lines.slice(0, LISTED_LINES_MAX - 1)
  return [...shown, { text: `and ${lines.length - shown.length} more` }]
}
