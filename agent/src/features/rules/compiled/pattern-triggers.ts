/** Describes the requests that a redirect or header rule may match. */

import { literalPart, literalStart } from '../../../model/expressions/expression.ts'
import type { PathTrigger, Trigger } from '../../../model/rules/compiled.ts'
import type { Pattern } from '../pattern.ts'
import { comparisonOf, type OrderedRule, patternOf } from '../pattern-compiler.ts'

export function patternTrigger(id: string, rule: OrderedRule): Trigger {
  const pattern = patternOf(id, rule)
  const fields = pattern.scheme === '' ? undefined : ([['raft_scheme', pattern.scheme]] as const)
  return { host: pattern.host || undefined, fields, path: pathOf(pattern, rule) }
}

function pathOf(pattern: Pattern, rule: OrderedRule): PathTrigger | undefined {
  const { type, text } = pattern
  const { ignoreCase, isEncoded } = comparisonOf(pattern, rule)
  if (type !== 'expression') {
    return { type, text: decodeURIComponent(text.split('?', 1)[0] ?? ''), ignoreCase }
  }
  const start = literalStart(text)
  if (start.length > 1) return { type: 'prefix', text: start, ignoreCase }
  // nginx never gets the expression itself: it might refuse it.
  return isEncoded ? undefined : { type: 'part', text: literalPart(text), ignoreCase }
}
