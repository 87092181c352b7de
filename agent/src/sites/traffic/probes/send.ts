/**
 * Sends one probe to this gateway's own nginx, to see whether a visitor would reach a site.
 *
 * - Over HTTPS, `sendProbe` makes a TLS handshake and checks the certificate.
 * - Over HTTP, it requests a special path that the site's `server` block answers itself.
 * - `probeFrontPage` requests `/`. Only this probe reaches the rules and a backend.
 */

import { once } from 'node:events'
import { connect, isIP, isIPv4, isIPv6, type Socket } from 'node:net'
import { networkInterfaces } from 'node:os'
import { finished } from 'node:stream/promises'
import * as tls from 'node:tls'
import { codeOf } from '../../../lib/os/files.ts'
import {
  type HttpRequest,
  openRequest,
  RequestFailed,
  readResponse,
  targetOf,
} from '../../../lib/os/http-request.ts'
import { bracketed } from '../../../lib/os/sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { PROBE_PATH, type ProbeSocket, probeResponse } from '../../compiler/site-probe.ts'
import { atDeadline, deadlineIn } from '../../pools/feature.ts'
import { PROBE_ADDRESS } from './targets.ts'

const USER_AGENT = 'raft-nginx probe'
const RESPONSE_BYTES_MAX = 200
const CAUSE_CHARS_MAX = 200

const CAUSES: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'nginx refuses the connection',
  ECONNRESET: 'nginx closes the connection',
  ERR_SSL_TLSV1_UNRECOGNIZED_NAME: 'nginx refuses the TLS handshake for this name',
  ERR_SSL_TLSV1_ALERT_INTERNAL_ERROR: 'nginx has no certificate for this name',
}

/**
 * The TLS context of all probes. It has no root certificates, because a probe does not verify the
 * issuer: the agent does not know which CAs the visitors trust.
 */
let secureContext: tls.SecureContext | undefined

/**
 * Whether this host has the socket's address now. nginx may listen on a floating address that
 * another host holds at the moment. A probe of that address would reach the other host's nginx.
 */
export function isOnThisHost({ address }: ProbeSocket): boolean {
  if (address.startsWith('127.') || address === '::1') return true
  // `parsedOrNull` returns null if the call throws.
  const interfaces = Object.values(parsedOrNull(networkInterfaces) ?? {})
  return interfaces.flat().some(networkInterface => networkInterface?.address === address)
}

/**
 * Resolves to the reason why a visitor would not reach the site, or to null on success.
 * @param site the site that is expected to respond. It is checked only over plain HTTP.
 */
export function sendProbe(socket: ProbeSocket, host: string, site: string): Promise<string | null> {
  return checkOverNewConnection(socket, {}, (connection, signal) =>
    socket.isTls
      ? checkHandshake(connection, host, signal)
      : checkProbeResponse(connection, host, site, signal),
  )
}

/**
 * Requests `/`, to detect the one failure that the traffic log cannot show: a response that has no
 * Content-Length and breaks off after its first bytes. Returns the cause in that case, and
 * otherwise null. All other results are ignored, since a site may well refuse requests from this
 * host.
 */
export async function probeFrontPage(socket: ProbeSocket, host: string): Promise<string | null> {
  if (!isIPv4(socket.address) || isIPv6(host)) return null
  const failure = `${BROKEN_OFF} for /`
  // The request comes from `PROBE_ADDRESS`, a loopback address whose requests are not counted as
  // traffic.
  const source = { localAddress: PROBE_ADDRESS }
  const found = await checkOverNewConnection(socket, source, async (connection, signal) => {
    const url = new URL(`${socket.isTls ? 'https' : 'http'}://${host}/`)
    const open = socket.isTls ? startTls(connection, host) : connection
    // If the request is made during the handshake, Node.js can lose a response that breaks off.
    if (socket.isTls) await once(open, 'secureConnect', { signal })
    const page = await requestPage(url, { userAgent: USER_AGENT, connect: connectVia(open) })
    const isMissedByLog = page.status < 300 && !page.hasLength && page.bytes > 0
    return page.isBrokenOff && isMissedByLog ? failure : null
  })
  return found === failure ? failure : null
}

