/** Reads a request that a site's nginx has sent: who the visitor is, and what the state machine gets. No I/O. */
import { hash } from 'node:crypto'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { isSameOrigin } from '../../../../platform/http/foreign-pages.ts'
import { checkIdempotencyKey, parseMinIndex } from '../../../../platform/http/head.ts'
import { maxStaleOf, type ReadConsistency } from '../../../../platform/http/read-write.ts'
import { isRefusal, type Refusal, refuse } from '../../../../platform/http/reply.ts'
import { HOP_BY_HOP } from '../../../../server/http/hop-by-hop.ts'
import { isMachineReadRoute, isRead } from '../../../../server/http/page-requests.ts'
import {
  CORS_HEADER,
  FIELDS_HEADER,
  LIMITS_HEADER,
  SITE_HEADER,
  USER_HEADER,
} from '../../../../types/visitors.ts'
import type { NewRequest, PassedCaller } from '../../../shared/protocol.ts'

export interface Visit {
  /** The name of the machine. */
  readonly name: string
  /** The machine is asked as the site's access service. */
  readonly isAccess: boolean
  readonly kind: 'read' | 'write'
  /** This is null if any state of this node will do. */
  readonly consistency: ReadConsistency | null
  /** The request's body is still empty here. */
  readonly request: NewRequest
}

type Received = Pick<IncomingMessage, 'method' | 'url' | 'headers' | 'rawHeaders'>

const SITE = /^(\S+) (target|access) (\S+) (\S*) (https?:\/\/([\w.:[\]-]+))$/
/**
 * Paths such as `/open/../staff`, which the machine's URL parser and nginx might resolve differently. A visitor could bypass a
 * rule of the site.
 */
