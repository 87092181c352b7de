/**
 * The cache of a site. nginx looks a request up before it knows the response, so each URL has two entries:
 *
 *     requests without credentials   whatever the servers or the default time allow
 *     requests with credentials      only responses with `public` or `s-maxage` (RFC 9111, 3.5)
 *
 * What must never happen: a visitor gets a response that was made for the credentials of another, or the guests' response in
 * place of their own.
 */
import { hash } from 'node:crypto'
import {
  credentialHeadersOf,
  defaultCacheTime,
  hasUnnamedVisitors,
} from '../../../model/sites/credentials.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteContext } from './context.ts'
import { type Lines, when, word } from './words.ts'

/** The values of all credential headers. */
const CREDENTIALS = '$rn_cw'
/** 1 or empty. */
const HAS_CREDENTIALS = '$rn_cp'
export const NOT_STORED = '$rn_cn'

const RESPONSE = '$upstream_http_cache_control|$upstream_http_expires|$upstream_http_content_type'
const NOT_PUBLIC = '~*^1[|](?!(?:[^|]*,)? *(?:public *[,|]|s-maxage=))'
/** It would be stored for the default time, and never ends. */
const BARE_EVENT_STREAM = '~^[|][|][|]text/event-stream'
/** The response headers that say whether a response may be stored, and for whom. */
const DECIDING_HEADERS = /^(?:Set-Cookie|Cache-Control|Expires|Vary)$/i

/** For the http level. Files from `site show --nginx` define these variables too, so a new meaning needs a new name. */
export const CACHE_MAPS: Lines = [
  // The compiler may test these lines without the sites that set the variable.
  `map "" ${CREDENTIALS} { }`,
  `map ${CREDENTIALS} ${HAS_CREDENTIALS} { volatile; "" ""; default 1; }`,
  `map "${HAS_CREDENTIALS}|${RESPONSE}" ${NOT_STORED} { volatile; "${NOT_PUBLIC}" 1; "${BARE_EVENT_STREAM}" 1; }`,
]

export function cacheLines(place: SiteLocation, { cacheZone, inherited }: SiteContext): Lines {
  const { access, cacheShared } = place
  const time = defaultCacheTime(place)
  const credentials = hasUnnamedVisitors(place) ? '1' : variablesOf(credentialHeadersOf(place))
  const identityHeaders = cacheShared ? [] : (access?.service?.headers ?? [])
  const identity = identityHeaders.map((_, at) => ` $rn_a${at}`).join('')
  // What was stored under another definition of credentials, also by an earlier release, may be personal. It is never found again.
  const policy = hash('sha256', [credentials, ...identityHeaders].join()).slice(0, 8)
  // The servers may build links from the port in `Host`, which `$host` does not have.
  const url = '$raft_scheme://$host$request_uri $http_host'
  const never = cacheShared ? '' : '$http_authorization '
  return [
    `set ${CREDENTIALS} "${credentials}";`,
    'proxy_buffering on;',
    `proxy_cache ${cacheZone};`,
    `proxy_cache_key "${policy}:${HAS_CREDENTIALS}:$raft_cache_generation:$raft_pool_name:${url}${identity}";`,
    ...when(time, `proxy_cache_valid ${time};`),
    ...overridingLines(inherited, time !== null),
    'proxy_cache_revalidate on;',
    ...when(!cacheShared, 'proxy_cache_bypass $http_authorization;'),
    `proxy_no_cache ${never}${NOT_STORED} $raft_cache_tags;`,
  ]
}

/** Overrides the lines of the operator's `http {}` that would store a personal response, or store it under the wrong key. */
function overridingLines(inherited: SiteContext['inherited'], hasTime: boolean): Lines {
  const ignored = inherited.get('proxy_ignore_headers') ?? []
  const stillIgnored = ignored.filter(name => !DECIDING_HEADERS.test(name))
  // The directive needs an argument. This one does not affect the cache.
  const names = stillIgnored.map(word).join(' ') || 'X-Accel-Charset'
  return [
    ...when(!hasTime && inherited.has('proxy_cache_valid'), 'proxy_cache_valid any 0;'),
    ...when(stillIgnored.length < ignored.length, `proxy_ignore_headers ${names};`),
    ...when(inherited.has('proxy_cache_methods'), 'proxy_cache_methods GET HEAD;'),
    ...when(inherited.has('proxy_cache_convert_head'), 'proxy_cache_convert_head on;'),
  ]
}

function variablesOf(headers: readonly string[]): string {
  const variables = headers.map(name => `$http_${name.toLowerCase().replaceAll('-', '_')}`)
  return [...new Set(variables)].sort().join('')
}
