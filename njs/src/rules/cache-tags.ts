/**
 * Purges by tag. A cache key is needed before the response shows its tags, so each gateway remembers for each URL under
 * which generation it has cached the page, and its tags: `1798170000000000 product-7 prices`.
 *
 * A page gets the newest generation of all tags if one of its own tags is newer than the page, or if nothing is remembered.
 * Whatever is cached under that generation was fetched after every purge. So forgetting costs a fetch, and no more.
 */
import { clearZone } from '../clear-zone.ts'
import { countHit } from './memory.ts'
import type { Rows } from './rows.ts'

/** nginx logs every allocation that fails. */
const RESERVE_BYTES = 64 * 1024

/** Undefined without shared memory: a purge of any tag then renews all pages. */
function pagesZone(): NgxSharedDict<string> | undefined {
  return ngx.shared?.raft_cache_tags as NgxSharedDict<string> | undefined
}

function urlOf(r: NginxHTTPRequest): string {
  return `${r.variables.scheme}:${r.variables.host}${r.variables.request_uri}`
}

export function tagGeneration(r: NginxHTTPRequest, rows: Rows, newest: string): string {
  const known = pagesZone()?.get(urlOf(r))?.split(' ')
  if (known === undefined) return newest
  let generation = known[0] as string
  for (let at = 1; at < known.length; at++) {
    const purged = rows(`purge tag:${known[at]}`)
    if (purged === undefined) continue
    countHit('purge', `tag:${known[at]}`)
    if (Number(purged) > Number(known[0])) generation = newest
  }
  return generation
}

export function rememberTags(r: NginxHTTPRequest, generation: string): void {
  const pages = pagesZone()
  if (pages === undefined) return
  const url = urlOf(r)
  const sent = `${r.variables.upstream_http_cache_tag ?? ''} ${r.variables.upstream_http_surrogate_key ?? ''}`
  // The variants of a page share their URL, so the tags of one generation add up.
  const known = pages.get(url)?.split(' ')
  const earlier = known?.[0] === generation ? known.slice(1) : []
  const added = sent
    .toLowerCase()
    .split(/[\s,]+/)
    .filter(tag => tag !== '' && earlier.indexOf(tag) < 0)
  try {
    if (pages.freeSpace() < RESERVE_BYTES) clearZone(pages)
    pages.set(url, [generation].concat(earlier, added).join(' '))
  } catch {
    pages.delete(url)
  }
}
