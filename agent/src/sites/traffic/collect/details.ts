/**
 * Decodes the fields of a traffic log line, and parses its details field: values such as the
 * host name, the method and the state of nginx's limits. `DETAILS` in nginx/render/traffic.ts lists
 * them in order. They are separated by `"`.
 *
 * The details also show whether a backend broke off its response. nginx has no variable for that:
 * `$request_completion` is still `OK`, since nginx has sent all that it got, and is empty only if
 * the visitor has left. So a break is inferred in one of three ways, depending on the kind of
 * response:
 *
 *     with Content-Length      fewer bytes were sent
 *     compressed by nginx      there is no `$gzip_ratio`, which the end of the body sets
 *     chunked by the backend   not even a last chunk has arrived
 *
 * One case cannot be detected: a response that has no Content-Length, is not compressed by nginx,
 * and breaks off after its first bytes.
 */
import type { Count } from '../../../types/njs-types.ts'

/**
 * The separator between the values. It cannot occur inside a value, because nginx escapes it there.
 */
export const DETAILS_SEPARATOR = '"'
/**
 * An attempt is one try of a request on a backend. This matches the separator between attempts in
 * `$upstream_addr` and similar variables.
 */
export const ATTEMPT_SEPARATOR = /, | : /
/** The index of `$request_completion` among the values. The earlier values describe the body. */
const COMPLETION_INDEX = 8
const LAST_CHUNK = '0\r\n\r\n'

export interface Details {
  /** The requested host name. Empty for a TCP or UDP site, whose lines have no details. */
  readonly name: string
  /** Empty for a TCP or UDP site, and for a request that nginx could not read. */
  readonly method: string
  readonly hasVisitorLeft: boolean
  /**
   * Whether the backend broke off the body. This is meaningful only if `hasBackendBody` is true for
   * the response.
   */
  readonly isBrokenOff: boolean
  /** The value of `$upstream_connect_time`. Null for a TCP or UDP site. */
  readonly connectTimes: string | null
  /** The limit in nginx that has refused the request. */
  readonly limitedBy: 'limit_conn' | 'limit_req' | 'upload space' | null
}

const NO_DETAILS: Details = {
  name: '',
  method: '',
  hasVisitorLeft: false,
  isBrokenOff: false,
  connectTimes: null,
  limitedBy: null,
}

/**
 * Parses all details.
 * @param field the field of the log line that begins with `$upstream_response_time`
 */
export function parseDetails(field: string): Details {
  const values = field.split(DETAILS_SEPARATOR)
  const [completion, connectTimes = '', limitConnStatus, limitReqStatus, , , nameAndMethod] =
    values.slice(COMPLETION_INDEX)
  if (nameAndMethod === undefined) return NO_DETAILS
  const [name = '', method = ''] = nameAndMethod.split(' ')
  const rateLimit = limitReqStatus === 'REJECTED' ? 'limit_req' : null
  return {
    name,
    method,
    hasVisitorLeft: completion !== 'OK',
    isBrokenOff: method !== 'HEAD' && completion === 'OK' && isBodyTruncated(values),
    connectTimes,
    limitedBy: limitConnStatus?.startsWith('REJECTED')
      ? connectionLimitOf(limitConnStatus)
      : rateLimit,
  }
}

/**
 * Says whether the limit on connections or the limit on upload space has refused a request. Both use `limit_conn`, so
 * both log `REJECTED`. Only the limit on upload space has a date appended to that word, so a status with a digit means
 * upload space.
 */
function connectionLimitOf(status: string): Details['limitedBy'] {
  return /\d/.test(status) ? 'upload space' : 'limit_conn'
}

/**
 * The end of the details field: the rule hits, the host name and the method. Consecutive requests
 * mostly have the same ending, so second.ts reuses the parsed result.
 */
export interface DetailsEnding {
  /** The raw text, with its leading separator. It is empty for a TCP or UDP site. */
  readonly text: string
  readonly name: string
  readonly isGet: boolean
  /** The values of `$raft_hits` and `$raft_purged`, for `parseRuleHits`. */
  readonly hits: string
}

/** Extracts the last three values of the details field, without splitting all of it. */
export function parseDetailsEnding(field: string): DetailsEnding {
  const nameStart = field.lastIndexOf(DETAILS_SEPARATOR) + 1
  if (nameStart === 0) return { text: '', name: '', isGet: false, hits: '' }
  const start = field.lastIndexOf(
    DETAILS_SEPARATOR,
    field.lastIndexOf(DETAILS_SEPARATOR, nameStart - 2) - 1,
  )
  return {
    text: field.slice(start),
    name: field.slice(nameStart, Math.max(nameStart, field.indexOf(' ', nameStart))),
    isGet: field.endsWith(' GET'),
    hits: field.slice(start + 1, nameStart - 1),
  }
}

