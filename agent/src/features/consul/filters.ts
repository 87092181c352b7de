import { isRefusal, type Refusal, refuse } from '../../http/reply.ts'

/** Matches `Node == "node1"` or `Node != node1`. */
const COMPARISON = /^\s*([A-Za-z]+)\s*(==|!=)\s*(?:"([^"\\]*)"|`([^`]*)`|([A-Za-z0-9_]+))\s*$/

/**
 * Returns the items that `?filter=` selects. Only a comparison of one text field is supported.
 * Other filters are refused, because a wrong list would do harm.
 */
export function applyFilter(
  items: readonly object[],
  query: ReadonlyMap<string, string>,
): readonly object[] | Refusal {
  const filter = query.get('filter')
  if (!filter) return items
  const [, field = '', operator, ...texts] = COMPARISON.exec(filter) ?? []
  const wanted = texts.find(text => text !== undefined)
  const values = items.map(item => new Map<string, unknown>(Object.entries(item)).get(field))
  const isKnown = values.length > 0 && values.every(value => typeof value === 'string')
  if (wanted === undefined || !isKnown) {
    const detail = 'Invalid filter: only a single comparison is supported, such as Node == "node1"'
    return refuse(400, 'NOT_SUPPORTED', detail)
  }
  return items.filter((_, at) => (values[at] === wanted) === (operator === '=='))
}

/**
 * Like `applyFilter`, for nodes and services, which `?node-meta=` filters too. No node here has
 * metadata, so that parameter selects none.
 */
export function applyNodeFilters(
  items: readonly object[],
  query: ReadonlyMap<string, string>,
): readonly object[] | Refusal {
  const selected = applyFilter(items, query)
  return isRefusal(selected) || !query.get('node-meta') ? selected : []
}
