/**
 * Requests a page from a gateway as a visitor would, and reads the body to see whether the response
 * breaks off. The site probes (send.ts) and the probes of rollouts use this to test a site.
 */
import { isIP } from 'node:net'
import { finished } from 'node:stream/promises'
import {
  type HttpRequest,
  openRequest,
  RequestFailed,
  targetOf,
} from '../../../lib/os/http-request.ts'

/** The timeout of a probe. */
export const PROBE_TIMEOUT_MS = 3_000
/** The probe stops reading a stream or a download after this time or this many bytes. */
const BODY_MS = 500
const BODY_BYTES_MAX = 2 ** 20

/** The error text for a response whose body ended early (`Page.isBrokenOff`). */
export const BROKEN_OFF = 'the response breaks off'

/** Where to connect, regardless of the host that the URL names, and which User-Agent to send. */
export interface ConnectionOptions
  extends Pick<HttpRequest, 'host' | 'port' | 'rejectUnauthorized' | 'connect'> {
  readonly userAgent: string
}

export interface Page {
  readonly status: number
  /** Whether the response has a Content-Length. */
  readonly hasLength: boolean
  /** The number of body bytes that were read. */
  readonly bytes: number
  /**
   * Whether the connection ended before the body did. It is false if the probe itself stopped
   * reading, or timed out.
   */
  readonly isBrokenOff: boolean
}

/** @throws RequestFailed if no response header arrives */
export async function requestPage(
  url: URL,
  { userAgent, ...route }: ConnectionOptions,
): Promise<Page> {
  // `targetOf` converts the URL into the options of a request, such as host, port and path.
  const target = targetOf(url)
  const incoming = await openRequest({
    ...target,
    ...(isIP(target.host ?? '') === 0 && { servername: url.hostname }),
    ...route,
    headers: { Host: url.host, 'User-Agent': userAgent },
    timeoutMs: PROBE_TIMEOUT_MS,
  })

  let bytes = 0
  let hasStoppedReading = false
  const stopReading = (): void => {
    hasStoppedReading = true
    incoming.destroy()
  }
  const timer = setTimeout(stopReading, BODY_MS)
  incoming.on('data', (chunk: Buffer) => {
    bytes += chunk.length
    if (bytes > BODY_BYTES_MAX) stopReading()
  })

  // An error with `isLate` is a timeout.
  const isBrokenOff = await finished(incoming).then(
    () => false,
    (error: unknown) => !hasStoppedReading && !(error instanceof RequestFailed && error.isLate),
  )
  clearTimeout(timer)
  const hasLength = incoming.headers['content-length'] !== undefined
  return { status: incoming.statusCode ?? 0, hasLength, bytes, isBrokenOff }
}