/**
 * Returns `parseDetails(field).isBrokenOff`. In most responses, the number of sent bytes equals the
 * Content-Length. That case is recognized without parsing the whole field.
 */
export function isBrokenOff(field: string): boolean {
  const sentStart = field.indexOf(DETAILS_SEPARATOR) + 1
  const lengthStart = field.indexOf(DETAILS_SEPARATOR, sentStart) + 1
  const isWhole = field.startsWith(field.slice(sentStart, lengthStart), lengthStart)
  return !isWhole && parseDetails(field).isBrokenOff
}

/**
 * Whether the response has a body that came from a backend. That is certain only for a 2xx status:
 * with other statuses there is no body, or nginx may have replaced it with an error page.
 */
export function hasBackendBody(status: number, attempts: number): boolean {
  return attempts > 0 && status >= 200 && status < 300 && status !== 204 && status !== 205
}

/** Applies the three tests from the top of this file. */
function isBodyTruncated(values: readonly string[]): boolean {
  const [, sentBytes, contentLength, gzipRatio, encoding, backendEncoding] = values
  const transferEncoding = values[6]
  const receivedBytes = values[7] ?? ''
  if (contentLength !== '-') return Number(sentBytes) < Number(contentLength)
  if (encoding === 'gzip' && backendEncoding === '-') return gzipRatio === '-'
  return (
    transferEncoding === 'chunked' &&
    Number(receivedBytes.split(ATTEMPT_SEPARATOR).at(-1)) < LAST_CHUNK.length
  )
}

/**
 * Decodes nginx's `\xHH` escapes in a field, and turns `-` into an empty string. The result is a
 * copy. The field itself is a substring of a large piece of the log, and V8 keeps that whole piece
 * in memory for as long as a substring is in use.
 */
export function decodeLogField(field: string): string {
  const bytes = field.includes('\\')
    ? field.replace(/\\x(\w\w)/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
    : field
  return field === '-' ? '' : Buffer.from(bytes, 'latin1').toString()
}

/**
 * Returns a copy of a text from the log, for the same reason as `decodeLogField`, but leaves its
 * escapes as they are.
 */
export function copyLogText(text: string): string {
  return Buffer.from(text, 'latin1').toString('latin1')
}

/** Cuts a path at a fragment, or at parameters such as `;jsessionid=…`, which may be credentials. */
export function withoutParameters(path: string): string {
  return path.replace(/(?:#|;[^/]*=).*/s, '')
}

/** The fields of a log line that name the request's pools. */
export interface PoolFields {
  /** The value of `$raft_pool_name`. */
  readonly pool: string
  /**
   * The value of `$rn_id`: two pool names with a space between them, such as `shop shop-next`. The first is the pool in
   * the site's settings. The second is the pool to which nginx sent the request: either the same pool or its canary.
   * The value is empty if a rule, such as a redirect, has responded to the request instead of a backend.
   */
  readonly requestedAndChosen: string
}

/**
 * A hit is a request on which a rule has acted. Pool, canary, purge and header rules can act in nginx without a script that
 * would count them, so the site's `server` block writes the ids of these rules into the log.
 *
 * Returns the hits for a number of requests that have the same log fields, such as `[['pool shop',
 * 3], ['header cors', 3]]`.
 * @param fields the logged values of two variables. `$raft_hits` is the word `pool`, followed by
 * the ids of the header rules that have acted. `$raft_purged` is the id of a purge rule.
 */
export function parseRuleHits(
  fields: string,
  { pool, requestedAndChosen }: PoolFields,
  requests: number,
): Count[] {
  const [logged = '', purge = ''] = fields.split(DETAILS_SEPARATOR).map(decodeLogField)
  if (logged === '') return []
  const [requested = '', chosen = pool] = requestedAndChosen.split(' ')
  const headers = logged.split(' ').slice(1)
  const rules = [
    ['pool', chosen],
    // A canary rule's id is the name of the pool whose traffic it splits. The rule has acted if nginx sent the request
    // to another pool.
    ['canary', requested === chosen ? '' : requested],
    ['purge', purge],
    ...headers.map(id => ['header', id]),
  ]
  return rules.flatMap(([kind, id]): Count[] => (id ? [[`${kind} ${id}`, requests]] : []))
}
