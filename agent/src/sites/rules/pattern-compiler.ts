/**
 * The code that is shared by the rule kinds with URL patterns (redirect, header and purge): their
 * common fields, the validation of regular expressions, and `PatternCompiler`. That class indexes
 * the rules in rows of nginx's shared memory, so that njs/src/rules/patterns.ts reads only the
 * rules that can match a request. An entry is the JSON of one rule (`PatternEntry`).
 *
 *     row name                     text
 *     redirect=shop.example/old    the entries of this exact path, with any query normalized
 *     redirect^/blog/20            the entries of prefixes and regular expressions with this start
 *     redirect:/blog/              [8], the lengths of the starts that end in this directory
 *     redirect                     the head: six digits, such as 002100
 *
 * The head has three digits for rules without a host, and three for rules with a host. The first
 * digit says whether there are exact paths. The second says whether there are exact paths with a
 * query. The third says how many directories deep njs must look. Row names are in lower case; each
 * entry says whether case matters. The "start" of a prefix or regular expression is the literal
 * text with which all its matches begin.
 */

import { z } from 'zod'
import { messageThrownBy } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { PatternEntry, PatternFlags } from '../../types/njs-types.ts'
import { isSlow, literalPart, literalStart, programOf } from '../model/expressions/expression.ts'
import type { CommonFields } from '../model/rules/api-types.ts'
import type { PathTrigger, Trigger } from '../model/rules/compiled.ts'
import {
  COMMON_FIELDS,
  type Compiler,
  type Completion,
  type RowChanges,
  SOURCE,
  Tally,
} from '../model/rules/kind.ts'
import {
  DOTLESS_HOST,
  idWithoutSchemeAndPort,
  isExpressionId,
  type Pattern,
  parsePattern,
  queryKey,
} from './pattern.ts'

/** The fields of redirects and headers. Among the rules that match, the lowest `order` wins. */
export const ORDERED_FIELDS = {
  ...COMMON_FIELDS,
  source: SOURCE,
  ignoreCase: z.boolean().optional(),
  order: z
    .int()
    .optional()
    .describe(
      'of the matching rules, the one with the lowest order wins; default: after all others',
    ),
  httpOnly: z
    .boolean()
    .optional()
    .describe(
      'set by the leader: a pattern with http:// and a host name without a dot applies only to HTTP',
    ),
}

export interface OrderedRule extends CommonFields {
  readonly ignoreCase?: boolean | undefined
  readonly order?: number | undefined
  readonly httpOnly?: boolean | undefined
}

/**
 * Whether a pattern has the ambiguous form `http://intranet/old`. Release 1.1.0 stored every host
 * without a dot in this form, and applied the rule to both HTTP and HTTPS. So today, such a rule
 * applies to HTTP alone only if it has the field `httpOnly`.
 */
function hasAmbiguousScheme({ scheme, host, port }: Pattern): boolean {
  return scheme === 'http' && port === '' && DOTLESS_HOST.test(host)
}

/** Returns the pattern of a stored rule, with an ambiguous `http://` resolved by `httpOnly`. */
export function storedRulePattern(id: string, { httpOnly }: OrderedRule): Pattern {
  const pattern = parsePattern(id)
  return hasAmbiguousScheme(pattern) && !httpOnly ? { ...pattern, scheme: '' } : pattern
}

/**
 * Returns a note for a rule's summary if its id says `http://` but the rule also applies to HTTPS.
 */
export function schemeNote(rule: OrderedRule, id: string): string {
  return id.startsWith('http://') && storedRulePattern(id, rule).scheme === ''
    ? ', for HTTPS too'
    : ''
}

/**
 * Fills in `order` and `httpOnly` when the leader stores a rule. A changed rule keeps its `order`.
 * A new rule normally comes last. But a new rule for `https://shop.example/a` comes just before a
 * stored rule for `shop.example/a`, which would otherwise match first.
 */
export function withOrder<Rule extends OrderedRule>(
  { httpOnly, ...rule }: Rule,
  { id, old, serial, stored }: Completion<Rule>,
): Rule {
  const pattern = parsePattern(id)
  // `stored` returns the stored rule with a given id. `serial` is a number that grows with each
  // change.
  const widerOrder =
    pattern.scheme || pattern.port ? stored(idWithoutSchemeAndPort(pattern))?.order : undefined
  const order = rule.order ?? old?.order ?? (widerOrder === undefined ? serial : widerOrder - 1)
  const isHttpOnly =
    hasAmbiguousScheme(pattern) && (httpOnly ?? (old === undefined || old.httpOnly))
  return { ...rule, order, ...(isHttpOnly && { httpOnly: true }) } as Rule
}

/**
 * Returns why nginx cannot run a rule's regular expression, which `programOf` compiles for njs.
 * Returns null if nginx can run it, or if the pattern is not a regular expression.
 */
export function expressionFault(pattern: Pattern, rule: OrderedRule): string | null {
  if (pattern.type !== 'expression') return null
  return messageThrownBy(() => programOf(pattern.text, matchOptionsOf(pattern, rule).ignoreCase))
}

