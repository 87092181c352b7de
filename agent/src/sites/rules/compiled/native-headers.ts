/**
 * Renders the rules of `raft-nginx header set` into nginx's static configuration. Most header rules
 * need njs. A few "simple" rules, with a fixed path or prefix and fixed values, become `add_header`
 * lines. These lines stand at the http level, because lines in a `server` block would stop that
 * block from inheriting the operator's own `add_header` lines.
 *
 * The hosts and paths of the simple rules divide all requests into numbered "cells". All requests
 * of one cell match the same rules. For example, rules for `/*` and `/docs/*` give cell 1 for
 * `/docs/…` and cell 2 for everything else. The generated variables are:
 *
 *     $rn_c, $raft_cell    the number of the request's cell
 *     $raft_headers        the cell's number too, but set only if nginx adds the headers, not njs
 *     $rn_v0, $rn_v1, …    the value of each header in that cell
 *     $raft_cell_ids       the ids of the cell's rules, for counting hits
 *     $raft_fixed          the cell's headers and rules as JSON, for njs
 *
 * In two cases njs sets the headers from `$raft_fixed` instead: if the request's hits are counted,
 * and if the server has `add_header` lines of its own, and so does not inherit our lines.
 */

import type { FixedHeaders } from '../../../types/njs-types.ts'
import {
  comment,
  type Directive,
  directive,
  entry,
  jsVar,
  map,
  type Statements,
  set,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import { KeyHash, literal } from '../../compiler/output/tables.ts'
import { text as textValue, variable, verbatim } from '../../compiler/output/values.ts'
import { FOR_CACHES } from '../../model/rules/cache-headers.ts'
import { type NativePart, type Surroundings, WORD_BYTES_MAX } from '../../model/rules/compiled.ts'
import type { NativeInput } from '../../model/rules/kind.ts'
import { SiteReach } from '../../model/rules/site-reach.ts'
import { type Pattern, parsePattern } from '../pattern.ts'
import { type OrderedRule, patternTrigger } from '../pattern-compiler.ts'

interface Rule extends OrderedRule {
  readonly headers: Readonly<Record<string, string>>
}

interface SimpleRule extends Pattern {
  readonly rule: Rule
}

/** The number of cells is limited, because each request is compared with every cell. */
const CELLS_MAX = 24
/** The number of header names is limited, because each needs an nginx variable. */
const NAMES_MAX = 12
/** At most this many rules are considered as simple rules. All others need njs. */
const CANDIDATES_MAX = 64
const ID_BYTES_MAX = 200
/** The number of slots for each `server` block in the hash table of `ownHeadersVariable`. */
const SLOTS_PER_SERVER = 200
/** Sites include this file beside their own `add_header` lines. */
const SITES_FILE = 'plain-headers.conf'

/** The value is always empty, so this line adds no header. It must follow the lines of the rules. */
const KEEP_PRIVATE_LINE = directive('add_header', 'X-Raft-Private', '$rn_recall', 'always')

/** @param names of the headers in `$rn_v0`, `$rn_v1` and so on */
function keepPrivate(names: readonly string[]): Statements {
  const values = names.flatMap((name, index) => (FOR_CACHES.test(name) ? `$rn_v${index}` : []))
  return [
    comment('A script takes back what rules have told caches, if the response is private.'),
    jsVar('rn_ruled'),
    directive('js_set', '$rn_unshare', 'raft_site.more.variables.keepPrivate'),
    map('$upstream_http_cache_control', 'rn_private', [entry('~*private|no-store', '$rn_unshare')]),
    map(verbatim(`$rn_ruled${values.join('')}`), 'rn_recall', [
      entry('', ''),
      entry('default', '$rn_private'),
    ]),
  ]
}

/**
 * Returns what the header rules add to the static configuration. `surroundings` is what the
 * compiler has learned from the operator's own nginx configuration.
 */
export function nativeHeaders({ rules, surroundings }: NativeInput<Rule>): NativePart {
  const simple = simpleRules(rules, surroundings)
  const ids = new Set(simple.map(({ id }) => id))
  const others = [...rules].filter(([id]) => !ids.has(id))

  // The rules that are not simple need njs. Each gets a trigger, which describes the requests that
  // the rule can match. njs runs only for these requests.
  const triggers = others.map(([id, rule]) => patternTrigger(id, rule))
  const setsCaching = [...rules.values()].some(({ headers }) =>
    Object.keys(headers).some(name => FOR_CACHES.test(name)),
  )
  if (simple.length === 0 && !setsCaching) return { triggers }
  if (simple.length === 0)
    return {
      triggers,
      http: [...keepPrivate([]), KEEP_PRIVATE_LINE],
      files: [[SITES_FILE, [KEEP_PRIVATE_LINE]]],
    }

  const cells = cellsOf(simple)
  const headersByCell = cells.map(cell => headersOfCell(simple, cell))
  const entriesByCell = (values: readonly (string | undefined)[]): Statements => [
    VOLATILE,
    ...values.flatMap((value, index) => (value ? entry(`${index + 1}`, textValue(value)) : [])),
  ]

  // `pairs` is a flat list: name, value, name, value.
  const valueIn = ([pairs]: FixedHeaders, name: string): string | undefined =>
    pairs.find(
      (_, index) => index % 2 === 1 && pairs[index - 1]?.toLowerCase() === name.toLowerCase(),
    )
  const addHeaderLines = [
    ...headerNamesOf(simple).map((name, index) =>
      directive('add_header', verbatim(name), variable(`rn_v${index}`), 'always'),
    ),
    ...when(setsCaching, KEEP_PRIVATE_LINE),
  ]

  const http = [
    cellMap(cells),
    jsVar('raft_cell', matchEveryRequest(cells) ? '1' : '$rn_c'),
    map(
      '$rn_c',
      'raft_fixed',
      entriesByCell(headersByCell.map(headers => JSON.stringify(headers))),
    ),
    ...headerNamesOf(simple).map((name, index) =>
      map(
        '$raft_headers',
        `rn_v${index}`,
        entriesByCell(headersByCell.map(headers => valueIn(headers, name))),
      ),
    ),
    map(
      '$raft_headers',
      'raft_cell_ids',
      entriesByCell(headersByCell.map(([, ...ids]) => ids.join(' '))),
    ),
    ...when(setsCaching, ...keepPrivate(headerNamesOf(simple))),
    ...addHeaderLines,
    ...ownHeadersVariable(surroundings.serversWithHeaders),
    // The next two maps tell whether njs must run. The value `HEADER` makes njs set the headers of
    // the cell, and `header` makes it search all rules. `$raft_weight` is 0 for a request whose
    // hits are not counted.
    map('$raft_weight', 'rn_cv', [VOLATILE, entry('0', '$rn_co'), entry('default', 'HEADER')]),
    map('$rn_c', 'rn_cl', [
      VOLATILE,
      entry('', ''),
      entry('0', 'header'),
      entry('default', '$rn_cv'),
    ]),
  ]

  // `look` is the nginx variable that tells whether njs must run for a request. `lookOfMost` is a
  // cheaper variable with the same meaning, which is valid only for requests whose hits are not
  // counted.
  const hasServersWithHeaders = surroundings.serversWithHeaders.length > 0
  const [look, lookOfMost] = matchEveryRequest(cells)
    ? [`\${rn_cv}`, hasServersWithHeaders ? `\${rn_co}` : '']
    : [`\${rn_cl}`, `\${rn_cl}`]

  // If a simple rule can match requests of a site, that site gets the directives that select the
  // headers. `ofSites` returns them for each site.
  const reach = new SiteReach(simple.map(({ id, rule }) => patternTrigger(id, rule)))
  const siteNeeds = {
    look: lookOfMost,
    directives: [
      comment('These choose the headers that rules add to this response, and count their hits.'),
      set('raft_headers', '$raft_cell'),
      // `$raft_hits` lists the rules that get a hit for this request.
      set('raft_hits', 'pool $raft_cell_ids'),
    ],
  }
  const ofSites: NativePart['ofSites'] = sites =>
    sites.map(site => (reach.concerns(site) ? siteNeeds : {}))
  return { triggers, http, look, lookOfMost, ofSites, files: [[SITES_FILE, addHeaderLines]] }
}

/**
 * Picks the rules that become `add_header` lines: as many as fit, the widest patterns first. Every
 * pattern except `/*` needs a regular expression, which overwrites captures such as `$1`. So if the
 * operator's configuration uses such captures (`needsCaptures`), only `/*` qualifies.
 */
function simpleRules(
  rules: ReadonlyMap<string, Rule>,
  { needsCaptures }: Surroundings,
): SimpleRule[] {
  const candidates = [...rules]
    .filter(([id, rule]) => isSimple(id, rule) && (id === '/*' || !needsCaptures))
    .map(([id, rule]) => ({ ...parsePattern(id), rule }))
    .filter(({ type, scheme, port }) => type !== 'expression' && scheme === '' && port === '')
    .sort((a, b) => breadthOf(b) - breadthOf(a) || (a.id < b.id ? -1 : 1))
  const simple: SimpleRule[] = []
  for (const candidate of candidates.slice(0, CANDIDATES_MAX)) {
    if (staysWithinLimits([...simple, candidate])) simple.push(candidate)
  }
  return simple
}

function isSimple(id: string, { headers, dryRun, ignoreCase }: Rule): boolean {
  const hasDollar = `${id}${Object.values(headers)}`.includes('$')
  return !dryRun && !ignoreCase && !hasDollar && !id.includes('?') && id.length <= ID_BYTES_MAX
}

/** Ranks a pattern by how many requests it matches: shorter prefixes higher, exact paths lowest. */
function breadthOf({ type, text, host }: Pattern): number {
  return type === 'exact' ? -2 * ID_BYTES_MAX : -text.length - (host === '' ? 0 : 0.5)
}

/** Whether these rules together stay within all limits. */
function staysWithinLimits(simple: readonly SimpleRule[]): boolean {
  const cells = cellsOf(simple)
  // A cell's JSON must fit into one argument of an nginx directive.
  const isShort = (cell: Cell): boolean =>
    JSON.stringify(headersOfCell(simple, cell)).length <= WORD_BYTES_MAX
  return (
    cells.length <= CELLS_MAX && headerNamesOf(simple).length <= NAMES_MAX && cells.every(isShort)
  )
}

function headerNamesOf(simple: readonly SimpleRule[]): string[] {
  const names = simple.flatMap(({ rule }) => Object.keys(rule.headers))
  return [...new Map(names.map(name => [name.toLowerCase(), name])).values()]
}

/** A host (empty for all), and a path (`text`) that is exact or a prefix (`type`). */
type Cell = Pick<Pattern, 'host' | 'type' | 'text'>

/**
 * Returns the cells in the order in which nginx tries them. A request belongs to the first cell
 * that matches. So cells with a host come first, and within a host the narrowest paths.
 */
function cellsOf(simple: readonly SimpleRule[]): Cell[] {
  const hosts = [...new Set(simple.map(({ host }) => host))].sort().reverse()
  return hosts.flatMap(host => {
    const paths = simple.filter(rule => rule.host === '' || rule.host === host)
    const cells = new Map(paths.map(({ type, text }) => [type + text, { host, type, text }]))
    return [...cells.values()].sort(
      (a, b) => b.text.length - a.text.length || (a.type === 'exact' ? -1 : 1),
    )
  })
}

/**
 * Returns the headers of a cell, followed by the ids of its rules. If several rules set the same
 * header, the one with the lowest `order` wins, as in njs/src/rules/handlers/header.ts.
 */
function headersOfCell(simple: readonly SimpleRule[], cell: Cell): FixedHeaders {
  const covers = ({ host, type, text }: SimpleRule): boolean =>
    (host === '' || host === cell.host) &&
    (type === 'prefix' ? cell.text.startsWith(text) : cell.type === type && cell.text === text)
  const lastFirst = simple
    .filter(covers)
    .sort((a, b) => (b.rule.order ?? 0) - (a.rule.order ?? 0) || (a.id < b.id ? 1 : -1))
  const pairs = lastFirst.flatMap(({ rule }) => Object.entries(rule.headers))
  const winners = new Map(pairs.map(pair => [pair[0].toLowerCase(), pair]))
  return [[...winners.values()].flat(), ...lastFirst.map(({ id }) => id)]
}

/** Whether there is only the cell for `/*`, so that nginx need not look at the request's path. */
function matchEveryRequest(cells: readonly Cell[]): boolean {
  return cells.every(({ host, type, text }) => host === '' && type === 'prefix' && text === '/')
}

/**
 * Defines `$rn_c`, the number of the request's cell. It is empty if no cell matches. It is 0 if the
 * path has `//`, because njs must merge the slashes before it can match the path.
 */
function cellMap(cells: readonly Cell[]): Directive {
  if (matchEveryRequest(cells)) return jsVar('rn_c', 1)
  const entries = cells.map(({ host, type, text }, index) => {
    if (host === '' && type === 'prefix' && text === '/') return entry('default', index + 1)
    const path = literal(decodeURIComponent(text)) + (type === 'exact' ? '\\z' : '')
    return entry(`~^${host === '' ? '[^/]*' : literal(host)}${path}`, index + 1)
  })
  return map('$host$uri', 'rn_c', [VOLATILE, entry('~//', 0), ...entries])
}

/** Defines `$rn_co`, which is `HEADER` in a server that may have `add_header` lines of its own. */
function ownHeadersVariable(names: readonly string[]): Statements {
  if (names.length === 0 || names.includes('*')) {
    return [jsVar('rn_co', names.length === 0 ? '' : 'HEADER')]
  }
  const keyHash = new KeyHash('rn_o', names.length * SLOTS_PER_SERVER, 0, '$server_name')
  const values = new Map(names.map(name => [`${keyHash.addressOf(name)}.0`, 'HEADER']))
  return keyHash.table('rn_co', values)
}
