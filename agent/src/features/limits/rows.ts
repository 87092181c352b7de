/**
 * The rows of rate limits. njs/src/limits/handlers/limit-search.ts reads them.
 *
 * They are a tree. A row has a few limits, and questions about the request. Each answer names another row, if there is one. So a
 * request reads about as many rows among 1,000 limits as among ten:
 *
 *     `limit#`                      the limits without conditions; asks for the host, and for six characters of the path
 *     `limit# /6 /login`            the limits whose rarest condition is a path that begins like this
 *     `limit# host shop.example`    many limits name this host, so it has the name `limit#Zk3…`, and asks for a header
 *     `limit#Zk3… http_x_plan free`
 *
 * The scripts of 1.1.0 read other rows, which hold limits as JSON, each after a comma:
 *
 *     `limit shop.example`   the limits that name this host
 *     `limit /login`         the other limits whose paths begin with this segment
 *     `limit`                all others, after two letters: `h` if there are rows of hosts, `p` of paths, else `-`
 */
import { createHash } from 'node:crypto'
import type { CompiledLimit, LimitIndex } from '../../model/njs-types.ts'
import { SITE_VARIABLE } from '../../model/sites/own-rules.ts'

/**
 * A limit's conditions by nginx variable, with `/` for the path. A request must have one of the
 * values of each.
 */
export type Conditions = ReadonlyMap<string, readonly string[]>

/** A limit that has no place in the index yet. */
interface Entry {
  readonly limit: CompiledLimit
  /** The conditions that the rows before this one have not checked. */
  readonly conditions: Conditions
  /** The number of rows that have the limit at this depth. */
  readonly copies: number
}

/** A limit with more combinations is found by fewer of its conditions. */
export const PLACES_MAX = 64
/** Comparing this many limits with a request costs no more than reading another row. */
const ROW_LIMITS_MAX = 2
/** A row with more names of headers, cookies or parameters asks for all that the request has. */
const NAMES_MAX = 4
const SOURCES = ['arg_', 'cookie_', 'http_']
/** Only ASCII is indexed, because JavaScript engines count other characters in different ways. */
const INDEXED_START = /^[ -~]{0,100}/

export function conditionsOf(limit: CompiledLimit): Conditions {
  return new Map((limit[4] || []).map(([variable, ...values]) => [variable, values]))
}

/** @param limits the limits, sorted by id */
export function rowsOf(limits: readonly CompiledLimit[]): ReadonlyMap<string, string> {
  const rows = formerRows(limits)
  const entries = limits.map(limit => ({ limit, conditions: askable(limit), copies: 1 }))
  const { questions, others } = branch(
    rows,
    'limit#',
    entries.filter(({ limit }) => limit[4] !== 0),
  )
  // The limits in the root need no comparison. Every request follows the empty question.
  if (others.length > 0) rows.set('limit#  ', JSON.stringify([others, [], ''] satisfies LimitIndex))
  const general = limits.filter(limit => limit[4] === 0)
  const root: LimitIndex = [general, others.length > 0 ? [...questions, ''] : questions, 'limit#']
  return rows.set('limit#', JSON.stringify(root))
}

/**
 * Returns the conditions that the index can use. Paths become prefixes. A condition that accepts a
 * missing field is left out, since only a request's present fields are looked up.
 */
function askable(limit: CompiledLimit): Conditions {
  const startOf = (path: string) => INDEXED_START.exec(path.replace(/\*$/, ''))?.[0] ?? ''
  return new Map(
    [...conditionsOf(limit)]
      .filter(([, values]) => !values.includes(''))
      .map(([variable, values]) => [
        variable,
        [...new Set(variable === '/' ? values.map(startOf) : values)],
      ]),
  )
}

/**
 * Writes the rows below the row `name`.
 * @returns that row's questions, and the limits that none of them finds
 */
