/** Reads the stored rules for a command, through the agent's route `GET /v1/rules`. */

import type { Context } from '../../../cli/context.ts'
import { type ListedRule, PAGE_RULES_MAX, type RuleList } from '../../model/rules/api-types.ts'

const RULES_PATH = '/v1/rules'

export type Query = Partial<
  Record<'kind' | 'id' | 'search' | 'hits' | 'offset' | 'limit', string | undefined>
>

/**
 * Reads one page of rules. With `limit: '0'`, the page has no rules, and only the general fields,
 * such as the total and the state of nginx's memory.
 */
export function fetchRulePage({ client }: Context, query: Query): Promise<RuleList> {
  return client.get(pathWithQuery(RULES_PATH, query))
}

/**
 * Reads all pages of a listing. By default the hit counts include only the members, not the edges,
 * so that a slow edge does not delay a command.
 */
export async function listRules(context: Context, query: Query): Promise<ListedRule[]> {
  const rules: ListedRule[] = []
  for (;;) {
    const paging = { offset: String(rules.length), limit: String(PAGE_RULES_MAX) }
    const page = await fetchRulePage(context, { hits: 'members', ...query, ...paging })
    rules.push(...page.rules)
    if (page.rules.length === 0 || rules.length >= page.total) return rules
  }
}

export type QueryValues = Readonly<Record<string, string | number | boolean | undefined>>

export function pathWithQuery(path: string, query: QueryValues): string {
  const given = Object.entries(query).flatMap(([name, value]) =>
    value === undefined ? [] : `${name}=${encodeURIComponent(value)}`,
  )
  return `${path}?${given.join('&')}`
}
