/**
 * Runs one health check of one backend: a TCP connection, a UDP datagram, or a request by HTTP,
 * FastCGI or uwsgi. The periodic checks (sighting.ts), the leader's checks of a change (guards.ts)
 * and the commands all use this file.
 *
 * An HTTP check knows two kinds of request. The site's request has the headers that nginx sends for
 * a visitor of the pool's site (`check.request`). The plain request has only `Host` and
 * `User-Agent`, and is for pools without a site and for backends that refuse the site's request.
 *
 * `check.path` is the path to request, or the word `tcp` or `udp`. `check.status` is the only
 * status that passes; without it, 200 to 399 pass.
 */

import { once } from 'node:events'
import { connect, isIP } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { parsedOrNull } from '../../../shared/lib/parsed-or-null.ts'
import { codeOf } from '../../../shared/os/files.ts'
import { type HttpRequest, openRequest, RequestFailed } from '../../../shared/os/http-request.ts'
import { type HostPort, parseHostPort } from '../../../shared/os/sockets.ts'
import { OWN_SOCKETS } from '../../model/pools/details.ts'
import { hasHostName, socketPathOf, srvNameOf } from './addresses.ts'
import { buildCgiParams } from './cgi-check.ts'
import { CgiFailure, type CgiRequest, sendCgi } from './cgi-request.ts'
import { resolveBackendName } from './host-names.ts'
import {
  type Check,
  checkSchema,
  type SiteCheck,
  type SiteRequest,
  sendsRequest,
} from './schema.ts'
import { probeUdp } from './udp-check.ts'

export interface ProbeResult {
  readonly passed: boolean
  /** The result as text for operators, such as `status 200` or `connection refused`. */
  readonly detail: string
}

/** The result for one backend. */
export interface ServerProbe extends ProbeResult {
  readonly address: string
  /** True if the backend fails on some gateways and passes on others. */
  readonly isPartial?: boolean | undefined
}

type Endpoint = CgiRequest['server']

/**
 * The maximum timeout of a one-off check. Together with the DNS lookup, such a check stays below
 * the default `--timeout` of a command.
 */
export const ONE_OFF_CHECK_MS_MAX = 5_000
const LOOKUP_MS_MAX = 3_000
/** The maximum size of a response's headers. No site accepts larger headers from its backends. */
const HEADER_BYTES_MAX = 65_536

export const USER_AGENT = 'raft-nginx health check'

/** The text that operators see for each error code. */
const ERROR_TEXTS: Readonly<Record<string, string>> = {
  EAGAIN: 'its queue of connections is full',
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection closed without a response',
  EHOSTUNREACH: 'no route to the host',
  ENETUNREACH: 'no route to the network',
  EPROTO: 'TLS handshake failed',
  HPE_INVALID_CONSTANT: 'the response is not HTTP',
}

/**
 * Runs one health check of one backend, on a new connection. Never rejects.
 * @param name the backend as the pool names it
 */
export async function probe(address: string, check: SiteCheck, name: string): Promise<ProbeResult> {
  const server = endpointOf(address)
  const signal = AbortSignal.timeout(check.timeoutMs)
  try {
    if (check.path === 'udp' && 'port' in server)
      return { passed: true, detail: await probeUdp(server, check.timeoutMs) }
    if (!sendsRequest(check)) return await probeTcp(server, signal)
    const http = { server, check: { ...check, host: hostHeaderFor(name, check) }, signal }
    return await probeHttp(http, check.request)
  } catch (error) {
    if (signal.aborted) return { passed: false, detail: `no response in ${check.timeoutMs} ms` }
    return { passed: false, detail: causeOf(error) }
  }
}

/** Whether a backend responds to `check.path` with a status below `statusLimit`. Never rejects. */
export function responds(
  address: string,
  check: SiteCheck,
  name: string,
  statusLimit = 500,
): Promise<boolean> {
  const http = {
    server: endpointOf(address),
    check: { ...check, host: hostHeaderFor(name, check) },
    signal: AbortSignal.timeout(check.timeoutMs),
  }
  const response = check.request
    ? sendSiteRequest(http, check.request, check.path)
    : sendPlain(http)
  return response.then(
    ({ status }) => status < statusLimit,
    () => false,
  )
}

function endpointOf(address: string): Endpoint {
  const path = socketPathOf(address)
  return path === null ? (parseHostPort(address) as HostPort) : { path }
}

function causeOf(error: unknown): string {
  if (error instanceof CgiFailure) return error.message
  const code = codeOf(error) ?? 'request failed'
  return ERROR_TEXTS[code] ?? code
}

