/**
 * Derives the trigger of a redirect, header or purge rule: a cheap condition on host, scheme and
 * path that holds for every request that the rule can match. The compiler writes the triggers into
 * nginx's configuration, so that njs runs only for requests that match at least one trigger. For
 * example, the pattern `~^/p/(\d+)$` gives the path prefix `/p/`.
 */

import { literalPart, literalStart } from '../../model/expressions/expression.ts'
import type { PathTrigger, Trigger } from '../../model/rules/compiled.ts'
import type { Pattern } from '../pattern.ts'
import { matchOptionsOf, type OrderedRule, storedRulePattern } from '../pattern-compiler.ts'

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