const AMBIGUOUS_PATH = /^(?!\/)|[\\#]|(?:\/|%2f)(?:\.|%2e){1,2}(?:\/|%2f|$)/i
const HIDDEN_HEADERS = new Set([
  ...HOP_BY_HOP,
  SITE_HEADER,
  USER_HEADER,
  CORS_HEADER,
  LIMITS_HEADER,
  FIELDS_HEADER,
])
/** Headers that may differ in a retry. Any other header may be a credential, so `credentialsOf` includes it. */
const VARYING_HEADER =
  /^(?:accept|content-|sec-|cf-(?!access)|cdn-|cloudfront-|fastly-|x-(?:amz-cf|azure|b3|datadog|envoy|raft|varnish))|^(?:b3|baggage|cache-control|forwarded|newrelic|pragma|prefer|priority|referer|user-agent|via|x-forwarded-for)$|\b(?:attempt|correlation|date|ip|request-?id|request-start|retry|timeout|timestamp|trace\w*)\b/

const BAD_HOST = refuse(400, 'BAD_HOST', 'the request needs a valid Host header')
const BAD_PATH = refuse(
  400,
  'BAD_PATH',
  'the path must not have "\\", "#", or a segment "." or ".."',
)
const FOREIGN_PAGE = refuse(
  403,
  'FOREIGN_PAGE',
  "a web page of another origin may not make changes here, unless the site's CORS settings allow that origin",
)

export function readVisit(received: Received): Visit | Refusal {
  const { method = 'GET', url = '', headers } = received
  const [, name, purpose, address = '', prefix = '', origin = '', host = ''] =
    SITE.exec(textOf(headers, SITE_HEADER) ?? '') ?? []
  if (name === undefined) return BAD_HOST
  const [path = ''] = url.split('?', 1)
  if (AMBIGUOUS_PATH.test(path)) return BAD_PATH
  const search = url.slice(path.length)
  const isAccess = purpose === 'access'
  const isSafe = isRead(received)
  if (!isSafe && isForeign(headers, host)) return FOREIGN_PAGE
  const consistency = consistencyOf(search, isAccess ? {} : headers)
  if (consistency !== null && isRefusal(consistency)) return consistency

  // A GET that counts, such as that of an access service, must count whatever key its visitor sends.
  const key = isSafe ? null : textOf(headers, 'idempotency-key')
  const badKey = checkIdempotencyKey(key)
  if (badKey !== null) return badKey
  const user = textOf(headers, USER_HEADER)
  const caller = {
    address,
    user: user && Buffer.from(user, 'latin1').toString(),
    token: null,
    site: { origin, prefix, accessFields: fieldsOf(isAccess, headers) },
  }
  const request = {
    method,
    path,
    search,
    headers: shownHeaders(received.rawHeaders),
    body: '',
    idempotencyKey: key && ownKey(key, caller, headers),
    author: key && credentialsOf(search, headers),
    mayWrite: true,
    followsLeader: true,
    caller,
  }
  const kind = isMachineReadRoute(received, { path: `/fsm/${name}${path}` }) ? 'read' : 'write'
  return { name, isAccess, kind, consistency, request }
}

function textOf(headers: IncomingHttpHeaders, name: string): string | null {
  return headers[name]?.toString() ?? null
}

function fieldsOf(isAccess: boolean, headers: IncomingHttpHeaders): string[] | undefined {
  return isAccess ? (textOf(headers, FIELDS_HEADER)?.match(/[^,]+/g) ?? []) : undefined
}

/** A browser sends a form to any site, with the visitor's cookies. CORS alone would only hide the response. */
function isForeign(headers: IncomingHttpHeaders, host: string): boolean {
  const page = { site: textOf(headers, 'sec-fetch-site'), origin: textOf(headers, 'origin'), host }
  return !isSameOrigin(page) && headers[CORS_HEADER] === undefined
}

function consistencyOf(
  search: string,
  headers: IncomingHttpHeaders,
): ReadConsistency | Refusal | null {
  const minIndex = parseMinIndex(headers['x-raft-min-index']?.toString())
  if (minIndex === null && !/consistent|max_stale/.test(search)) return null
  if (minIndex !== null && typeof minIndex !== 'number') return minIndex
  const query = new Map(new URLSearchParams(search))
  const maxStaleMs = maxStaleOf(query)
  if (maxStaleMs !== null && typeof maxStaleMs !== 'number') return maxStaleMs
  return { consistent: query.has('consistent'), minIndex, maxStaleMs }
}

function shownHeaders(raw: readonly string[]): string[] {
  const shown: string[] = []
  for (let at = 0; at < raw.length; at += 2) {
    const name = (raw[at] as string).toLowerCase()
    if (!HIDDEN_HEADERS.has(name)) shown.push(name, raw[at + 1] as string)
  }
  return shown
}

/**
 * Combines an `Idempotency-Key` with the visitor's identity, so that two visitors can use the same key. The address serves as
 * the identity only if there is no other, because it may change between two attempts. The machine's process may use a long key
 * alone: see `keysOf` in process/caller.ts.
 */
function ownKey(key: string, caller: PassedCaller, { authorization }: IncomingHttpHeaders): string {
  const { user, address } = caller
  if (user !== null) return digestOf([key, 'user', user])
  return digestOf(authorization ? [key, 'authorization', authorization] : [key, 'address', address])
}

/**
 * A hash of all that may identify the visitor to the machine. Several visitors may share an address or a password, and so a key.
 * If this hash differs from that of the first request, the visitor gets `KEY_REUSED` instead of another visitor's result.
 */
function credentialsOf(search: string, headers: IncomingHttpHeaders): string {
  // The relay adds `Connection: close`.
  const isOfWay = (name: string) => name === 'connection' && headers[name] === 'close'
  const names = Object.keys(headers).filter(name => !VARYING_HEADER.test(name) && !isOfWay(name))
  // The gateways of one host have different ports.
  const textFor = (name: string) =>
    /host$|^origin$/.test(name) ? textOf(headers, name)?.replace(/:\d+$/, '') : headers[name]
  return digestOf([search, ...names.sort().map(name => [name, textFor(name)])])
}

function digestOf(parts: readonly unknown[]): string {
  return hash('sha256', JSON.stringify(parts), 'base64url')
}
