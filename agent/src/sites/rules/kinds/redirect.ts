/**
 * Defines the rule kind `redirect`: its schema, its validation, and how it is compiled for nginx.
 * The id of a rule is a pattern of URLs (../pattern.ts), and `to` is its target:
 *
 *     raft-nginx redirect set '/docs/*' 'https://docs.example/$1' --status 302
 *
 * In nginx, njs/src/rules/handlers/redirect-to.inner.ts builds the `Location` header.
 */

import { z } from 'zod'
import type { RedirectAction } from '../../../types/njs-types.ts'
import { parsedBy, type RuleKind } from '../../model/rules/kind.ts'
import { ExpressionStartReviewer } from '../expressions/alike.ts'
import {
  captureFault,
  escapeUrl,
  PATTERN_ID_SCHEMA,
  type Pattern,
  parsePattern,
} from '../pattern.ts'
import {
  expressionFault,
  expressionWarnings,
  ORDERED_FIELDS,
  PatternCompiler,
  patternTestForUrl,
  patternTrigger,
  schemeNote,
  withOrder,
} from '../pattern-compiler.ts'
import { mayOverlap, PATTERN_SITE_SCOPE } from '../pattern-rights.ts'
import { certainPlaceholderFault, targetPlaceholderMessage } from '../placeholders.ts'
import { splitTarget } from '../redirect-loops/browser.ts'
import { LoopReviewer } from '../redirect-loops/loops.ts'

/** Validates and normalizes a target: a path or a URL, with captures only after the host. */
function parseTarget(target: string): string {
  const [origin, rest] = splitTarget(target)
  const [variable] = /\$[a-z_{]\w*/i.exec(rest) ?? []
  if (variable !== undefined) {
    throw new Error(`${variable} is not supported; use $0 to $9, or %24 for a dollar sign`)
  }

  if (origin === '') {
    if (/^(?:\/(?!\/)|\$\d)/.test(rest)) return escapeUrl(rest)
    throw new Error('must begin with a single / or with https://')
  }

  if (/[/.:-]$/.test(origin) || origin.includes('@') || !URL.canParse(origin)) {
    throw new Error('must have a valid host name, without captures')
  }
  return new URL(origin).origin + escapeUrl(rest)
}

const STATUSES = [301, 302, 303, 307, 308] as const

const schema = z.strictObject({
  to: parsedBy(parseTarget).describe('a path or URL; $1 to $9 are captures, $0 is the whole path'),
  status: z.literal(STATUSES, 'must be 301, 302, 303, 307 or 308').default(301),
  dropQuery: z.boolean().optional().describe("do not pass the request's query on"),
  ...ORDERED_FIELDS,
})
type Redirect = z.output<typeof schema>

/**
 * Returns an error if a rule matches its own target. For example, `/docs/*` to `/docs/v2/$1` would
 * make the path longer for ever. `LoopReviewer` finds the loops of several rules.
 */
function loopFault({ type, text }: Pattern, { to, dropQuery }: Redirect): string | null {
  const grows = type === 'prefix' && to.startsWith(text) && /\$\d/.test(to)
  const stays = type === 'exact' && !dropQuery && (to === text || to.startsWith(`${text}?`))
  return grows || stays
    ? `the target ${to} matches the rule again, so visitors would be redirected in a loop`
    : null
}

export const REDIRECT: RuleKind<Redirect> = {
  name: 'redirect',
  id: PATTERN_ID_SCHEMA,
  schema: schema.meta({ id: 'RedirectRule', description: 'Redirects matching requests.' }),
  // njs applies redirects after headers, bans and maintenance, which have a lower `order` here.
  // `variable` names the nginx variable that runs this kind's handler alone.
  step: { order: 50, statuses: STATUSES, variable: 'raft_do_move' },
  // These rules must leave 10 % of nginx's shared memory free for more urgent rules.
  leavesFree: 0.1,
  // A token with the scope `site:NAME` may manage the rules for that host. A token with a
  // `redirect:` scope may read all redirects.
  scope: PATTERN_SITE_SCOPE,
  readers: ['redirect'],
  // The order of two redirects matters only if one request can match both.
  rivals: mayOverlap,
  summary: (rule, id) => `${rule.status} to ${rule.to}${schemeNote(rule, id)}`,
  // The leader gives a new rule its position among the redirects, which is the rule's `order`.
  complete: withOrder,
  // `typedFault` checks only what a user has typed, and no stored rules. It refuses a target with
  // another tool's placeholder, such as `:splat`.
  typedFault: ({ to }, id) => certainPlaceholderFault(String(to), id),
  warnings: (rule, id) => [
    ...expressionWarnings(rule, id),
    ...[targetPlaceholderMessage(rule.to) ?? []].flat(),
  ],
  // `fault` returns why a rule is invalid, or null.
  fault(rule, id) {
    const pattern = parsePattern(id)
    return (
      expressionFault(pattern, rule) ?? captureFault(pattern, rule.to) ?? loopFault(pattern, rule)
    )
  },
  // The reviewers see all redirects together. They warn if too many regular expressions begin with
  // the same text, and refuse loops.
  reviewer: () => new ExpressionStartReviewer<Redirect>(new LoopReviewer()),
  // A search for a URL finds the rules that match it.
  covering: patternTestForUrl,
  // In the static configuration, each rule has a trigger: a cheap condition on host and path. njs
  // runs only for requests that match a trigger.
  native: ({ rules }) => ({ triggers: [...rules].map(([id, rule]) => patternTrigger(id, rule)) }),
  // njs gets the status, the target's origin, the rest of the target, and whether to drop the
  // query.
  compiler: () =>
    new PatternCompiler(
      'redirect',
      ({ status, to, dropQuery }: Redirect): RedirectAction => [
        status,
        ...splitTarget(to),
        dropQuery ? 1 : 0,
      ],
    ),
}