/** Returns the `Host` header of a check. Node.js also uses it as the TLS server name. */
export function hostHeaderFor(name: string, { host, tls }: Check): string {
  if (socketPathOf(name) !== null) return host ?? 'localhost'
  // `_http._tcp.shop.internal` is a service of `shop.internal`.
  const domain = srvNameOf(name)?.replace(/^(?:_[^.]*\.)+|\.$/g, '')
  return host ?? domain ?? name.replace('.:', ':').replace(tls ? /:443$/ : /:80$/, '')
}

/**
 * Checks backends once, whether or not a pool has them. A backend with a host name passes if one of
 * its addresses passes. Never rejects.
 * @param givenCheck the check to run. Without it, a backend passes if it accepts a connection
 */
export function probeServers(
  names: readonly string[],
  givenCheck?: SiteCheck,
): Promise<ServerProbe[]> {
  const check = givenCheck ?? checkSchema.parse({ path: 'tcp' })
  const timeoutMs = Math.min(check.timeoutMs, ONE_OFF_CHECK_MS_MAX)
  const probeServer = async (name: string): Promise<ServerProbe> => {
    // A unix socket is a different backend on each gateway, so it is not checked here.
    // `OWN_SOCKETS` is the text that says so.
    if (socketPathOf(name) !== null) return { address: name, passed: true, detail: OWN_SOCKETS }
    const addresses = hasHostName(name) ? await resolveOrEmpty(name) : [name]
    const results = await Promise.all(
      addresses.map(address => probe(address, { ...check, timeoutMs }, name)),
    )
    const unresolved = { passed: false, detail: 'its name has no address' }
    return { address: name, ...(results.find(({ passed }) => passed) ?? results[0] ?? unresolved) }
  }
  return Promise.all(names.map(probeServer))
}

/** Resolves a backend's host name. Returns an empty list if the lookup fails or takes too long. */
export function resolveOrEmpty(name: string): Promise<string[]> {
  const timeout = pause<string[]>(LOOKUP_MS_MAX, [], { ref: false })
  return Promise.race([resolveBackendName(name).catch(() => []), timeout])
}

async function probeTcp(server: Endpoint, signal: AbortSignal): Promise<ProbeResult> {
  const socket = connect(server)
  await once(socket, 'connect', { signal }).finally(() => socket.destroy())
  return { passed: true, detail: 'connected' }
}

interface HttpProbe {
  readonly server: Endpoint
  readonly check: Check
  readonly signal: AbortSignal
}

/**
 * Runs an HTTP check. If the pool has a site, the site's request is sent first:
 * - If that request passes, the backend passes.
 * - If it gets a server error, the backend fails, unless `probeByOwnName` lets it pass.
 * - If the backend refuses it, the path may be closed to visitors and open only to health checks.
 *   The plain request is then sent too.
 *
 * A redirect in response to the plain request does not pass, because applications redirect to HTTPS
 * before they do any work. Release 1.2.0 accepted such a redirect. So it still passes in a pool
 * whose backends have been passing that way (`mayRedirect`).
 */
async function probeHttp(http: HttpProbe, request: SiteRequest | undefined): Promise<ProbeResult> {
  const { check } = http
  if (request === undefined) return resultOf(await sendPlain(http), check)
  if (request.cgi) return resultOf(await sendFollowingRedirects(http, request), check)

  // A timeout or a failed connection ends the check. Any other error counts as a refusal. `isLate`
  // marks a timeout.
  const response = await sendFollowingRedirects(http, request).catch((error: unknown) => {
    if (error instanceof RequestFailed && (error.isLate || !error.wasConnected)) throw error
    return { status: 0, refusal: causeOf(error) }
  })
  const siteResult = resultOf(response, check)
  if (siteResult.passed) return siteResult
  if (response.status >= 500 && check.status === undefined)
    return (await probeByOwnName(http, request)) ?? siteResult
  const plain = await sendPlain(http)
  const isConclusive = plain.status < 300 || check.status !== undefined || request.mayRedirect
  const plainResult = resultOf(plain, check)
  return plainResult.passed && isConclusive ? plainResult : siteResult
}

/**
 * Handles a backend that serves its health path only under its own host name, and not under the
 * site's name. Such a backend passes if the plain request succeeds, and the site's request for `/`
 * gets no server error. Returns null if the backend does not pass in this way.
 */
async function probeByOwnName(http: HttpProbe, request: SiteRequest): Promise<ProbeResult | null> {
  const { Host: siteName } = request.headers
  if (http.check.path === '/' || http.check.host === siteName) return null
  const plain = await sendPlain(http).catch(() => null)
  if (plain === null || plain.status >= 300) return null
  const startPage = await sendSiteRequest(http, request, '/').catch(() => null)
  return startPage !== null && startPage.status < 500 ? resultOf(plain, http.check) : null
}

