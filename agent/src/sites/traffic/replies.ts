/**
 * Builds the responses of `GET /v1/traffic` (the overview) and `GET /v1/traffic/detail` by adding
 * up the parts of the gateways. A part has one member's counts, or the merged counts of all edges.
 * A row has the figures of one site, pool, backend, gateway or group. A curve has one value for
 * each time step.
 *
 * Percentiles are computed from the summed histograms, never from the percentiles of the members.
 *
 * `Sums` is an array of request counters. A *series* identifies a row: its field `of` is the kind
 * of row. *Notes* are rankings, such as the busiest paths. The
 * *window* is the queried period, divided into time steps. The *catalog* is a summary of the stored
 * sites and pools.
 */

import { namesText } from '../../lib/pure/format.ts'
import { addSums } from '../../lib/pure/sums.ts'
import type {
  Breakdown,
  Dimension,
  TrafficDetail,
  TrafficOverview,
  TrafficRow,
} from '../model/traffic/api-types.ts'
import { type Catalog, groupsOf } from './catalog.ts'
import type { Ranking } from './collect/busiest.ts'
import type { GatheredParts } from './health/row-health.ts'
import { type MergedEdgeReport, RowHealth } from './health/row-health.ts'
import type { Row, Selector, Series } from './last-week/types.ts'
import { compareBusiestFirst, RankingsSum, type ReadonlyRow, RowSum } from './last-week/types.ts'
import { type GatewayPart, gatewayRowOf, missingDataReason } from './part.ts'
import {
  type COUNTER_INDEX,
  countOf,
  percentileOf,
  rateOf,
  type Sums,
  toApiFigures,
  totalOf,
} from './sums.ts'
import { CallerView } from './view.ts'
import { countedSeconds, type Window, windowOf } from './window.ts'

/** Builds the overview, with one row for each site, pool, backend, gateway or group. */
export function buildOverview(gathered: GatheredParts, by: Breakdown): TrafficOverview {
  const sum = new FleetSum(gathered)
  const summed = by === 'gateway' || by === 'group' ? sum.gateways() : sum.series()
  const rows = (by === 'group' ? sum.groups() : summed).map(row => ({
    ...(by === 'group' ? sum.groupRowOf(row) : sum.rowOf(row)),
    curve: { requests: sum.rates(row.requests), errors: sum.rates(row.errors) },
  }))
  return { ...sum.commonFields(totalOf(summed.map(({ sums }) => sums))), by, rows }
}

/**
 * Builds the detail of the one site, pool, backend, gateway or group that the query names: its
 * curves, the related rows, and its rankings.
 */
export function buildDetail(gathered: GatheredParts): TrafficDetail {
  const sum = new FleetSum(gathered)
  const steps = Array.from({ length: sum.window.steps }, (): Sums => [])
  const notes = new RankingsSum()
  for (const part of sum.parts) {
    for (const [step, sums] of steps.entries()) addSums(sums, part.curve[step] ?? [])
    notes.add(part.notes)
  }

  const rows: Record<Dimension, TrafficRow[]> = { site: [], pool: [], server: [], gateway: [] }
  for (const row of [...sum.series(), ...sum.gateways()]) rows[row.of].push(sum.rowOf(row))

  const rates = (name: keyof typeof COUNTER_INDEX) =>
    sum.rates(steps.map(sums => countOf(sums, name)))
  const percentiles = (quantile: number) => steps.map(sums => percentileOf(quantile, sums))
  const { refusals, paths, addresses } = notes.top()
  return {
    ...sum.commonFields(totalOf(steps)),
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
      p50: percentiles(0.5),
      p95: percentiles(0.95),
      p99: percentiles(0.99),
    },
    sites: rows.site,
    pools: rows.pool,
    servers: rows.server,
    gateways: rows.gateway,
    groups: sum.groups().map(row => sum.groupRowOf(row)),
    canaries: pairWithCanaries(rows.pool, gathered.catalog),
    refusals: refusals.map(([rule, requests]) => ({ rule: ruleName(rule), requests })),
    paths: rankingJson(paths),
    addresses: rankingJson(addresses),
  }
}

/** Converts `limit login` to `limit/login`, the form in which the API names a rule. */
function ruleName(text: string): string {
  return text.trimEnd().replace(' ', '/')
}

function rankingJson(ranking: Ranking): TrafficDetail['paths'] {
  return ranking.map(([name, requests]) => ({ name, requests }))
}

