/**
 * Turns the errors of the S3 client into `StorageError`s, for the backups' S3 storage. It decides
 * which errors are worth a retry, and writes a message with advice for the operator, such as `…
 * responds 403 SignatureDoesNotMatch for the bucket b: check the secret key`.
 */
import { readFileSync } from 'node:fs'
import { codeOf } from '../../lib/os/files.ts'
import { isUnknownCa } from '../../lib/os/trusted-roots.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { type Bucket, StorageError } from './storage.ts'

/** A response with a status of 300 or more. */
interface ErrorResponse {
  readonly status: number
  /**
   * The code in S3's XML. It is empty if the body was something else, such as the page of a proxy.
   */
  readonly code: string
  readonly message: string
  /** The bucket's region, if the service names it. */
  readonly region: string
  /**
   * True if the SDK has adjusted its clock to the service's clock after this response. A retry then
   * has a valid signature.
   */
  readonly isClockCorrected: boolean
}

/** What an error message needs to know about the request that has failed. */
export interface FailedRequest extends Bucket {
  readonly accessKeyId: string
  readonly proxy: URL | null
  /** Whether any request has reached the service. */
  readonly wasReached: boolean
}

const MESSAGE_CHARACTERS_MAX = 300
/**
 * How long requests are retried if the endpoint has never responded. Such an endpoint is probably
 * mistyped.
 */
const UNREACHED_RETRY_MS = 3_000
const UNREACHED_CODES = /^(?:ENOTFOUND|ECONNREFUSED|EHOSTUNREACH|ENETUNREACH)$/
const TRANSIENT_CODES =
  /^(?:BadDigest|IncompleteBody|InternalError|OperationAborted|RequestTimeout|SlowDown)$/
/**
 * These statuses mean "not implemented", "HTTP version not supported" and "insufficient storage".
 */
const PERMANENT_SERVER_STATUSES = [501, 505, 507]
const TLS_CODES = /CERT|^UNABLE_TO_|^ERR_(?:SSL|TLS)_|^EPROTO$/
/**
 * Matches the errors that demand virtual-hosted addressing. Alibaba, Tencent, Huawei and Volcengine
 * are recognised by their error codes, and other services by their error messages.
 */
const VIRTUAL_HOST_ONLY = /SecondLevelDomainForbidden|InvalidPathAccess|path.?style|virtual.?host/i

const WRONG_REGION = 'check the region and the endpoint'
const HINTS: Readonly<Record<string, string>> = {
  AccessDenied: 'the access key needs the rights to list, get, put and delete',
  AuthorizationHeaderMalformed: WRONG_REGION,
  InvalidAccessKeyId: 'check the access key',
  NoSuchBucket: 'check the name, or create the bucket',
  RequestTimeTooSkewed: 'check the clock of this host',
  SignatureDoesNotMatch: 'check the secret key',
}
const CA_HINT =
  'For a private CA, add it to the CAs of the system, or set NODE_EXTRA_CA_CERTS in /etc/default/raft-nginx'

/** For a response with status 200 that does not come from the storage, such as the maintenance page of a load balancer. */
export const NON_S3_RESPONSE = 'the response is not valid S3, or is incomplete'

/**
 * Extracts the HTTP error response from an error of the SDK. Returns null if no response arrived,
 * or if the request failed while the body of a successful response was read.
 */
export function errorResponseOf(error: unknown): ErrorResponse | null {
  const { $metadata, $response, Code, Region } = Object(error)
  const status: number = $metadata?.httpStatusCode ?? $response?.statusCode ?? 0
  if (status < 300) return null
  const code = typeof Code === 'string' ? Code : ''
  const message = code === '' ? '' : messageOf(error)
  return {
    status,
    code,
    // "Unknown" is the client's text for a response without a message.
    message: /^Unknown(?:Error)?$/.test(message) ? '' : message,
    region: String(Region ?? $response?.headers?.['x-amz-bucket-region'] ?? ''),
    isClockCorrected: $metadata?.clockSkewCorrected === true,
  }
}

