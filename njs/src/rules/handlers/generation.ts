import { tagGeneration } from '../cache-tags.ts'
import { countHit } from '../memory.ts'
import matchesOf from '../patterns.ts'
import type { Match } from '../request.ts'
import { knowsNothing, rowsOf } from '../rows.ts'

/** `$raft_cache_generation`: that of the newest purge of this URL, a dot, and that of its tags. */
export default function generation(r: NginxHTTPRequest): string {
  // Any page may have been purged, so this key finds none.
  if (knowsNothing(r)) return r.variables.request_id as string
  const rows = rowsOf(r, 'purge')
  const head = rows('purge')
  if (head === undefined) return '0.0'
  let newest = 0
  const matches = matchesOf<number>(r, ['purge', head.slice(0, 6), rows], requestedPath(r)) ?? []
  for (let at = matches.length - 1; at >= 0; at--) {
    const match = matches[at] as Match<number>
    countHit('purge', match[1])
    if (match[4] > newest) newest = match[4]
  }
  return `${newest}.${head.length > 6 ? tagGeneration(r, rows, head.slice(6)) : 0}`
}

/** The path that the client asked for, normalised. `$uri` may have been rewritten by now, to /index.php for example. */
function requestedPath(r: NginxHTTPRequest): string {
  const target = r.variables.request_uri as string
  // As in `$uri`, which the purges of a site compare, a fragment ends the path too.
  const path = before('#', before('?', target))
  if (path.indexOf('%') < 0 && path.indexOf('/.') < 0 && path.indexOf('//') < 0) return path
  const decode = (escapes: string) => Buffer.from(escapes.replace(/%/g, ''), 'hex').toString()
  const segments = path.replace(/(?:%[\da-f]{2})+/gi, decode).split('/')
  const kept: string[] = []
  segments.forEach((segment, at) => {
    if (segment === '..') kept.pop()
    if (segment !== '' && segment !== '.' && segment !== '..') kept.push(segment)
    else if (at === segments.length - 1) kept.push('')
  })
  return `/${kept.join('/')}`
}

function before(mark: string, text: string): string {
  const end = text.indexOf(mark)
  return end < 0 ? text : text.slice(0, end)
}
