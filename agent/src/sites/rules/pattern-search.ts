/**
 * Lets a search in the list of rules find the redirects and headers that apply to a URL. For
 * example, `GET /v1/rules?search=/docs/a` finds the rule `/docs/*`.
 */
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { isExpressionId, parsePattern } from './pattern.ts'

/**
 * Returns a test of whether a rule's pattern matches the URL or path `text`, or null if `text` is
 * neither. Like every search, the test ignores case. Patterns that are regular expressions never
 * match, because the agent does not run them for a search.
 */
export function patternTestForUrl(text: string): ((id: string) => boolean) | null {
  const sought = parsedOrNull(() => parsePattern(text))
  if (sought?.type !== 'exact') return null
  const url = sought.text.toLowerCase()
  const [path = ''] = url.split('?')

  return id => {
    if (isExpressionId(id)) return false
    const { host, type, text: written } = parsePattern(id)
    if (host !== '' && sought.host !== '' && host !== sought.host) return false
    const rulePath = written.toLowerCase()
    return type === 'prefix' ? path.startsWith(rulePath) : rulePath === path || rulePath === url
  }
}
