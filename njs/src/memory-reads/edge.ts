/**
 * Memory reads: nginx answers reads from its copy of the store in shared memory, without the agent. Only reads that
 * accept an older value (`?stale`, `?max_stale=`) are answered here.
 *
 *   agent on this host -- POST /apply --> edge-fill.ts -> batch.ts -> shared dict (shared-dict.ts)
 *   client -- GET /key/a?stale --> this file -> shared dict -> answer, or @raft_read: the agent answers
 *
 * The agent is asked whenever the cache cannot give exactly the agent's response: it is too old, is being filled, does
 * not hold the key's prefix, lacks a write that this nginx has acknowledged (pending.ts), or the client may not read
 * the key without a token (acl.ts).
 *
 * If only an acknowledged write is missing and no agent answers, gateway.ts sends the request here a second time
 * ($raft_fallback). It then gets the older value, which the client has accepted.
 *
 * The njs engine sets a script up anew for every request, and each function costs time even if it is not called. So the
 * usual read is answered by one function. All others go to handlers/any-read.ts, which is set up only then.
 */

import anyRead from './handlers/any-read.ts'
import {
  type Dict,
  INDEX_AT,
  INDEX_END,
  KNOWN_AT,
  KNOWN_END,
  NOTICE_MS,
  PARTLY_READY,
  READY,
  ROW_PREFIX,
  UNRESTRICTED,
  WATERMARK_KEY,
  WORDS_AT,
} from './shared-dict.ts'

/**
 * Answers the read of an existing text value, if the copy is fresh, no prefix is left out, all keys are public and no write is
 * pending. Must give the same response as `anyRead`.
 * @returns false, without having set a header, for every other read
 */
function answerUsualRead(r: NginxHTTPRequest): boolean {
  const variables = r.variables
  const key = variables.raft_usual_key
  const zones = ngx.shared
  if (!key || (zones.raft_pending as NgxSharedDict).size() > 0) return false
  // nginx's map cannot tell an empty header, which the agent refuses, from none.
  if (variables.http_x_raft_min_index !== undefined) return false
  if (variables.http_accept_language !== undefined && !variables.raft_no_page) return false
  const store = zones.raft_kv as unknown as Dict
  const mark = store.get(WATERMARK_KEY)
  const row = store.get(ROW_PREFIX + key)
  if (!mark || !row || store.get(WATERMARK_KEY) !== mark) return false
  const state = mark.slice(0, 2)
  if ((state !== READY && state !== PARTLY_READY) || row.slice(0, 1) !== 'u') return false
  const nodeEnd = mark.indexOf(UNRESTRICTED, WORDS_AT)
  const ageMs = Date.now() - +mark.slice(KNOWN_AT, KNOWN_END)
  if (nodeEnd < 0 || ageMs >= NOTICE_MS) return false
  if (!(ageMs >= 0 && ageMs <= +(variables.raft_max_stale as string))) return false
  const out = r.headersOut
  out['Content-Type'] = 'application/json'
  out['X-Raft-Index'] = `${+mark.slice(INDEX_AT, INDEX_END)}`
  out['X-Raft-Node'] = mark.slice(WORDS_AT, nodeEnd)
  out['X-Raft-Served-By'] = 'nginx'
  out['X-Raft-Staleness-Ms'] = `${ageMs}`
  const name = key.indexOf('%') < 0 ? key : decodeURIComponent(key)
  r.return(200, `{"${name}":${JSON.stringify(row.slice(row.indexOf('\n') + 1))}}`)
  return true
}

export default {
  get(r: NginxHTTPRequest): void {
    if (!answerUsualRead(r)) anyRead(r, 'key')
  },
  getKv: (r: NginxHTTPRequest): void => anyRead(r, 'kv'),
}