function branch(
  rows: Map<string, string>,
  name: string,
  entries: readonly Entry[],
): { readonly questions: string[]; readonly others: CompiledLimit[] } {
  const users = new Map<string, number>()
  for (const [variable, values] of entries.flatMap(({ conditions }) => [...conditions])) {
    for (const value of values)
      users.set(`${variable} ${value}`, (users.get(`${variable} ${value}`) ?? 0) + 1)
  }
  const chosen = entries.map(entry => ({ entry, variable: rarest(entry, users) }))
  const length = chosen
    .flatMap(({ entry, variable }) => (variable === '/' ? (entry.conditions.get('/') ?? []) : []))
    .reduce((least, path) => Math.min(least, path.length), Infinity)
  const answers = chosen.flatMap(({ entry, variable }) =>
    variable === undefined ? [] : answersOf(entry, variable, length),
  )
  const asked = [...new Set(answers.map(([question]) => question))]
  const many = SOURCES.filter(
    source => asked.filter(question => question.startsWith(source)).length > NAMES_MAX,
  )
  const below = new Map<string, Entry[]>()
  const questions = new Set<string>()
  for (const [question, answer, next] of answers) {
    const source = many.find(each => question.startsWith(each))
    questions.add(source ?? question)
    const row = `${name} ${source === undefined ? '' : `${source} `}${question} ${answer}`
    if (!below.get(row)?.push(next)) below.set(row, [next])
  }
  for (const [row, some] of below) rows.set(row, JSON.stringify(rowOf(rows, row, some)))
  const others = chosen.flatMap(({ entry, variable }) =>
    variable === undefined ? [entry.limit] : [],
  )
  return { questions: [...questions], others }
}

function rowOf(rows: Map<string, string>, row: string, entries: readonly Entry[]): LimitIndex {
  if (entries.length <= ROW_LIMITS_MAX) return [entries.map(({ limit }) => limit), [], '']
  const name = `limit#${createHash('sha256').update(row).digest('base64url').slice(0, 12)}`
  const { questions, others } = branch(rows, name, entries)
  return [others, questions, name]
}

/** The condition that the fewest other limits have too. Most requests have one of a few methods, so that comes last. */
function rarest(
  { conditions, copies }: Entry,
  users: ReadonlyMap<string, number>,
): string | undefined {
  const rank = ([variable, values]: readonly [string, readonly string[]]): number =>
    Math.max(...values.map(value => users.get(`${variable} ${value}`) ?? 0)) +
    (variable === 'request_method' ? 0.5 : 0)
  return [...conditions]
    .filter(([, values]) => copies * values.length <= PLACES_MAX)
    .sort((a, b) => rank(a) - rank(b))[0]?.[0]
}

/** @param length the number of characters of the path that the question asks for */
function answersOf(
  entry: Entry,
  variable: string,
  length: number,
): (readonly [question: string, answer: string, next: Entry])[] {
  const values = entry.conditions.get(variable) ?? []
  const conditions = new Map([...entry.conditions].filter(([other]) => other !== variable))
  if (variable !== '/') {
    const next = { ...entry, conditions, copies: entry.copies * values.length }
    return values.map(value =>
      variable === 'host' && value.startsWith('*.')
        ? [`*${value.split('.').length - 1}`, value.slice(2), next]
        : [variable, value, next],
    )
  }
  const starts = [...new Set(values.map(path => path.slice(0, length)))]
  return starts.map(start => {
    const paths = values.filter(path => path.startsWith(start))
    const left = paths.includes(start) ? conditions : new Map(conditions).set('/', paths)
    return [
      `/${length}`,
      start,
      { ...entry, conditions: left, copies: entry.copies * starts.length },
    ]
  })
}

function append(rows: Map<string, string>, name: string, limit: CompiledLimit): void {
  rows.set(name, `${rows.get(name) ?? ''},${JSON.stringify(limit)}`)
}

function formerRows(limits: readonly CompiledLimit[]): Map<string, string> {
  const rows = new Map<string, string>()
  for (const limit of limits) {
    const conditions = conditionsOf(limit)
    // The scripts of 1.1.0 serve no sites.
    if (conditions.has(SITE_VARIABLE)) continue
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
