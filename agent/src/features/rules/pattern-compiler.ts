/**
 * Indexes rules by their patterns, so that a request reads only those that can match. njs/src/rules/patterns.ts reads the
 * rows. Their names are in lower case; the entries decide about case.
 *
 *     redirect=shop.example/old    entry, …     exact
 *     redirect^/blog/20            entry, …     prefixes and expressions that begin with this text
 *     redirect:/blog/              [8]          lengths of those texts that end in this directory
 *     redirect                     002100       for every host, then for named hosts: whether there are exact paths, whether
 *                                               there are some with a query, and how many directories to look into
 */

import { z } from 'zod'
import type { PatternEntry, PatternFlags } from '../../platform/njs-types.ts'
import type { CommonFields } from '../../platform/rules/api-types.ts'
import {
  COMMON_FIELDS,
  type Compiler,
  type RowChanges,
  SOURCE,
  Tally,
} from '../../platform/rules/kind.ts'
import { literalStart } from './expression.ts'
import { type Pattern, parsePattern } from './pattern.ts'

export const ORDERED_FIELDS = {
  ...COMMON_FIELDS,
  source: SOURCE,
  ignoreCase: z.boolean().optional(),
  order: z.int().optional().describe('the lowest matching rule wins; default: after all others'),
}

export interface OrderedRule extends CommonFields {
  readonly ignoreCase?: boolean | undefined
  readonly order?: number | undefined
}

/** A new rule comes last, and a changed one keeps its place. */
export function withOrder<Rule extends OrderedRule>(
  rule: Rule,
  { old, serial }: { readonly old: Rule | undefined; readonly serial: number },
): Rule {
  return { ...rule, order: rule.order ?? old?.order ?? serial }
}

const FLAGS: PatternFlags = {
  exact: 0,
  prefix: 1,
  expression: 2,
  ignoreCase: 4,
  query: 8,
  encoded: 16,
  countOnly: 32,
}
/** A longer start is cut, which bounds the reads of a request. */
const INDEXED_START = /^(?:\/[^/]{0,100}(?=\/)){0,8}\/[^/]{0,100}/

/** The text by which a prefix or an expression is found. */
export function startOf({ type, text }: Pattern): string {
  return INDEXED_START.exec(type === 'prefix' ? text : literalStart(text))?.[0].toLowerCase() ?? '/'
}

function flagsOf({ type, text, id, host }: Pattern, { ignoreCase, dryRun }: OrderedRule): number {
  const isExpression = type === 'expression'
  const hasQuery = isExpression
    ? text.replace(/\[\^[^\]]*\]/g, '').includes('\\?')
    : text.includes('?')
  return (
    FLAGS[type] |
    (ignoreCase || id.startsWith('~*', host.length) ? FLAGS.ignoreCase : 0) |
    (hasQuery ? FLAGS.query : 0) |
    (!isExpression || hasQuery || /%[\da-f]{2}/i.test(text) ? FLAGS.encoded : 0) |
    (dryRun ? FLAGS.countOnly : 0)
  )
}

export function comparisonOf(
  pattern: Pattern,
  rule: OrderedRule,
): { readonly ignoreCase: boolean; readonly isEncoded: boolean } {
  const flags = flagsOf(pattern, rule)
  return { ignoreCase: (flags & FLAGS.ignoreCase) > 0, isEncoded: (flags & FLAGS.encoded) > 0 }
}

export class PatternCompiler<Rule extends OrderedRule> implements Compiler<Rule> {
  readonly #kind: string
  readonly #actionOf: (rule: Rule) => unknown
  /** By the name of their row. As its text, with one entry on each line, they need the least memory. */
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
    const pattern = parsePattern(id)
    const { host, type, text } = pattern
    const firstDigit = host === '' ? 0 : 3
    if (type === 'exact') {
      const added = this.#put(`${this.#kind}=${host}${text.toLowerCase()}`, pattern, rule)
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
    return JSON.stringify([
      rule.order ?? 0,
      id,
      offset,
      flagsOf(pattern, rule),
      this.#actionOf(rule),
    ] satisfies PatternEntry<unknown>)
  }

  /** Returns by how many entries the row has grown. */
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
