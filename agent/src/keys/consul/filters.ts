/**
 * Applies Consul's query parameters `filter` and `node-meta` to the lists of members, nodes and
 * services that `agent-routes.ts` returns.
 */

import { isRefusal, type Refusal, refuse } from '../../platform/http/reply.ts'

/** Matches `Node == "node1"` or `Node != node1`. */
const COMPARISON = /^\s*([A-Za-z]+)\s*(==|!=)\s*(?:"([^"\\]*)"|`([^`]*)`|([A-Za-z0-9_]+))\s*$/

/**
 * Returns the items that `?filter=` selects. Only a comparison of one text field is supported. Other filters are
 * refused, because a client would mistake an unfiltered list for the result of its filter.
 */
export function applyFilter(
  items: readonly object[],
  query: ReadonlyMap<string, string>,
): readonly object[] | Refusal {
  const filter = query.get('filter')
  if (!filter) return items

  // The value may be in double quotes, in backticks or bare, so one of three groups has it.
  const [, field = '', operator, ...texts] = COMPARISON.exec(filter) ?? []
  const operand = texts.find(text => text !== undefined)
  const values = items.map(item => new Map<string, unknown>(Object.entries(item)).get(field))
  const isTextField = values.length > 0 && values.every(value => typeof value === 'string')
  if (operand === undefined || !isTextField) {
    const detail = 'Invalid filter: only a single comparison is supported, such as Node == "node1"'
    return refuse(400, 'NOT_SUPPORTED', detail)
  }

  const selectsEqual = operator === '=='
  return items.filter((_, position) => (values[position] === operand) === selectsEqual)
}

/**
 * Like `applyFilter`, for nodes and services, which `?node-meta=` filters too. No node here has
 * metadata, so the result is empty if `?node-meta=` is given.
 */
export function applyNodeFilters(
  items: readonly object[],
  query: ReadonlyMap<string, string>,
): readonly object[] | Refusal {
  const selected = applyFilter(items, query)
  return isRefusal(selected) || !query.get('node-meta') ? selected : []
}