/**
 * Connects to nginx, runs the check `findFailure` on the connection, and turns errors into a cause.
 */
async function checkOverNewConnection(
  socket: ProbeSocket,
  source: { readonly localAddress?: string },
  findFailure: (connection: Socket, signal: AbortSignal) => Promise<string | null>,
): Promise<string | null> {
  const connection = connect({ host: socket.address, port: socket.port, ...source }).unref()
  const timeout = new AbortController()
  const { signal } = timeout
  const cancelTimeout = atDeadline(deadlineIn(PROBE_TIMEOUT_MS), () => timeout.abort())
  connection.on('error', () => {})
  try {
    await once(connection, 'connect', { signal })
    if (socket.hasProxyProtocol)
      await new Promise(written => connection.write('PROXY UNKNOWN\r\n', written))
    return await findFailure(connection, signal)
  } catch (error) {
    if (signal.aborted) return `nginx does not respond in ${PROBE_TIMEOUT_MS / 1000} s`
    return CAUSES[codeOf(error) ?? ''] ?? messageOf(error).trim().slice(0, CAUSE_CHARS_MAX)
  } finally {
    cancelTimeout()
    connection.destroy()
  }
}

function startTls(socket: Socket, servername: string): tls.TLSSocket {
  secureContext ??= tls.createSecureContext({ ca: [] })
  const secure = tls.connect({ socket, servername, secureContext, rejectUnauthorized: false })
  return secure.on('error', () => {})
}

/** Makes an HTTP request use a socket that is already open. */
function connectVia(socket: Socket): NonNullable<HttpRequest['connect']> {
  return onOpen => {
    queueMicrotask(() => onOpen(socket))
    return socket
  }
}

/**
 * Checks the TLS handshake. This works even for a site that requires client certificates: nginx
 * completes the handshake without one, and refuses only the HTTP request.
 */
async function checkHandshake(
  socket: Socket,
  servername: string,
  signal: AbortSignal,
): Promise<string | null> {
  const secure = startTls(socket, servername)
  try {
    await once(secure, 'secureConnect', { signal })
    return certificateFailure(secure.getPeerCertificate(), servername)
  } finally {
    secure.destroy()
  }
}

function certificateFailure(certificate: tls.PeerCertificate, host: string): string | null {
  if (tls.checkServerIdentity(host, certificate)) return 'its certificate is for other names'
  const { valid_from: from, valid_to: to } = certificate
  if (Date.parse(to) < Date.now()) return `its certificate has expired on ${to}`
  return Date.parse(from) > Date.now() ? `its certificate is not valid before ${from}` : null
}

/** Requests the probe path, and checks that the response names the expected site. */
async function checkProbeResponse(
  socket: Socket,
  host: string,
  site: string,
  signal: AbortSignal,
): Promise<string | null> {
  const incoming = await openRequest({
    path: PROBE_PATH,
    headers: { Host: bracketed(host), 'User-Agent': USER_AGENT },
    timeoutMs: null,
    signal,
    connect: connectVia(socket),
  })
  const response = await readResponse(incoming, RESPONSE_BYTES_MAX).catch(() => null)
  if (response?.body.toString() === probeResponse(site)) return null
  return `another server block of nginx responds instead of the site, with the status ${incoming.statusCode}`
}

/** The timeout of a probe. */
const PROBE_TIMEOUT_MS = 3_000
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

/**
 * Requests a page as a visitor would, and reads the body to see whether the response breaks off. Rollouts use it too.
 * @throws RequestFailed if no response header arrives
 */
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
  const cancelTimeout = atDeadline(deadlineIn(BODY_MS), stopReading)
  incoming.on('data', (chunk: Buffer) => {
    bytes += chunk.length
    if (bytes > BODY_BYTES_MAX) stopReading()
  })

  // An error with `isLate` is a timeout.
  const isBrokenOff = await finished(incoming).then(
    () => false,
    (error: unknown) => !hasStoppedReading && !(error instanceof RequestFailed && error.isLate),
  )
  cancelTimeout()
  const hasLength = incoming.headers['content-length'] !== undefined
  return { status: incoming.statusCode ?? 0, hasLength, bytes, isBrokenOff }
}
