import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { parsePattern } from './pattern.ts'

/**
 * Implements `RuleKind.covering` for a URL or path. Like every search it ignores case. The agent
 * runs no regular expressions for it.
 */
export function coveringPatterns(text: string): ((id: string) => boolean) | null {
  const sought = parsedOrNull(() => parsePattern(text))
  if (sought?.type !== 'exact') return null
  const url = sought.text.toLowerCase()
  const [path = ''] = url.split('?')
  return id => {
    if (id.includes('~')) return false
    const { host, type, text: written } = parsePattern(id)
    if (host !== '' && sought.host !== '' && host !== sought.host) return false
    const own = written.toLowerCase()
    return type === 'prefix' ? path.startsWith(own) : own === path || own === url
  }
}