/** Implements `RuleKind.warnings` for rules with a regular expression. */
export function expressionWarnings(rule: OrderedRule, id: string): string[] {
  const pattern = parsePattern(id)
  if (pattern.type !== 'expression') return []
  if (!isSlow(programOf(pattern.text, matchOptionsOf(pattern, rule).ignoreCase))) return []
  return [
    'this regular expression can backtrack heavily, so gateways run it in a slower matcher, which may skip it for very long URLs. To avoid that, begin it with ^, write [^/]+ in place of .*, and leave optional parts out of repeated groups: (/\\w+)+/? in place of (/\\w+/?)+',
  ]
}

/**
 * Returns the text of an exact pattern, with its query normalized.
 * @param isLoose whether to ignore empty values and the order of the parameters, as purges do
 */
export function withNormalizedQuery(text: string, isLoose: boolean): string {
  const start = text.indexOf('?') + 1
  return start === 0 ? text : text.slice(0, start) + queryKey(text.slice(start), isLoose)
}

/** The bits of an entry's flags. The port number takes the bits from `port` upwards. */
const FLAGS: PatternFlags = {
  exact: 0,
  prefix: 1,
  expression: 2,
  ignoreCase: 4,
  query: 8,
  encoded: 16,
  countOnly: 32,
  http: 64,
  https: 128,
  port: 256,
}
/**
 * Matches the part of a path that is indexed: at most nine segments of 100 characters. The limit
 * bounds the number of rows that a request reads.
 */
const INDEXED_START = /^(?:\/[^/]{0,100}(?=\/)){0,8}\/[^/]{0,100}/

/**
 * Returns the start, in lower case, under which a prefix or regular expression is indexed.
 */
export function indexedStartOf({ type, text }: Pattern): string {
  return INDEXED_START.exec(type === 'prefix' ? text : literalStart(text))?.[0].toLowerCase() ?? '/'
}

function flagsOf(pattern: Pattern, { ignoreCase, dryRun }: OrderedRule): number {
  const { type, text, scheme, port } = pattern
  const isExpression = type === 'expression'

  // A regular expression is matched against the path and the query only if it contains `\?` outside
  // a negated character class. Otherwise it is matched against the path alone.
  const hasQuery = isExpression
    ? text.replace(/\[\^[^\]]*\]/g, '').includes('\\?')
    : text.includes('?')
  return (
    FLAGS[type] |
    (ignoreCase || pattern.ignoresCase ? FLAGS.ignoreCase : 0) |
    (hasQuery ? FLAGS.query : 0) |
    (!isExpression || hasQuery || /%[\da-f]{2}/i.test(text) ? FLAGS.encoded : 0) |
    (dryRun ? FLAGS.countOnly : 0) |
    (scheme === '' ? 0 : FLAGS[scheme]) |
    (Number(port) * FLAGS.port)
  )
}

/**
 * Tells how a request is compared with a pattern: whether case is ignored, whether the path stays
 * percent-encoded, and whether the query is included.
 */
export function matchOptionsOf(
  pattern: Pattern,
  rule: OrderedRule,
): { readonly ignoreCase: boolean; readonly isEncoded: boolean; readonly hasQuery: boolean } {
  const flags = flagsOf(pattern, rule)
  return {
    ignoreCase: (flags & FLAGS.ignoreCase) > 0,
    isEncoded: (flags & FLAGS.encoded) > 0,
    hasQuery: (flags & FLAGS.query) > 0,
  }
}

export class PatternCompiler<Rule extends OrderedRule> implements Compiler<Rule> {
  readonly #kind: string
  readonly #actionOf: (rule: Rule) => unknown
  /**
   * The entries of each row, by the row's name. They are kept as the row's text, with one entry per
   * line, because that form needs the least memory.
   */
  readonly #entries = new Map<string, string>()
  /** For each directory row, the lengths of the starts that end in that directory. */
  readonly #lengths = new Map<string, Tally<number>>()
  /**
   * One `Tally` (a counter for each value) for each digit of the head. Each rule needs a digit to
   * have at least some value, such as 2 for a start with two slashes (`/blog/20`), and is counted
   * under that value. The digit is the highest value that any rule needs.
   */
  readonly #head = Array.from({ length: 6 }, () => new Tally<number>())
  readonly #changed = new Set<string>()

  /**
   * @param actionOf returns what njs needs to apply a rule, such as a redirect's status and target
   */
  constructor(kind: string, actionOf: (rule: Rule) => unknown) {
    this.#kind = kind
    this.#actionOf = actionOf
  }

