/**
 * Indexes rules by their patterns, so that a request reads only those that can match. njs/src/rules/patterns.ts reads the
 * rows. Their names are in lower case; the entries decide about case.
 *
 *     redirect=shop.example/old    entry, …     exact; a query is spelled as by `queryKey`
 *     redirect^/blog/20            entry, …     prefixes and expressions that begin with this text
 *     redirect:/blog/              [8]          lengths of those texts that end in this directory
 *     redirect                     002100       for every host, then for named hosts: whether there are exact paths, whether
 *                                               there are some with a query, and how many directories to look into
 */

import { z } from 'zod'
import { messageOf } from '../../lib/error-message.ts'
import type { NewPart } from '../../lib/releases.ts'
import { isSlow, literalStart, programOf } from '../../model/expressions/expression.ts'
import type { PatternEntry, PatternFlags } from '../../model/njs-types.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import {
  COMMON_FIELDS,
  type Compiler,
  type Completion,
  type RowChanges,
  SOURCE,
  Tally,
} from '../../model/rules/kind.ts'
import { DOTLESS, type Pattern, parsePattern, queryKey, widened } from './pattern.ts'

export const ORDERED_FIELDS = {
  ...COMMON_FIELDS,
  source: SOURCE,
  ignoreCase: z.boolean().optional(),
  order: z.int().optional().describe('the lowest matching rule wins; default: after all others'),
  httpOnly: z
    .boolean()
    .optional()
    .describe('chosen by the leader, for http:// and a host name without a dot'),
}

export interface OrderedRule extends CommonFields {
  readonly ignoreCase?: boolean | undefined
  readonly order?: number | undefined
  readonly httpOnly?: boolean | undefined
}

/**
 * Whether a pattern is in an old form. Release 1.1.0 stored a dotless host as
 * `http://intranet/old`, for both schemes. A rule for HTTP alone has `httpOnly`.
 */
function isFormerSpelling({ scheme, host, port }: Pattern): boolean {
  return scheme === 'http' && port === '' && DOTLESS.test(host)
}

/** The pattern of a stored rule. */
export function patternOf(id: string, { httpOnly }: OrderedRule): Pattern {
  const pattern = parsePattern(id)
  return isFormerSpelling(pattern) && !httpOnly ? { ...pattern, scheme: '' } : pattern
}

/**
 * Returns a note for a rule's summary if its id says `http://` but the rule also applies to HTTPS.
 */
export function schemeNote(rule: OrderedRule, id: string): string {
  return id.startsWith('http://') && patternOf(id, rule).scheme === '' ? ', for HTTPS too' : ''
}

/**
 * Gives a rule its `order`. A new rule comes last, unless the same pattern without scheme and port
 * would hide it. A changed one keeps its place.
 */
export function withOrder<Rule extends OrderedRule>(
  { httpOnly, ...rule }: Rule,
  { id, old, serial, stored }: Completion<Rule>,
): Rule {
  const pattern = parsePattern(id)
  const wider = pattern.scheme || pattern.port ? stored(widened(pattern))?.order : undefined
  const order = rule.order ?? old?.order ?? (wider === undefined ? serial : wider - 1)
  const isHttpOnly = isFormerSpelling(pattern) && (httpOnly ?? (old === undefined || old.httpOnly))
  return { ...rule, order, ...(isHttpOnly && { httpOnly: true }) } as Rule
}

/** Implements `RuleKind.newParts` for rules with a pattern. */
export function newPatternParts(rule: OrderedRule, id: string): NewPart[] {
  const { scheme, port } = patternOf(id, rule)
  const parts = newExpressionParts(rule, id)
  if (scheme || port || id.startsWith('*'))
    parts.push({ since: '1.2', what: 'a pattern with a scheme or a port' })
  return parts
}

/**
 * Returns why nginx cannot run a rule's regular expression, or null if it can or if there is none.
 */
export function expressionFault(pattern: Pattern, rule: OrderedRule): string | null {
  try {
    if (pattern.type === 'expression')
      programOf(pattern.text, comparisonOf(pattern, rule).ignoreCase)
    return null
  } catch (error) {
    return messageOf(error)
  }
}

/** @param rule a rule that has passed `expressionFault` */
function hasSlowExpression(rule: OrderedRule, id: string): boolean {
  const pattern = parsePattern(id)
  if (pattern.type !== 'expression') return false
  return isSlow(programOf(pattern.text, comparisonOf(pattern, rule).ignoreCase))
}

