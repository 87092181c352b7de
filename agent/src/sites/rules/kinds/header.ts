/**
 * Defines the rule kind `header` (`raft-nginx header set '/drafts/*' 'X-Robots-Tag: noindex'`),
 * which adds headers to the responses for a pattern of URLs. The rules are compiled into rows of
 * nginx's shared memory, from which njs/src/rules/handlers/header.ts sets the headers. Simple rules
 * also become `add_header` lines (../compiled/native-headers.ts). The "head row" is the row named
 * `header`, which njs reads first.
 */

import { z } from 'zod'
import type { FixedHeaders, HeaderAction } from '../../../types/njs-types.ts'
import { joinsCookies, ONE_COOKIE } from '../../model/rules/cookies.ts'
import type { Compiler, RowChanges, RuleKind } from '../../model/rules/kind.ts'
import { nativeHeaders } from '../compiled/native-headers.ts'
import { ExpressionStartReviewer } from '../expressions/alike.ts'
import { captureFault, PATTERN_ID_SCHEMA, parsePattern } from '../pattern.ts'
import {
  expressionFault,
  expressionWarnings,
  ORDERED_FIELDS,
  PatternCompiler,
  patternTestForUrl,
  schemeNote,
  withOrder,
} from '../pattern-compiler.ts'
import { mayOverlap, PATTERN_SITE_SCOPE } from '../pattern-rights.ts'
import { headerPlaceholderMessage } from '../placeholders.ts'

/** A rule may not set these headers, because a duplicate would corrupt the response. */
const RESERVED_HEADERS =
  /^(?:connection|content-(?:encoding|length|range|type)|date|etag|keep-alive|last-modified|location|server|trailer|transfer-encoding|upgrade)$/i
const HEADERS_MAX = 32

const name = z
  .string()
  .regex(/^[A-Za-z][\w-]{0,99}$/, 'is not a header name')
  .refine(text => !RESERVED_HEADERS.test(text), 'only nginx or the upstream may set this header')
const value = z
  .string()
  .trim()
  .regex(/^[ -~]{1,4000}$/, 'must be 1 to 4000 printable ASCII characters')

const schema = z.strictObject({
  headers: z
    .record(name, value)
    .describe('values by name; $1 to $9 are captures, $0 is the whole path'),
  ...ORDERED_FIELDS,
})
type HeaderRule = z.output<typeof schema>

/** Returns the rule's headers as a flat list: name, value, name, value. */
const flatHeaderList = ({ headers }: HeaderRule): HeaderAction => Object.entries(headers).flat()

/** The head row stays short, because every request with dynamic rules reads it. */
const HEAD_BYTES_MAX = 2000

/**
 * Compiles header rules with `PatternCompiler`, and adds one shortcut. If the only rule is for `/*`
 * and uses no captures, its headers are appended to the head row. njs then need not search for
 * matching rules.
 */
class HeaderCompiler implements Compiler<HeaderRule> {
  readonly #patterns = new PatternCompiler('header', flatHeaderList)
  readonly #rules = new Map<string, HeaderRule>()

  update(id: string, rule: HeaderRule | null): void {
    this.#patterns.update(id, rule)
    if (rule === null) this.#rules.delete(id)
    else this.#rules.set(id, rule)
  }

  *compile(): RowChanges {
    // A count-only rule (`dryRun`) sets no headers, and so gets no shortcut.
    const only = this.#rules.size === 1 ? this.#rules.get('/*') : undefined
    const fixed =
      only && !only.dryRun
        ? JSON.stringify([flatHeaderList(only), '/*'] satisfies FixedHeaders)
        : ''
    const suffix = fixed.includes('$') || fixed.length > HEAD_BYTES_MAX ? '' : fixed
    for (const [name, text] of this.#patterns.compile()) {
      yield [name, name === 'header' && text !== null ? text + suffix : text]
    }
  }
}

/** Whether both rules set a header with the same name. */
function haveCommonHeader(a: HeaderRule, b: HeaderRule): boolean {
  const names = Object.keys(a.headers).map(name => name.toLowerCase())
  return Object.keys(b.headers).some(name => names.includes(name.toLowerCase()))
}

export const HEADER: RuleKind<HeaderRule> = {
  name: 'header',
  id: PATTERN_ID_SCHEMA,
  schema: schema.meta({
    id: 'HeaderRule',
    description: 'Adds headers to the responses to matching requests.',
  }),
  // njs applies the kinds of rules by their `order`, and headers come first. `statuses` lists the
  // HTTP statuses with which a kind can end a request. A header rule never ends a request.
  step: { order: 10, statuses: [] },
  // These rules must leave 10 % of nginx's shared memory free for more urgent rules.
  leavesFree: 0.1,
  // A token with the scope `site:NAME` may manage the rules for that host. A token with a `header:`
  // scope may read all header rules.
  scope: PATTERN_SITE_SCOPE,
  readers: ['header'],
  // The order of two rules matters only if they can set the same header on the same response.
  rivals: (a, b) => mayOverlap(a, b) && haveCommonHeader(a[1], b[1]),
  summary: (rule, id) =>
    Object.entries(rule.headers)
      .map(pair => pair.join(': '))
      .join(' | ') + schemeNote(rule, id),
  // The leader gives a new rule its `order`, which decides between rules that match one request.
  complete: withOrder,
  typedFault({ headers }) {
    const isJoined = Object.entries(headers ?? {}).some(([name, value]) =>
      joinsCookies(name, `${value}`),
    )
    return isJoined ? `Set-Cookie ${ONE_COOKIE}` : null
  },
  // `fault` returns why a rule is invalid, or null.
  fault(rule, id) {
    const values = Object.values(rule.headers)
    if (values.length === 0 || values.length > HEADERS_MAX)
      return `needs 1 to ${HEADERS_MAX} headers`
    const pattern = parsePattern(id)
    return expressionFault(pattern, rule) ?? captureFault(pattern, values.join(' '))
  },
  warnings: (rule, id) => [
    ...expressionWarnings(rule, id),
    ...[headerPlaceholderMessage(rule) ?? []].flat(),
  ],
  // The reviewer warns if too many regular expressions begin with the same text.
  reviewer: () => new ExpressionStartReviewer(),
  // A search for a URL finds the rules that match it.
  covering: patternTestForUrl,
  // `native` renders the static configuration. `isSampled` makes a busy gateway count the hits of
  // these rules from a sample of the requests.
  native: nativeHeaders,
  isSampled: true,
  compiler: () => new HeaderCompiler(),
}
