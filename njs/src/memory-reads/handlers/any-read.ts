/** Answers every kind of memory read, or passes it to the agent. edge.ts has the overview. */

import { mayAnswer, sendsToken } from '../acl.ts'
import { metadataOf, rawValue, rowJson, setKvHeaders, setRawHeaders } from '../consul-row.ts'
import { notedIndex } from '../noted-file.ts'
import { highestPending, pendingZone, storeZone } from '../pending.ts'
import {
  type CachedRead,
  canonicalKey,
  hasIndex,
  readCached,
  textValue,
  WATERMARK_KEY,
  watermarkIndex,
} from '../shared-dict.ts'

/** A longer key that is not in the cache may be invalid: only the agent checks that. */
const MISS_LENGTH_MAX = 128
/** A path segment `.` or `..`: the agent refuses such keys. */
const DOT_SEGMENT = /(?:^|%2F)\.\.?(?:$|%2F)/
const INDEX = /^[0-9]{1,15}$/
/** Headers with which the agent may answer a read of Consul's API with an error or 304. */
const NEEDS_AGENT = ['If-None-Match', 'X-Consul-Namespace', 'X-Consul-Partition']

/** Sets the headers and returns the body. Returns null, without setting headers, if the agent has to answer. */
type Answer = (r: NginxHTTPRequest, encodedKey: string, found: CachedRead) => string | Buffer | null

export default function anyRead(r: NginxHTTPRequest, api: 'key' | 'kv'): void {
  if (api === 'key') get(r)
  else getKv(r)
}

/** `GET /key/<key>?stale` or `?max_stale=` */
function get(r: NginxHTTPRequest): void {
  serve(r, {
    location: '@raft_edge',
    path: '/key/',
    maxAge: r.variables.raft_max_stale,
    answer: keyAnswer,
  })
}

/** `GET /v1/kv/<key>?stale` or `?max_stale=`, also with `raw` */
function getKv(r: NginxHTTPRequest): void {
  serve(r, {
    location: '@raft_edge_kv',
    path: '/v1/kv/',
    maxAge: r.variables.raft_kv_max_stale,
    answer: kvAnswer,
  })
}

interface Route {
  /** the named location that runs this route */
  readonly location: string
  /** the path before the key */
  readonly path: string
  /** ms */
  readonly maxAge: string | undefined
  readonly answer: Answer
}

function serve(r: NginxHTTPRequest, route: Route): void {
  const headers = r.headersIn
  const header = headers['X-Raft-Min-Index']
  const requested = header !== undefined && INDEX.test(header) ? Number(header) : 0
  const written = Math.max(notedIndex(r), highestPending(pendingZone()))
  if (header !== undefined && !INDEX.test(header)) {
    // nginx would drop an empty header, and the agent could not refuse it.
    askAgent(r, header === '' ? '""' : header)
    return
  }
  const encodedKey =
    r.variables.raft_plain_key || keyOfTarget(r.variables.request_uri as string, route)
  const maxAgeMs = +(route.maxAge as string)
  const need = { maxAgeMs: maxAgeMs, minIndex: requested, now: Date.now }
  const found = readCached(storeZone(), encodedKey, need)
  const isAllowed = found !== null && mayAnswer(found.open, encodedKey, sendsToken(headers))
  const isUsable = isAllowed && isPlainRead(r) && (found.index >= written || isLastResort(r, route))
  const body = isUsable ? route.answer(r, encodedKey, found) : null
  if (body === null) askAgent(r, String(Math.max(requested, written, cachedIndex())))
  else r.return(200, body)
}

function keyOfTarget(target: string, route: Route): string {
  return canonicalKey(target.slice(route.path.length, target.indexOf('?')))
}

/** Whether the request has come back because no agent answers. The first time, this arranges for it to come back. */
function isLastResort(r: NginxHTTPRequest, route: Route): boolean {
  const fallback = r.variables.raft_fallback
  if (fallback === '') r.variables.raft_fallback = route.location
  return fallback === 'used'
}

function setHeaders(out: NginxHeadersOut, found: CachedRead): void {
  out['Content-Type'] = 'application/json'
  out['X-Raft-Index'] = String(found.index)
  out['X-Raft-Node'] = found.node
  out['X-Raft-Served-By'] = 'nginx'
  out['X-Raft-Staleness-Ms'] = String(found.ageMs)
}

/**
 * The index that clients of this nginx may have seen. The agent must not answer with an older state: shortly after a
 * restart it can be behind the cache.
 */
function cachedIndex(): number {
  const mark = storeZone().get(WATERMARK_KEY)
  return hasIndex(mark) ? watermarkIndex(mark) : 0
}

/** nginx evaluates these headers itself, and would replace the script's response by a 304 or its own page for 412. */
function mayFailCondition(headers: NginxHeadersIn): boolean {
  const match = headers['If-Match']
  if (match !== undefined && match !== '*') return true
  return headers['If-None-Match'] === '*' || headers['If-Unmodified-Since'] !== undefined
}

function isPlainRead(r: NginxHTTPRequest): boolean {
  const headers = r.headersIn
  if ((r.method !== 'GET' && r.method !== 'HEAD') || mayFailCondition(headers)) return false
  // The agent knows which pages of other origins may see the response.
  if (headers.Origin !== undefined) return false
  // It also knows under which host names a browser may read.
  if (headers['Accept-Language'] !== undefined && !r.variables.raft_no_page) return false
  // The agent decides what to do with a read that has a body.
  const length = headers['Content-Length']
  return (length === undefined || length === '0') && headers['Transfer-Encoding'] === undefined
}

/** Must equal the agent's response byte for byte. A missing key is answered with an empty value. */
function keyAnswer(r: NginxHTTPRequest, encodedKey: string, found: CachedRead): string | null {
  if (found.row === undefined && !canBeKey(encodedKey)) return null
  const value = found.row === undefined ? '' : textValue(found.row)
  const key = decodeKey(encodedKey)
  if (value === undefined || key === null) return null
  setHeaders(r.headersOut, found)
  return `{${JSON.stringify(key)}:${JSON.stringify(value)}}`
}

/** For a missing key the agent has to answer: the 404 needs an index that is not in the cache. */
function kvAnswer(
  r: NginxHTTPRequest,
  encodedKey: string,
  found: CachedRead,
): string | Buffer | null {
  const row = found.row
  const metadata = row === undefined ? null : metadataOf(row)
  if (
    row === undefined ||
    metadata === null ||
    NEEDS_AGENT.some(name => r.headersIn[name] !== undefined)
  ) {
    return null
  }
  const raw = /(?:^|&)raw/.test(r.variables.args || '')
  const key = raw ? '' : decodeKey(encodedKey)
  if (key === null) return null
  const out = r.headersOut
  setHeaders(out, found)
  setKvHeaders(out, metadata, found.ageMs)
  if (!raw) return `[${rowJson(key, row, metadata)}]`
  setRawHeaders(out, metadata)
  return rawValue(row)
}

/** Returns null if the key is not valid UTF-8. */
function decodeKey(encodedKey: string): string | null {
  try {
    return decodeURIComponent(encodedKey)
  } catch {
    return null
  }
}

function canBeKey(encodedKey: string): boolean {
  return encodedKey.length <= MISS_LENGTH_MAX && !DOT_SEGMENT.test(encodedKey)
}

/** @param minIndex the agent waits until it has applied this log index; 0: any state will do */
function askAgent(r: NginxHTTPRequest, minIndex: string): void {
  r.variables.raft_min_index = minIndex === '0' ? '' : minIndex
  r.internalRedirect('@raft_read')
}
