/** Reads the stored rules. */

import type { Context } from '../../cli/context.ts'
import { type ListedRule, PAGE_RULES_MAX, type RuleList } from '../../model/rules/api-types.ts'

const RULES = '/v1/rules'

export type Query = Partial<
  Record<'kind' | 'id' | 'search' | 'hits' | 'offset' | 'limit', string | undefined>
>

export function rulePage({ client }: Context, query: Query): Promise<RuleList> {
  const given = Object.entries(query).flatMap(([name, value]) =>
    value === undefined ? [] : `${name}=${encodeURIComponent(value)}`,
  )
  return client.get(`${RULES}?${given.join('&')}`)
}

/**
 * Reads all pages of a listing. By default no edge is asked for its hits, so a slow edge delays no
 * change.
 */
export async function listRules(context: Context, query: Query): Promise<ListedRule[]> {
  const rules: ListedRule[] = []
  for (;;) {
    const place = { offset: String(rules.length), limit: String(PAGE_RULES_MAX) }
    const page = await rulePage(context, { hits: 'members', ...query, ...place })
    rules.push(...page.rules)
    if (page.rules.length === 0 || rules.length >= page.total) return rules
  }
}