interface CheckResponse {
  readonly status: number
  readonly location?: string | undefined
  /** The values of the `Set-Cookie` headers. */
  readonly cookies?: readonly string[] | undefined
  /** Why the response fails the check, whatever its status. */
  readonly refusal?: string
}

function resultOf({ status, refusal }: CheckResponse, check: Check): ProbeResult {
  if (refusal !== undefined) return { passed: false, detail: refusal }
  const passed =
    check.status === undefined ? status >= 200 && status < 400 : status === check.status
  return { passed, detail: `status ${status}` }
}

/**
 * Sends a request without the site's headers. The certificate is not verified, because the request
 * contains no secret and only tests whether the backend is alive.
 */
function sendPlain(http: HttpProbe): Promise<CheckResponse> {
  const { host, path } = http.check
  return send(http, { path, headers: host ? { Host: host } : {}, rejectUnauthorized: false })
}

/**
 * Sends one request with the site's headers. They may contain secrets, so the backend's certificate
 * is verified in the same way as nginx verifies it.
 */
function sendSiteRequest(
  http: HttpProbe,
  request: SiteRequest,
  path: string,
): Promise<CheckResponse> {
  const { cgi, serverTls } = request
  if (cgi) {
    const params = buildCgiParams(cgi, { 'User-Agent': USER_AGENT, ...request.headers }, path)
    return sendCgi({ ...http, protocol: cgi.protocol, params, headBytesMax: HEADER_BYTES_MAX })
  }
  const { name, ca, verify } = serverTls

  // Node.js sends one byte for each character of a header, so UTF-8 is passed as Latin-1.
  const headers = Object.entries(request.headers).map(([header, value]) => [
    header,
    Buffer.from(value).toString('latin1'),
  ])
  return send(http, {
    path,
    headers: Object.fromEntries(headers),
    servername: isIP(name) ? '' : name,
    rejectUnauthorized: verify,
    ca,
  })
}

/**
 * Sends the site's request, and follows two kinds of redirect as a browser would: to the same URL
 * with a new cookie, and to the same URL with a trailing slash. Any other redirect to the same URL
 * is a loop, and fails the check.
 */
async function sendFollowingRedirects(
  http: HttpProbe,
  request: SiteRequest,
  hasCookie = false,
): Promise<CheckResponse> {
  const { path, status } = http.check
  const response = await sendSiteRequest(http, request, path)
  if (status !== undefined || response.status < 300 || response.status >= 400) return response

  const ownUrl = urlOf(request, path)
  const target = parsedOrNull(() => new URL(response.location ?? '#none', ownUrl).href)
  if (target === ownUrl) {
    const cookie = response.cookies?.map(line => line.split(';')[0]).join('; ')
    // An application may start a session, and send the visitor back to the same page.
    if (cookie && !hasCookie)
      return sendFollowingRedirects(
        http,
        { ...request, headers: { ...request.headers, Cookie: cookie } },
        true,
      )
    return { ...response, refusal: `redirects to itself (${response.status})` }
  }

  const withSlash = path.replace(/\?|$/, '/$&')
  if (target !== urlOf(request, withSlash)) return response

  // Frameworks redirect to add a missing slash before they do any work. That redirect does not show
  // that the application is healthy, so the path with the slash is requested too.
  const next = await sendSiteRequest(http, request, withSlash)
  return next.status < 300 || next.status >= 500 ? next : response
}

/** Returns the request's URL as the application sees it. */
function urlOf({ headers, cgi }: SiteRequest, path: string): string {
  const byName = new Map(
    Object.entries(headers).map(([name, value]) => [name.toLowerCase(), value]),
  )
  return `${byName.get('x-forwarded-proto') ?? 'http'}://${byName.get('host')}${encodeURI(cgi?.base ?? '')}${path}`
}

async function send(
  { server, check, signal }: HttpProbe,
  options: Pick<HttpRequest, 'path' | 'headers' | 'servername' | 'rejectUnauthorized' | 'ca'>,
): Promise<CheckResponse> {
  const response = await openRequest({
    ...('path' in server ? { socketPath: server.path } : server),
    ...options,
    tls: Boolean(check.tls),
    headers: { 'User-Agent': USER_AGENT, ...options.headers },
    maxHeaderSize: HEADER_BYTES_MAX,
    signal,
    timeoutMs: null,
  })
  // The body is read and discarded. If it does not end, `signal` aborts the request at the check's
  // timeout.
  const { statusCode: status = 0, headers } = response.resume()
  return { status, location: headers.location, cookies: headers['set-cookie'] }
}
