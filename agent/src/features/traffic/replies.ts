/** Adds up the members' parts. Percentiles come from the sum of the buckets, never from those of the members. */
import type { Work } from '../../lib/work.ts'
import type {
  Dimension,
  TrafficDetail,
  TrafficOverview,
  TrafficRow,
} from '../../platform/traffic/api-types.ts'
import type { Catalog } from './catalog.ts'
import type { Ranking } from './collect/tally.ts'
import { RowHealth } from './health/row-health.ts'
import { NoteSum } from './history/notes.ts'
import { keyOf, type Row, type Selector, type Series } from './history/types.ts'
import type { Part } from './part.ts'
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

/** What the members have said to a query. */
export interface Survey {
  readonly query: Query
  /** Unix ms */
  readonly now: number
  readonly catalog: Catalog
  readonly parts: readonly Part[]
  readonly silent: TrafficOverview['missing']
}

/** Making a row is as much `Work` as reading so many. */
const ROW_COST = 2

export function* overviewOf(survey: Survey, by: Dimension): Work<TrafficOverview> {
  const sum = new FleetSum(survey)
  const found = by === 'gateway' ? sum.gateways() : yield* sum.series()
  const rows: TrafficOverview['rows'][number][] = []
  for (const row of found) {
    const curve = { requests: sum.rates(row.requests), errors: sum.rates(row.errors) }
    rows.push({ ...sum.rowOf(row), curve })
    yield ROW_COST
  }
  return { ...sum.frame(totalOf(found.map(({ sums }) => sums))), by, rows }
}

export function* detailOf(survey: Survey): Work<TrafficDetail> {
  const sum = new FleetSum(survey)
  const steps = Array.from({ length: sum.window.steps }, (): Sums => [])
  const notes = new NoteSum()
  for (const part of survey.parts) {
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
    canaries: canariesOf(rows.pool, survey.catalog),
    refusals: refusals.map(([rule, requests]) => ({ rule: ruleName(rule), requests })),
    paths: named(paths),
    addresses: named(addresses),
  }
}

/** `limit login` is `limit/login` everywhere else. */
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
  readonly #survey: Survey
  readonly #health: RowHealth
  /** in each step, and in all */
  readonly #counted: readonly number[]
  readonly #seconds: number

  constructor(survey: Survey) {
    const { query, now, catalog, parts } = survey
    this.#survey = survey
    this.window = windowOf(query.range, now, query.by === undefined)
    this.#health = new RowHealth(catalog, parts)
    const age = Math.max(0, ...parts.map(part => part.age ?? 0))
    this.#counted = countedSeconds(this.window, this.window.end - age)
    this.#seconds = this.#counted.reduce((sum, seconds) => sum + seconds, 0)
  }

  frame(total: Sums): Omit<TrafficOverview, 'by' | 'rows'> {
    const { query, now, parts, silent } = this.#survey
    const lost = parts.flatMap(({ node, lostSeconds, uncounted }) => {
      if (uncounted !== null) return { node, reason: `it counts no requests: ${uncounted}` }
      return lostSeconds > 0 ? { node, reason: `it may lack requests of ${lostSeconds} s` } : []
    })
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

  rowOf(row: Row): TrafficRow {
    const { of, name, server, sums } = row
    const figures = figuresOf(sums, this.#seconds)
    return {
      ...(of === 'server' ? { name: server, pool: name } : { name }),
      ...this.#health.of(row, figures.requests > figures.errors),
      ...figures,
    }
  }

  /** The busiest first. */
  *series(): Work<Row[]> {
    const { query, catalog, parts } = this.#survey
    const rows = new Map<string, Row>()
    const add = ({ of, name, server }: Series): Row => {
      const key = keyOf({ of, name, server })
      const row = rows.get(key) ?? { of, name, server, sums: [], requests: [], errors: [] }
      rows.set(key, row)
      return row
    }
    for (const selector of new View(query.scopes, catalog).selectionOf(query).rows)
      for (const series of storedSeries(selector, catalog)) add(series)
    for (const more of parts.flatMap(part => part.rows)) {
      const row = add(more)
      addSums(row.sums, more.sums)
      addSums(row.requests, more.requests)
      addSums(row.errors, more.errors)
      yield 0.5
    }
    return [...rows.values()].sort(byRequests)
  }

  /** Without those that count nothing, whose figures are not known to be 0. */
  gateways(): Row[] {
    const counting = this.#survey.parts.filter(part => part.uncounted === null || part.age !== null)
    const rows = counting.map(({ node, curve }): Row => {
      const requests = curve.map(sums => countOf(sums, 'requests'))
      const errors = curve.map(sums => countOf(sums, 'errors'))
      return { of: 'gateway', name: node, server: '', sums: totalOf(curve), requests, errors }
    })
    return rows.sort(byRequests)
  }
}

function byRequests(a: Row, b: Row): number {
  const more = countOf(b.sums, 'requests') - countOf(a.sums, 'requests')
  return more || (keyOf(a) < keyOf(b) ? -1 : 1)
}

/** They get a row even without requests. */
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
