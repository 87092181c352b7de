/**
 * Warns if, after a change, there would be more than 500 redirects, headers or purges whose regular
 * expressions begin with the same literal text. That text is the rule's "start", by which rules are
 * indexed. For each request whose path has this start, njs would compile and try all these
 * expressions.
 *
 * The leader keeps one `Reviewer` for each kind of rule, which checks changes of that kind.
 * `update` tells the reviewer about the stored rules, and `refusal` and `warning` check a change
 * before it is written. Both return a rule's id with a message (`RuleRefusal`), or null. The checks
 * are generators that can pause (`Work`), and each `yield` reports how much work was done.
 */
import type { Work } from '../../../lib/pure/work.ts'
import type { Reviewer, RuleRefusal } from '../../model/rules/kind.ts'
import { parsePattern } from '../pattern.ts'
import { indexedStartOf } from '../pattern-compiler.ts'

const EXPRESSIONS_PER_START_MAX = 500

/** Returns the host and literal start of a rule's regular expression, or null if it has none. */
function startOfExpression(id: string): string | null {
  // A `~` introduces a regular expression. The id of a purge may be a tag instead of a pattern.
  const pattern = id.includes('~') && !id.startsWith('tag:') ? parsePattern(id) : null
  return pattern?.type === 'expression' ? pattern.host + indexedStartOf(pattern) : null
}

export class ExpressionStartReviewer<Rule> implements Reviewer<Rule> {
  /** The ids of the stored rules, by the literal start of their regular expressions. */
  readonly #byStart = new Map<string, Set<string>>()
  readonly #next: Reviewer<Rule> | undefined

  /** @param next a further reviewer, which may refuse the changes */
  constructor(next?: Reviewer<Rule>) {
    this.#next = next
  }

  update(id: string, rule: Rule | null): void {
    this.#next?.update(id, rule)
    const start = startOfExpression(id)
    if (start === null) return
    const ids = this.#byStart.get(start) ?? new Set()
    if (rule === null) ids.delete(id)
    else ids.add(id)
    if (ids.size === 0) this.#byStart.delete(start)
    else this.#byStart.set(start, ids)
  }

  *refusal(changes: ReadonlyMap<string, Rule | null>): Work<RuleRefusal | null> {
    return this.#next === undefined ? null : yield* this.#next.refusal(changes)
  }

  *warning(changes: ReadonlyMap<string, Rule | null>): Work<RuleRefusal | null> {
    // For each start, `growth` has the number of added rules minus the number of removed rules, and
    // the id of the last added rule.
    const growth = new Map<string, { count: number; added: string }>()
    for (const [id, rule] of changes) {
      yield 0.1
      const start = startOfExpression(id)
      if (start === null) continue
      const existsNow = Boolean(this.#byStart.get(start)?.has(id))
      const existsAfter = rule !== null
      if (existsNow === existsAfter) continue
      const { count = 0, added = '' } = growth.get(start) ?? {}
      growth.set(
        start,
        rule === null ? { count: count - 1, added } : { count: count + 1, added: id },
      )
    }

    for (const [start, { count, added }] of growth) {
      if (count <= 0 || (this.#byStart.get(start)?.size ?? 0) + count <= EXPRESSIONS_PER_START_MAX)
        continue
      return [
        added,
        `each request for ${start}… would try over ${EXPRESSIONS_PER_START_MAX} regular expressions. Begin them with ^ and more plain text`,
      ]
    }
    return null
  }
}