/** Implements `RuleKind.warnings` for rules with a regular expression. */
export function expressionWarnings(rule: OrderedRule, id: string): string[] {
  if (!hasSlowExpression(rule, id)) return []
  return [
    'this regular expression can backtrack heavily, so gateways run it in a slower matcher, which may skip it for very long URLs. To avoid that, begin it with ^, write [^/]+ in place of .*, and leave optional parts out of repeated groups: (/\\w+)+/? in place of (/\\w+/?)+',
  ]
}

/**
 * Implements `RuleKind.newParts` for a slow regular expression. A rule that is off is exempt: an
 * older agent ignores it, which has the same effect.
 */
export function newExpressionParts(rule: OrderedRule, id: string): NewPart[] {
  return !rule.off && hasSlowExpression(rule, id)
    ? [{ since: '1.3', what: 'a regular expression that can backtrack heavily' }]
    : []
}

/** Implements `RuleKind.formerId`. Release 1.1.0 dropped the scheme of a URL. */
export function formerPatternId(id: string): string | null {
  const pattern = parsePattern(id)
  if (pattern.scheme === '' || pattern.host === '' || pattern.port !== '') return null
  const former = widened(pattern).replace(/^\*:/, 'http:')
  return former === id ? null : former
}

/** Returns the text of an exact pattern, with its query normalized. */
export function exactKey(text: string, isLoose: boolean): string {
  const start = text.indexOf('?') + 1
  return start === 0 ? text : text.slice(0, start) + queryKey(text.slice(start), isLoose)
}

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
 * Matches the part of a path that is indexed. Cutting a longer path bounds the reads for a request.
 */
const INDEXED_START = /^(?:\/[^/]{0,100}(?=\/)){0,8}\/[^/]{0,100}/

/** The text by which a prefix or an expression is found. */
export function startOf({ type, text }: Pattern): string {
  return INDEXED_START.exec(type === 'prefix' ? text : literalStart(text))?.[0].toLowerCase() ?? '/'
}

function flagsOf(pattern: Pattern, { ignoreCase, dryRun }: OrderedRule): number {
  const { type, text, scheme, port } = pattern
  const isExpression = type === 'expression'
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

export function comparisonOf(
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
   * The entries by the name of their row. They are kept as the row's text, one per line, which
   * needs the least memory.
   */
  readonly #entries = new Map<string, string>()
  readonly #lengths = new Map<string, Tally<number>>()
  readonly #head = Array.from({ length: 6 }, () => new Tally<number>())
  readonly #changed = new Set<string>()

  /** @param actionOf what nginx needs to know about a rule that matches, as JSON */
  constructor(kind: string, actionOf: (rule: Rule) => unknown) {
    this.#kind = kind
    this.#actionOf = actionOf
  }

  update(id: string, rule: Rule | null): void {
    const pattern = patternOf(id, rule ?? {})
    const { host, type, text } = pattern
    const firstDigit = host === '' ? 0 : 3
    if (type === 'exact') {
      const key = exactKey(text, this.#kind === 'purge')
      const put = (path: string) =>
        this.#put(`${this.#kind}=${host}${path.toLowerCase()}`, pattern, rule)
      const added = put(key)
      // The scripts of 1.1.0 look for the query as it was given.
      if (key !== text) put(text)
      this.#head[firstDigit + Number(text.includes('?'))]?.add(1, added)
      return
    }
    const start = startOf(pattern)
    const added = this.#put(`${this.#kind}^${host}${start}`, pattern, rule)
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
    const offset = id.length - text.length - Number(type === 'prefix')
    const flags = flagsOf(pattern, rule)
    const entry = [rule.order ?? 0, id, offset, flags, this.#actionOf(rule)] as const
    const key = type === 'exact' ? exactKey(text, this.#kind === 'purge') : text
    const detail = type === 'expression' ? programOf(text, (flags & FLAGS.ignoreCase) > 0) : key
    return JSON.stringify(
      (detail === text ? entry : [...entry, detail]) satisfies PatternEntry<unknown>,
    )
  }

  /** Updates a row, and returns by how many entries it has grown. */
  #put(name: string, pattern: Pattern, rule: Rule | null): number {
    const before = this.#entries.get(name)?.split(',\n') ?? []
    const id = JSON.stringify(pattern.id)
    const after = before.filter(entry => !entry.startsWith(id, entry.indexOf(',') + 1))
    if (rule !== null) after.push(this.#entryOf(pattern, rule))
    if (after.length === 0) this.#entries.delete(name)
    else this.#entries.set(name, after.sort().join(',\n'))
    this.#changed.add(name)
    return after.length - before.length
  }
}
