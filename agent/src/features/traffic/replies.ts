/** Adds up the parts of the members, and that of the edges. Percentiles come from the sum of the buckets, never from those of the members. */
import type { Work } from '../../lib/work.ts'
import { namesText } from '../../model/gateways/progress-text.ts'
import type {
  Breakdown,
  Dimension,
  TrafficDetail,
  TrafficOverview,
  TrafficRow,
} from '../../model/traffic/api-types.ts'
import { type Catalog, groupsOf } from './catalog.ts'
import type { Ranking } from './collect/tally.ts'
import { type Edges, RowHealth } from './health/row-health.ts'
import { NoteSum } from './history/notes.ts'
import type { Row, Selector, Series } from './history/types.ts'
import { gatewayRowOf, missingDataReason, type Part } from './part.ts'
import { byRequests, type GivenRow, RowSum } from './row-sum.ts'
import {
  type AT,
  addSums,
  countOf,
  figuresOf,
  percentileOf,
  rateOf,
  type Sums,
  totalOf,
} from './sums.ts'
import { type Query, View } from './view.ts'
import { countedSeconds, type Window, windowOf } from './window.ts'

/** What the gateways have said to a query. */
export interface Survey {
  readonly query: Query
  /** The time of the query, in Unix milliseconds. */
  readonly now: number
  readonly catalog: Catalog
  readonly parts: readonly Part[]
  /** Null if no edge has responded. */
  readonly edges: Edges | null
  readonly silent: TrafficOverview['missing']
}

/** Building a row costs as much `Work` as reading this many rows. */
const ROW_COST = 2

export function* overviewOf(survey: Survey, by: Breakdown): Work<TrafficOverview> {
  const sum = new FleetSum(survey)
  const summed = by === 'gateway' || by === 'group' ? sum.gateways() : yield* sum.series()
  const rows: TrafficOverview['rows'][number][] = []
  for (const row of by === 'group' ? sum.groups() : summed) {
    const curve = { requests: sum.rates(row.requests), errors: sum.rates(row.errors) }
    rows.push({ ...(by === 'group' ? sum.groupRowOf(row) : sum.rowOf(row)), curve })
    yield ROW_COST
  }
  return { ...sum.frame(totalOf(summed.map(({ sums }) => sums))), by, rows }
}

export function* detailOf(survey: Survey): Work<TrafficDetail> {
  const sum = new FleetSum(survey)
  const steps = Array.from({ length: sum.window.steps }, (): Sums => [])
  const notes = new NoteSum()
  for (const part of sum.parts) {
    for (const [at, sums] of steps.entries()) addSums(sums, part.curve[at] ?? [])
    notes.add(part.notes)
    yield steps.length / 4
  }
  const rows: Record<Dimension, TrafficRow[]> = { site: [], pool: [], server: [], gateway: [] }
  for (const row of [...(yield* sum.series()), ...sum.gateways()]) {
    rows[row.of].push(sum.rowOf(row))
    yield ROW_COST
  }
  const rates = (name: keyof typeof AT) => sum.rates(steps.map(sums => countOf(sums, name)))
  const times = (quantile: number) => steps.map(sums => percentileOf(quantile, sums))
  const { refusals, paths, addresses } = notes.top()
  return {
    ...sum.frame(totalOf(steps)),
    curves: {
      requests: rates('requests'),
      '2xx': rates('2xx'),
      '3xx': rates('3xx'),
      '4xx': rates('4xx'),
      '5xx': rates('5xx'),
      errors: rates('errors'),
      refused: rates('refused'),
      bytesIn: rates('bytesIn'),
      bytesOut: rates('bytesOut'),
      p50: times(0.5),
      p95: times(0.95),
      p99: times(0.99),
    },
    sites: rows.site,
    pools: rows.pool,
    servers: rows.server,
    gateways: rows.gateway,
    groups: sum.groups().map(row => sum.groupRowOf(row)),
    canaries: canariesOf(rows.pool, survey.catalog),
    refusals: refusals.map(([rule, requests]) => ({ rule: ruleName(rule), requests })),
    paths: named(paths),
    addresses: named(addresses),
  }
}

/** Converts `limit login` to `limit/login`, the form that is used everywhere else. */
function ruleName(text: string): string {
  return text.trimEnd().replace(' ', '/')
}

function named(ranking: Ranking): TrafficDetail['paths'] {
  return ranking.map(([name, requests]) => ({ name, requests }))
}