  update(id: string, rule: Rule | null): void {
    const pattern = storedRulePattern(id, rule ?? {})
    const { host, type, text } = pattern
    // The digits for rules with a host begin at position 3 of the head.
    const firstDigit = host === '' ? 0 : 3

    if (type === 'exact') {
      const key = withNormalizedQuery(text, this.#kind === 'purge')
      // `added` is the change in the number of entries: 1, 0 or -1.
      const added = this.#updateRow(`${this.#kind}=${host}${key.toLowerCase()}`, pattern, rule)
      this.#head[firstDigit + Number(text.includes('?'))]?.add(1, added)
      return
    }

    const start = indexedStartOf(pattern)
    const added = this.#updateRow(`${this.#kind}^${host}${start}`, pattern, rule)
    const directory = `${this.#kind}:${host}${start.slice(0, start.lastIndexOf('/') + 1)}`
    const lengths = this.#lengths.get(directory) ?? new Tally()
    lengths.add(start.length, added)
    if (lengths.values().length === 0) this.#lengths.delete(directory)
    else this.#lengths.set(directory, lengths)
    this.#changed.add(directory)
    this.#head[firstDigit + 2]?.add(start.split('/').length - 1, added)
  }

  *compile(): RowChanges {
    for (const name of this.#changed) {
      const lengths = this.#lengths
        .get(name)
        ?.values()
        .sort((a, b) => a - b)
      yield [name, lengths ? JSON.stringify(lengths) : (this.#entries.get(name) ?? null)]
    }
    this.#changed.clear()

    const head = this.#head.map(digit => Math.max(0, ...digit.values())).join('')
    yield [this.#kind, this.#entries.size === 0 ? null : head]
  }

  #entryOf(pattern: Pattern, rule: Rule): string {
    const { id, text, type } = pattern

    // The entry does not repeat the path. njs finds it in the id, at this offset.
    const offset = id.length - text.length - Number(type === 'prefix')
    const flags = flagsOf(pattern, rule)
    const entry = [rule.order ?? 0, id, offset, flags, this.#actionOf(rule)] as const
    // An entry may have one more element: the compiled regular expression, or the normalized query.
    const key = type === 'exact' ? withNormalizedQuery(text, this.#kind === 'purge') : text
    const detail = type === 'expression' ? programOf(text, (flags & FLAGS.ignoreCase) > 0) : key
    return JSON.stringify(
      (detail === text ? entry : [...entry, detail]) satisfies PatternEntry<unknown>,
    )
  }

  /** Replaces or removes one rule's entry in a row. Returns the change in the number of entries. */
  #updateRow(name: string, pattern: Pattern, rule: Rule | null): number {
    const before = this.#entries.get(name)?.split(',\n') ?? []
    const id = JSON.stringify(pattern.id)

    // An entry begins with `[ORDER,ID`, so its id follows the first comma.
    const after = before.filter(entry => !entry.startsWith(id, entry.indexOf(',') + 1))
    if (rule !== null) after.push(this.#entryOf(pattern, rule))
    if (after.length === 0) this.#entries.delete(name)
    else this.#entries.set(name, after.sort().join(',\n'))
    this.#changed.add(name)
    return after.length - before.length
  }
}

// Derives the trigger of a redirect, header or purge rule: a cheap condition on host, scheme and
// path that holds for every request that the rule can match. The compiler writes the triggers into
// nginx's configuration, so that njs runs only for requests that match at least one trigger. For
// example, the pattern `~^/p/(\d+)$` gives the path prefix `/p/`.

export function patternTrigger(id: string, rule: OrderedRule): Trigger {
  const pattern = storedRulePattern(id, rule)
  const fields = pattern.scheme === '' ? undefined : ([['raft_scheme', pattern.scheme]] as const)
  return { host: pattern.host || undefined, fields, path: pathOf(pattern, rule) }
}

/** Returns the condition on the decoded path, or undefined if every path may match. */
function pathOf(pattern: Pattern, rule: OrderedRule): PathTrigger | undefined {
  const { type, text } = pattern
  const { ignoreCase, isEncoded } = matchOptionsOf(pattern, rule)
  if (type !== 'expression') {
    return { type, text: decodeURIComponent(text.split('?', 1)[0] ?? ''), ignoreCase }
  }

  // nginx never gets the regular expression itself, because nginx might refuse its syntax. The
  // trigger is the literal text with which every match starts. If there is no such text, the
  // trigger is a literal text that every match contains.
  const start = literalStart(text)
  if (start.length > 1) return { type: 'prefix', text: start, ignoreCase }
  return isEncoded ? undefined : { type: 'part', text: literalPart(text), ignoreCase }
}

// Lets a search in the list of rules find the redirects and headers that apply to a URL. For
// example, `GET /v1/rules?search=/docs/a` finds the rule `/docs/*`.

/**
 * Returns a test of whether a rule's pattern matches the URL or path `text`, or null if `text` is
 * neither. Like every search, the test ignores case. Patterns that are regular expressions never
 * match, because the agent does not run them for a search.
 */
export function patternTestForUrl(text: string): ((id: string) => boolean) | null {
  const sought = parsedOrNull(() => parsePattern(text))
  if (sought?.type !== 'exact') return null
  const url = sought.text.toLowerCase()
  const [path = ''] = url.split('?')

  return id => {
    if (isExpressionId(id)) return false
    const { host, type, text: written } = parsePattern(id)
    if (host !== '' && sought.host !== '' && host !== sought.host) return false
    const rulePath = written.toLowerCase()
    return type === 'prefix' ? path.startsWith(rulePath) : rulePath === path || rulePath === url
  }
}