/** Pairs each pool that has a canary, called the `stable` pool, with the row of its canary pool. */
function pairWithCanaries(pools: TrafficRow[], catalog: Catalog): TrafficDetail['canaries'] {
  return pools.flatMap(stable => {
    const split = catalog.pools.get(stable.name)?.canary
    const canary = split && pools.find(({ name }) => name === split.to)
    return canary ? { percent: split.percent, stable, canary } : []
  })
}

/** Adds up the gateways' parts for one query, and converts the sums into the rows of a response. */
class FleetSum {
  readonly window: Window
  /** The part of each member, and one part for all edges. */
  readonly parts: readonly (GatewayPart | MergedEdgeReport)[]
  readonly #gathered: GatheredParts
  readonly #health: RowHealth
  /**
   * For each time step, the number of seconds for which counts exist. It is less than the step's
   * length if the counting began later. `#seconds` is the sum of these numbers.
   */
  readonly #countedSeconds: readonly number[]
  readonly #seconds: number

  constructor(gathered: GatheredParts) {
    const { query, now, parts, edges } = gathered
    this.#gathered = gathered
    this.parts = edges === null ? parts : [...parts, edges]
    this.window = windowOf(query.range, now, query.by === undefined)
    this.#health = new RowHealth(gathered)
    // A part's `age` is the number of seconds that its counts reach back.
    const age = Math.max(0, ...this.parts.map(part => part.age ?? 0))
    this.#countedSeconds = countedSeconds(this.window, this.window.end - age)
    this.#seconds = this.#countedSeconds.reduce((sum, seconds) => sum + seconds, 0)
  }

  /** Returns the fields that an overview and a detail have in common. */
  commonFields(total: Sums): Omit<TrafficOverview, 'by' | 'rows'> {
    const { query, now, parts, edges, silent } = this.#gathered
    const lost = parts.flatMap(part => {
      const reason = missingDataReason(part)
      return reason === null ? [] : { node: part.node, reason }
    })
    // `lacks` lists the edges whose counts are incomplete. `nodes` names the first few, and
    // `others` counts the rest.
    for (const { nodes, others, why } of edges?.lacks ?? [])
      lost.push({ node: namesText(nodes, others), reason: why })
    return {
      now,
      range: query.range,
      from: this.window.from * 1000,
      stepMs: this.window.step * 1000,
      total: toApiFigures(total, this.#seconds),
      missing: [...silent, ...lost],
    }
  }

  /**
   * Converts the count of each step into a rate per second. A step that was not counted gets null.
   */
  rates(counts: readonly number[]): (number | null)[] {
    return this.#countedSeconds.map((seconds, step) =>
      seconds ? rateOf(counts[step] ?? 0, seconds) : null,
    )
  }

  rowOf(row: ReadonlyRow): TrafficRow {
    const { of, name, server, sums } = row
    const figures = toApiFigures(sums, this.#seconds)
    return {
      ...(of === 'server' ? { name: server, pool: name } : { name }),
      ...this.#health.of(row, figures),
      ...figures,
    }
  }

  groupRowOf({ name, sums }: ReadonlyRow): TrafficRow {
    return { name, ...this.#health.ofGroup(name), ...toApiFigures(sums, this.#seconds) }
  }

  /** Returns the summed rows of sites, pools and backends, the busiest first. */
  series(): Row[] {
    const { query, catalog } = this.#gathered
    const rows = new RowSum()
    // Start with an empty row for each stored site, pool or backend that the query selects and the
    // caller may see.
    for (const selector of new CallerView(query.scopes, catalog).selectionOf(query).rows)
      for (const series of storedSeries(selector, catalog)) rows.ensureRow(series)

    for (const part of this.parts) rows.addAll(part.rows)
    return rows.sorted()
  }

  gateways(): ReadonlyRow[] {
    const { parts, edges } = this.#gathered
    const members = parts.flatMap(part => gatewayRowOf(part) ?? [])
    return [...members, ...(edges?.gateways ?? [])].sort(compareBusiestFirst)
  }

  /** Returns a row for each group. It has the form of a gateway's row, with the group's name. */
  groups(): Row[] {
    const { query, catalog, parts, edges } = this.#gathered
    const names = (catalog.groups?.names ?? []).filter(name => name === (query.group ?? name))
    const rows = new RowSum().addAll(edges?.groups ?? [])
    // Groups without requests get a row too, unless the query is about a single gateway.
    if (query.gateway === undefined)
      for (const name of names) rows.ensureRow({ of: 'gateway', name, server: '' })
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
  return stored.flatMap(name => {
    const addresses = pools.get(name)?.backends.map(each => each.address ?? each.name) ?? []
    return addresses
      .filter(each => each === (server ?? each))
      .map(each => ({ of, name, server: each }))
  })
}
