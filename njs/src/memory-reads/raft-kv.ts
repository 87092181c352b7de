/**
 * For your own nginx scripts: reads the replicated store from nginx's shared memory. Reads are synchronous and need
 * no network, so they work in js_set, js_content, js_header_filter and js_access:
 *
 *   import kv from 'raft-kv.js'
 *   function pool(r) { return kv.get(`pool/${r.variables.host}`) || 'blue' }
 *
 * The responses are the last known state, however old: check `ageMs()` if that matters. Two calls may see two different
 * states, so keep values that belong together under one key.
 *
 * A restarted nginx has no copy of the store until its agent has sent one. Requests wait for it with:
 *
 *   js_import raft_kv from raft-kv.js;
 *   js_set $raft_no_copy raft_kv.noCopy;
 *   location / { if ($raft_no_copy) { js_content raft_kv.awaitCopy; break; } ... }
 */

import {
  canonicalKey,
  type Dict,
  hasAllRows,
  isCachedKey,
  ROW_PREFIX,
  textValue,
  WATERMARK_KEY,
  watermarkIndex,
  watermarkKnownAt,
} from './shared-dict.ts'

/**
 * The value of a key. Undefined if the key does not exist, its value is not text, or its prefix is not cached.
 *
 * Also undefined while this nginx has no copy of the store yet. Check `index() === 0` if your script has to treat that
 * differently, for example to refuse access.
 */
function get(key: string): string | undefined {
  const dict = store()
  const encodedKey = encode(key)
  if (dict === undefined || encodedKey === null) return undefined
  const mark = watermark(dict)
  if (mark === null || !isCachedKey(mark, encodedKey)) return undefined
  const row = dict.get(ROW_PREFIX + encodedKey)
  return row === undefined ? undefined : textValue(row)
}

/** The value of a key, parsed as JSON. Undefined as for `get`, or if the value is not valid JSON. */
function json(key: string): unknown {
  const text = get(key)
  if (text === undefined) return undefined
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** The log index up to which this nginx knows the store. 0: it has no copy yet. */
function index(): number {
  const mark = watermark(store())
  return mark === null ? 0 : watermarkIndex(mark)
}

/** Upper bound for the age of the data, ms. Infinity: unknown. */
function ageMs(): number {
  const mark = watermark(store())
  const knownAt = mark === null ? 0 : watermarkKnownAt(mark)
  const age = knownAt === 0 ? -1 : Date.now() - knownAt
  // A negative age means that the clock was set back, so the real age is unknown.
  return age >= 0 ? age : Number.POSITIVE_INFINITY
}

/** For `js_set $raft_no_copy`: '1' while this nginx has no copy of the store, else ''. */
function noCopy(): string {
  return index() === 0 ? '1' : ''
}

const WAIT_MS_MAX = 5000
const POLL_MS = 25

/** For `js_content`: holds the request until there is a copy, then lets nginx handle it anew. Answers 503 after 5 s. */
function awaitCopy(r: NginxHTTPRequest): void {
  const target = r.variables.request_uri as string
  // After an internal redirect nginx proxies the normalised path, so `/a%2Fb` would reach the upstream as `/a/b`.
  const isRepeatable = encodeURI(r.uri) === target.split('?')[0]
  const poll = (waitedMs: number): void => {
    if (!isRepeatable || waitedMs >= WAIT_MS_MAX) refuse(r)
    else if (index() === 0) setTimeout(() => poll(waitedMs + POLL_MS), POLL_MS)
    else {
      // nginx keeps the value of a variable across internal redirects.
      r.variables.raft_no_copy = ''
      r.internalRedirect(target)
    }
  }
  poll(0)
}

function refuse(r: NginxHTTPRequest): void {
  r.headersOut['Content-Type'] = 'text/plain'
  r.headersOut['Cache-Control'] = 'no-store'
  r.headersOut['Retry-After'] = '1'
  r.return(503, 'this gateway has no copy of the store yet\n')
}

/** Returns null if there is no complete copy. */
function watermark(dict: Dict | undefined): string | null {
  const mark = dict === undefined ? undefined : dict.get(WATERMARK_KEY)
  return hasAllRows(mark) ? mark : null
}

/** Returns null if the text has no UTF-8 form (a lone surrogate). */
function encode(key: string): string | null {
  try {
    return canonicalKey(encodeURIComponent(key))
  } catch {
    return null
  }
}

/** Undefined if nginx was rendered without `--edge-reads`. */
function store(): Dict | undefined {
  return ngx.shared?.raft_kv as unknown as Dict | undefined
}

export default { get, json, index, ageMs, noCopy, awaitCopy }
