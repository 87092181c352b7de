import { rememberTags } from '../cache-tags.ts'

/** `$raft_cache_tags`, for `proxy_no_cache`, which nginx reads when a response has arrived. '1' keeps it out of the cache. */
export default function noteTags(r: NginxHTTPRequest): string {
  const generation = (r.variables.raft_cache_generation as string).split('.')[1]
  if (generation === undefined) return '1'
  rememberTags(r, generation)
  return ''
}
