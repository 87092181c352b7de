/**
 * What a line of the traffic log says since 1.3: `DETAILS` in nginx/render/traffic.ts.
 *
 * nginx has no variable for a response that its backend breaks off. `$request_completion` is `OK` then, since nginx has sent all
 * that it got; it is empty only if the visitor has left. So the break shows in what is missing:
 *
 *     with Content-Length      fewer bytes were sent
 *     compressed by nginx      there is no `$gzip_ratio`, which the end of the body sets
 *     chunked by the backend   not even a last chunk has come
 *
 * A response without a length that nginx does not compress, and that breaks off after its first bytes, looks complete.
 */

/** The separator is safe because nginx escapes it in values. */
export const SEPARATOR = '"'
/** Matches the separator between attempts in `$upstream_addr` and similar variables. */
export const ATTEMPTS = /, | : /
const LAST_CHUNK = '0\r\n\r\n'

export interface Details {
  /** The host that the visitor has asked for. Empty in a line of 1.2. */
  readonly name: string
  /** Empty in a line of 1.2, and for a request that nginx could not read. */
  readonly method: string
  readonly hasVisitorLeft: boolean
  /** Whether the body was cut short, if the response has one that comes from a backend. */
  readonly isShort: boolean
  /** `$upstream_connect_time`; null in a line of 1.2. */
  readonly connectTimes: string | null
  /** The limit in nginx that has refused the request. */
  readonly limitedBy: 'limit_conn' | 'limit_req' | 'upload space' | null
}

const NO_DETAILS: Details = {
  name: '',
  method: '',
  hasVisitorLeft: false,
  isShort: false,
  connectTimes: null,
  limitedBy: null,
}

/** @param field the field of the log line that begins with `$upstream_response_time` */
export function detailsOf(field: string): Details {
  const values = field.split(SEPARATOR)
  const [, , , , , , , , completion, connectTimes = '', connections, rate, , , request] = values
  if (request === undefined) return NO_DETAILS
  const [name = '', method = ''] = request.split(' ')
  const ofRate = rate === 'REJECTED' ? 'limit_req' : null
  return {
    name,
    method,
    hasVisitorLeft: completion !== 'OK',
    isShort: method !== 'HEAD' && completion === 'OK' && lacksEnd(values),
    connectTimes,
    limitedBy: connections?.startsWith('REJECTED') ? connectionLimitOf(connections) : ofRate,
  }
}

/** A date follows the status if the `limit_conn` is one for uploads. */
function connectionLimitOf(status: string): Details['limitedBy'] {
  return /\d/.test(status) ? 'upload space' : 'limit_conn'
}

/** The last fields of a log line: rule hits, host name and method. Consecutive requests mostly have the same ones. */
export interface Ending {
  /** The raw text, with its leading separator. Empty in a line of 1.2. */
  readonly text: string
  readonly name: string
  readonly isGet: boolean
  /** `$raft_hits` and `$raft_purged`: see hits.ts */
  readonly hits: string
}

export function endingOf(field: string): Ending {
  const nameAt = field.lastIndexOf(SEPARATOR) + 1
  if (nameAt === 0) return { text: '', name: '', isGet: false, hits: '' }
  const start = field.lastIndexOf(SEPARATOR, field.lastIndexOf(SEPARATOR, nameAt - 2) - 1)
  return {
    text: field.slice(start),
    name: field.slice(nameAt, Math.max(nameAt, field.indexOf(' ', nameAt))),
    isGet: field.endsWith(' GET'),
    hits: field.slice(start + 1, nameAt - 1),
  }
}

/** `detailsOf(field).isShort`, but fast for the usual response, which has a Content-Length and all its bytes. */
export function isShort(field: string): boolean {
  const sentAt = field.indexOf(SEPARATOR) + 1
  const lengthAt = field.indexOf(SEPARATOR, sentAt) + 1
  const isWhole = field.startsWith(field.slice(sentAt, lengthAt), lengthAt)
  return !isWhole && detailsOf(field).isShort
}

/**
 * Whether a broken-off body can be detected for this status. Other responses have no body, or one
 * that nginx may have replaced.
 */
export function hasBackendBody(status: number, attempts: number): boolean {
  return attempts > 0 && status >= 200 && status < 300 && status !== 204 && status !== 205
}

function lacksEnd(values: readonly string[]): boolean {
  const [, sent, length, ratio, encoding, backendEncoding, framing, received = ''] = values
  if (length !== '-') return Number(sent) < Number(length)
  if (encoding === 'gzip' && backendEncoding === '-') return ratio === '-'
  return framing === 'chunked' && Number(received.split(ATTEMPTS).at(-1)) < LAST_CHUNK.length
}