export function needsVirtualHost(error: unknown): boolean {
  const response = errorResponseOf(error)
  return response !== null && VIRTUAL_HOST_ONLY.test(`${response.code} ${response.message}`)
}

/**
 * Returns the `StorageError` for a failed request: an error response, or a network or TLS error.
 */
export function storageErrorFor(error: unknown, request: FailedRequest): StorageError {
  if (error instanceof StorageError) return error
  const { endpoint, proxy } = request
  // `origin` leaves out the proxy's password.
  const server = proxy === null ? endpoint : `${endpoint} (through the proxy ${proxy.origin})`
  const advice =
    proxy === null || request.wasReached
      ? ''
      : `. Repair the proxy, or add ${new URL(endpoint).hostname} to NO_PROXY`
  const response = errorResponseOf(error)
  if (response !== null) {
    const message = `${server} ${responseText(response, request)}${advice}`
    return new StorageError(message, { isTransient: isTransient(response), cause: error })
  }

  const code = codeOf(error) ?? ''
  const text = networkText(error)
  const message = `${server}: ${text}`
  if (isUnknownCa(error)) return new StorageError(`${message}. ${caHint()}`, { cause: error })
  const isUnreached =
    !request.wasReached && (UNREACHED_CODES.test(code) || text === NON_S3_RESPONSE)
  return new StorageError(message + advice, {
    isTransient: !TLS_CODES.test(code),
    retryForMs: isUnreached ? UNREACHED_RETRY_MS : Number.POSITIVE_INFINITY,
    cause: error,
  })
}

function caHint(): string {
  const { NODE_EXTRA_CA_CERTS: file } = process.env
  const isUnreadable = file && parsedOrNull(() => readFileSync(file)) === null
  return isUnreadable ? `NODE_EXTRA_CA_CERTS names ${file}, which cannot be read` : CA_HINT
}

function isTransient({ status, code, isClockCorrected }: ErrorResponse): boolean {
  if (status >= 500) return !PERMANENT_SERVER_STATUSES.includes(status)
  return status === 408 || status === 429 || TRANSIENT_CODES.test(code) || isClockCorrected
}

function responseText(response: ErrorResponse, request: FailedRequest): string {
  const { bucket, accessKeyId, proxy } = request
  const { status, code, message, region } = response
  // Some services repeat the access key in their message.
  const quoted = message === '' ? '' : ` ("${printable(message.replaceAll(accessKeyId, '…'))}")`
  const text = `responds ${printable(`${status} ${code}`)} for the bucket ${bucket}${quoted}`

  // Tinyproxy responds to a wrong password with 401.
  const needsLogin = proxy !== null && code === '' && (status === 407 || status === 401)
  if (needsLogin) return `${text}: check the user and the password of the proxy`
  const hint = status < 400 ? WRONG_REGION : HINTS[code]
  if (hint === undefined) return text
  const isRegionKnown = hint === WRONG_REGION && region !== ''
  return `${text}: ${hint}${isRegionKnown ? ` (it is ${printable(region)})` : ''}`
}

function networkText(error: unknown): string {
  const [firstLine = ''] = messageOf(error).split('\n')
  if (firstLine === 'aborted') return 'the connection was closed in the middle of a response'
  if (firstLine.includes('XML parse error')) return NON_S3_RESPONSE
  if (firstLine.includes('wrong version number')) {
    return 'the server does not use TLS on this port; check "https://" and the port'
  }
  // If a host name has several addresses and all connections fail, Node's error has only a code and
  // no message.
  return printable(firstLine) || (codeOf(error) ?? 'the request has failed')
}

/** Removes control characters and shortens a text, because it goes to terminals and logs. */
function printable(text: string): string {
  return text
    .replace(/[\p{C}\s]+/gu, ' ')
    .trim()
    .slice(0, MESSAGE_CHARACTERS_MAX)
}