function canariesOf(pools: readonly TrafficRow[], catalog: Catalog): TrafficDetail['canaries'] {
  return pools.flatMap(stable => {
    const split = catalog.pools.get(stable.name)?.canary
    const canary = split && pools.find(({ name }) => name === split.to)
    return canary ? { percent: split.percent, stable, canary } : []
  })
}

class FleetSum {
  readonly window: Window
  /** The part of each member, and one part for all edges. */
  readonly parts: readonly (Part | Edges)[]
  readonly #survey: Survey
  readonly #health: RowHealth
  /** The number of counted seconds in each step. `#seconds` is their sum. */
  readonly #counted: readonly number[]
  readonly #seconds: number

  constructor(survey: Survey) {
    const { query, now, catalog, parts, edges } = survey
    this.#survey = survey
    this.parts = edges === null ? parts : [...parts, edges]
    this.window = windowOf(query.range, now, query.by === undefined)
    this.#health = new RowHealth(catalog, parts, edges, query.site)
    const age = Math.max(0, ...this.parts.map(part => part.age ?? 0))
    this.#counted = countedSeconds(this.window, this.window.end - age)
    this.#seconds = this.#counted.reduce((sum, seconds) => sum + seconds, 0)
  }

  frame(total: Sums): Omit<TrafficOverview, 'by' | 'rows'> {
    const { query, now, parts, edges, silent } = this.#survey
    const lost = parts.flatMap(part => {
      const reason = missingDataReason(part)
      return reason === null ? [] : { node: part.node, reason }
    })
    for (const { nodes, others, why } of edges?.lacks ?? [])
      lost.push({ node: namesText(nodes, others), reason: why })
    return {
      now,
      range: query.range,
      from: this.window.from * 1000,
      stepMs: this.window.step * 1000,
      total: figuresOf(total, this.#seconds),
      missing: [...silent, ...lost],
    }
  }

  rates(counts: readonly number[]): (number | null)[] {
    return this.#counted.map((seconds, at) => (seconds ? rateOf(counts[at] ?? 0, seconds) : null))
  }

  rowOf(row: GivenRow): TrafficRow {
    const { of, name, server, sums } = row
    const figures = figuresOf(sums, this.#seconds)
    return {
      ...(of === 'server' ? { name: server, pool: name } : { name }),
      ...this.#health.of(row, figures.requests > figures.errors),
      ...figures,
    }
  }

  groupRowOf({ name, sums }: GivenRow): TrafficRow {
    return { name, ...this.#health.ofGroup(name), ...figuresOf(sums, this.#seconds) }
  }

  /** Returns the summed rows, the busiest first. */
  *series(): Work<Row[]> {
    const { query, catalog } = this.#survey
    const rows = new RowSum()
    for (const selector of new View(query.scopes, catalog).selectionOf(query).rows)
      for (const series of storedSeries(selector, catalog)) rows.include(series)
    for (const part of this.parts) {
      for (const more of part.rows) {
        rows.add(more)
        yield 0.5
      }
    }
    return rows.sorted()
  }

  gateways(): GivenRow[] {
    const { parts, edges } = this.#survey
    const members = parts.flatMap(part => gatewayRowOf(part) ?? [])
    return [...members, ...(edges?.gateways ?? [])].sort(byRequests)
  }

  /** Returns a row for each group. It has the form of a gateway's row, with the group's name. */
  groups(): Row[] {
    const { query, catalog, parts, edges } = this.#survey
    const names = (catalog.groups?.names ?? []).filter(name => name === (query.group ?? name))
    const rows = new RowSum().addAll(edges?.groups ?? [])
    for (const name of query.gateway === undefined ? names : [])
      rows.include({ of: 'gateway', name, server: '' })
    for (const row of parts.flatMap(part => gatewayRowOf(part) ?? []))
      rows.addAll(groupsOf(catalog, row.name).map(name => ({ ...row, name })))
    return rows.sorted().filter(({ name }) => names.includes(name))
  }
}

/** Returns the series of stored sites, pools or backends, which get a row even without requests. */
function storedSeries({ of, names, server }: Selector, { sites, pools }: Catalog): Series[] {
  const all = of === 'site' ? sites : pools
  const stored = names?.filter(name => all.has(name)) ?? [...all.keys()]
  if (of !== 'server') return stored.map(name => ({ of, name, server: '' }))
  return stored
    .flatMap(name =>
      (pools.get(name)?.servers ?? []).map(one => ({ of, name, server: one.address ?? one.name })),
    )
    .filter(series => server === undefined || series.server === server)
}
