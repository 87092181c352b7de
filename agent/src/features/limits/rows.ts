/**
 * The rows of rate limits. njs/src/limits/handlers/limit-search.ts reads them. A row holds limits as JSON, each after a comma.
 *
 * A limit is found by the values that its conditions ask for. Limits that ask about the same things have one shape, and a
 * request reads one row for each shape and length of path, however many limits there are:
 *
 *     `limit#`                          the limits without conditions, and the shapes
 *     `limit#0 shop.example /login`     the limits of the first shape that name this host and this beginning of a path
 *
 * The scripts of 1.1.0 read other rows:
 *
 *     `limit shop.example`   the limits that name this host
 *     `limit /login`         the other limits whose paths begin with this segment
 *     `limit`                all others, after two letters: `h` if there are rows of hosts, `p` of paths, else `-`
 */
import type { CompiledLimit, LimitIndex, LimitShape } from '../../platform/njs-types.ts'

/** By nginx variable, or `/` for the path: the values of which the request must have one. */
export type Conditions = ReadonlyMap<string, readonly string[]>

/** One value for some of the conditions of a limit, sorted by variable with the host first. */
export interface Place {
  readonly values: readonly (readonly [variable: string, value: string])[]
  /** with which the path begins; empty: any */
  readonly path: string
}

/** A limit with more combinations is found by fewer of its conditions. */
const PLACES_MAX = 64
/** Engines count other characters in different ways. */
const INDEXED_START = /^[ -~]{0,100}/

export function conditionsOf(limit: CompiledLimit): Conditions {
  return new Map((limit[4] || []).map(([variable, ...values]) => [variable, values]))
}

/** Every request that meets the conditions is in one of these. */
export function placesOf(conditions: Conditions): Place[] {
  let places: Place[] = [{ values: [], path: '' }]
  const rank = (variable: string): string => (variable === 'host' ? '' : variable)
  for (const [variable, all] of [...conditions].sort(([a], [b]) => (rank(a) < rank(b) ? -1 : 1))) {
    if (places.length * all.length > PLACES_MAX) continue
    places = places.flatMap(({ values, path }) =>
      all.map(value =>
        variable === '/'
          ? { values, path: value.replace(/\*$/, '') }
          : { values: [...values, [variable, value] as const], path },
      ),
    )
  }
  return places
}

/** @param limits sorted by id */
export function rowsOf(limits: readonly CompiledLimit[]): ReadonlyMap<string, string> {
  const rows = formerRows(limits)
  const shapes = new Map<string, { shape: LimitShape; lengths: Set<number> }>()
  for (const limit of limits.filter(each => each[4] !== 0)) {
    const names = placesOf(conditionsOf(limit)).map(({ values, path }) => {
      const [first, host = ''] = values[0] ?? []
      const labels = first === 'host' && host.startsWith('*.') ? host.split('.').length - 1 : 0
      const variables = values.map(([variable]) => variable)
      const name = `${labels} ${variables}`
      const shape: LimitShape = [`limit#${shapes.size}`, labels, variables, []]
      const known = shapes.get(name) ?? { shape, lengths: new Set<number>() }
      const [start = ''] = INDEXED_START.exec(path) ?? []
      shapes.set(name, known)
      known.lengths.add(start.length)
      const texts = values.map(([, value], at) => (at === 0 && labels > 0 ? value.slice(2) : value))
      return [known.shape[0], ...texts, start].join(' ')
    })
    for (const name of new Set(names)) append(rows, name, limit)
  }
  const index: LimitIndex = [
    limits.filter(limit => limit[4] === 0),
    [...shapes.values()].map(({ shape: [row, labels, variables], lengths }) => [
      row,
      labels,
      variables,
      [...lengths].sort((a, b) => a - b),
    ]),
  ]
  return rows.set('limit#', JSON.stringify(index))
}

function append(rows: Map<string, string>, name: string, limit: CompiledLimit): void {
  rows.set(name, `${rows.get(name) ?? ''},${JSON.stringify(limit)}`)
}

function formerRows(limits: readonly CompiledLimit[]): Map<string, string> {
  const rows = new Map<string, string>()
  for (const limit of limits) {
    const conditions = conditionsOf(limit)
    const segments = conditions.get('/')?.map(path => path.split('/', 2).join('/'))
    const exact = [conditions.get('host'), segments].find(some =>
      some?.every(place => /^[^*]+$/.test(place)),
    )
    for (const place of new Set(exact ?? [''])) append(rows, `limit ${place}`.trim(), limit)
  }
  const names = [...rows.keys()]
  const hosts = names.some(name => /^limit [^/]/.test(name)) ? 'h' : '-'
  const paths = names.some(name => name.startsWith('limit /')) ? 'p' : '-'
  return rows.set('limit', `${hosts}${paths}${rows.get('limit') ?? ''}`)
}
