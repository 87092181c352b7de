/**
 * Runs one health check of one backend: a TCP connection, a UDP datagram, or a request by HTTP,
 * FastCGI or uwsgi. The periodic checks (pool-monitor.ts), the leader's checks of a change (guards.ts)
 * and the commands all use this file.
 *
 * An HTTP check knows two kinds of request. The site's request has the headers that nginx sends for
 * a visitor of the pool's site (`check.request`). The plain request has only `Host` and
 * `User-Agent`, and is for pools without a site and for backends that refuse the site's request.
 *
 * `check.path` is the path to request, or the word `tcp` or `udp`. `check.status` is the only
 * status that passes; without it, 200 to 399 pass. `check.port` replaces the backend's port.
 */

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { isIP, isIPv6 } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { type ConnectionOptions, createSecureContext, type SecureContext } from 'node:tls'
import type { HostPort } from '../../lib/os/sockets.ts'
import { trustedRoots } from '../../lib/os/trusted-roots.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { UDP_SILENCE } from '../model/health/backend.ts'
import { OWN_SOCKETS } from '../model/pools/details.ts'
import { merged } from '../model/sites/options/headers.ts'
import { endpointOf, hasHostName, socketPathOf, srvNameOf, withPort } from './addresses.ts'
import { buildCgiParams, sendCgi } from './cgi-check.ts'
import {
  CheckFailure,
  causeOf,
  type Exchange,
  exchange,
  HTTP,
  NoResponse,
  type ResponseHead,
  tryConnection,
} from './checks/exchange.ts'
import { atDeadline, deadlineIn } from './checks/listening.ts'
import { mysqlFarewell } from './checks/mysql.ts'
import { resolveBackendName } from './host-names.ts'
import {
  type Check,
  checkSchema,
  type SiteCheck,
  type SiteRequest,
  sendsRequest,
} from './schema.ts'

export interface ProbeResult {
  readonly passed: boolean
  /** The result as text for operators, such as `status 200` or `connection refused`. */
  readonly detail: string
}

/** The result for one backend. */
export interface BackendProbe extends ProbeResult {
  readonly address: string
  /** True if the backend fails on some gateways and passes on others. */
  readonly isPartial?: boolean | undefined
}

/** `probe`, or `ThisHost.probe`, which adds what only a gateway knows. */
export type RunProbe = typeof probe

/**
 * The maximum timeout of a one-off check. Together with the DNS lookup, such a check stays below
 * the default `--timeout` of a command.
 */
export const ONE_OFF_CHECK_MS_MAX = 5_000
const LOOKUP_MS_MAX = 3_000
/** A check with the path `tcp` only opens a connection. */
export const CONNECT_CHECK = checkSchema.parse({ path: 'tcp' })
/** The errors of an agent that has run out of files or memory. They say nothing about a backend. */
export const OWN_FAULTS: ReadonlySet<string> = new Set(['EMFILE', 'ENFILE', 'ENOBUFS', 'ENOMEM'])

export const USER_AGENT = 'raft-nginx health check'

/** The encoded request for a check's own path. A site's request is replaced when the site changes. */
const encodedRequests = new WeakMap<SiteRequest, Buffer>()
/** The CAs of each site. Parsing them would cost more than the handshake. */
const secureContexts = new WeakMap<SiteRequest['serverTls'], SecureContext>()

/**
 * Runs one health check of one backend, on a new connection. Never rejects.
 * @param name the backend as the pool names it
 */
export async function probe(address: string, check: SiteCheck, name: string): Promise<ProbeResult> {
  try {
    const http = httpProbeOf(address, check, name)
    if (sendsRequest(check)) return await probeHttp(http, check.request)
    if (check.path === 'udp' && 'port' in http.endpoint)
      return { passed: true, detail: await probeUdp(http.endpoint, check.timeoutMs) }
    await tryConnection(http, mysqlFarewell(http.endpoint, check))
    return { passed: true, detail: 'connected' }
  } catch (error) {
    if (!(error instanceof NoResponse)) return { passed: false, detail: causeOf(error) }
    return { passed: false, detail: `no response in ${check.timeoutMs} ms` }
  }
}

/**
 * Returns the status with which a backend responds to `check.path`: 0 without a response, and null
 * if the agent could not ask. Never rejects.
 */
export async function statusOf(address: string, check: SiteCheck): Promise<number | null> {
  const http = httpProbeOf(address, check, address)
  try {
    const { request, path } = check
    return (await (request ? sendSiteRequest(http, request, path) : sendPlain(http))).status
  } catch (error) {
    return OWN_FAULTS.has(causeOf(error)) ? null : 0
  }
}

function httpProbeOf(address: string, check: Check, name: string): HttpProbe {
  const host = hostHeaderFor(withPort(name, check.port), check)
  const endpoint = endpointOf(withPort(address, check.port))
  return { endpoint, check, host, deadline: deadlineIn(check.timeoutMs) }
}

/** Returns the `Host` header of a check. The plain request also uses it as the TLS server name. */
export function hostHeaderFor(name: string, { host, tls }: Check): string {
  if (host !== undefined || socketPathOf(name) !== null) return host ?? 'localhost'
  // `_http._tcp.shop.internal` is a service of `shop.internal`.
  const domain = srvNameOf(name)?.replace(/^(?:_[^.]*\.)+|\.$/g, '')
  return domain ?? name.replace('.:', ':').replace(tls ? /:443$/ : /:80$/, '')
}

/**
 * Checks backends once, whether or not a pool has them. A backend with a host name passes if one of
 * its addresses passes. Never rejects.
 * @param check the check to run. Without it, a backend passes if it accepts a connection
 */
export function probeBackends(
  names: readonly string[],
  check: SiteCheck = CONNECT_CHECK,
  run: RunProbe = probe,
): Promise<BackendProbe[]> {
  const timeoutMs = Math.min(check.timeoutMs, ONE_OFF_CHECK_MS_MAX)
  const probeOne = async (name: string): Promise<BackendProbe> => {
    // A unix socket is a different backend on each gateway, so it is not checked here.
    // `OWN_SOCKETS` is the text that says so.
    if (socketPathOf(name) !== null) return { address: name, passed: true, detail: OWN_SOCKETS }
    const addresses = hasHostName(name) ? await resolveOrEmpty(name) : [name]
    const results = await Promise.all(
      addresses.map(address => run(address, { ...check, timeoutMs }, name)),
    )
    const unresolved = { passed: false, detail: 'its name has no address' }
    return { address: name, ...(results.find(({ passed }) => passed) ?? results[0] ?? unresolved) }
  }
  return Promise.all(names.map(probeOne))
}

/** Resolves a backend's host name. Returns an empty list if the lookup fails or takes too long. */
export function resolveOrEmpty(name: string): Promise<string[]> {
  return new Promise(resolve => {
    const cancel = atDeadline(deadlineIn(LOOKUP_MS_MAX), () => resolve([]))
    void resolveBackendName(name)
      .then(resolve, () => resolve([]))
      .finally(cancel)
  })
}

interface HttpProbe extends Exchange {
  readonly check: Check
  /** The `Host` header of the plain request. */
  readonly host: string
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

  // A timeout or a failed connection ends the check. Any other error counts as a refusal.
  const response = await sendFollowingRedirects(http, request).catch((error: unknown) => {
    if (error instanceof CheckFailure && error.wasConnected)
      return { status: 0, refusal: error.message }
    throw error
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
  if (http.check.path === '/' || http.host === siteName) return null
  const plain = await sendPlain(http).catch(() => null)
  if (plain === null || plain.status >= 300) return null
  const startPage = await sendSiteRequest(http, request, '/').catch(() => null)
  return startPage !== null && startPage.status < 500 ? resultOf(plain, http.check) : null
}

interface CheckResponse extends ResponseHead {
  /** Why the response fails the check, whatever its status. */
  readonly refusal?: string
}

function resultOf({ status, refusal, cause }: CheckResponse, check: Check): ProbeResult {
  if (refusal !== undefined) return { passed: false, detail: refusal }
  const passed =
    check.status === undefined ? status >= 200 && status < 400 : status === check.status
  return { passed, detail: cause ? `status ${status}: ${cause}` : `status ${status}` }
}

/**
 * Sends a request without the site's headers. The certificate is not verified, because the request
 * contains no secret and only tests whether the backend is alive.
 */
function sendPlain(http: HttpProbe): Promise<CheckResponse> {
  const { host, check } = http
  const tls = check.tls ? tlsOptions(host.replace(/:\d+$|^\[.*/, ''), false) : undefined
  return exchange({ ...http, tls }, HTTP, encodeRequest(check.path, { Host: host }))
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
    return sendCgi(http, cgi.protocol, params)
  }

  const isUsual = path === http.check.path
  const known = isUsual ? encodedRequests.get(request) : undefined
  const encoded = known ?? encodeRequest(path, merged({ Host: http.host }, request.headers))
  if (isUsual && !known) encodedRequests.set(request, encoded)
  if (!http.check.tls) return exchange(http, HTTP, encoded)

  const { name, ca, verify } = serverTls
  if (ca !== undefined && !secureContexts.has(serverTls))
    secureContexts.set(serverTls, createSecureContext({ ca }))
  const tls = tlsOptions(name, verify, secureContexts.get(serverTls))
  return exchange({ ...http, tls }, HTTP, encoded)
}

function encodeRequest(path: string, headers: SiteRequest['headers']): Buffer {
  const all = merged<string>({ 'User-Agent': USER_AGENT }, headers, { Connection: 'close' })
  const lines = Object.entries(all).map(([name, value]) => `${name}: ${value}\r\n`)
  return Buffer.from(`GET ${path} HTTP/1.1\r\n${lines.join('')}\r\n`)
}

function tlsOptions(name: string, verify: boolean, context?: SecureContext): ConnectionOptions {
  const secureContext = context ?? (verify ? trustedRoots() : undefined)
  return { servername: isIP(name) ? '' : name, rejectUnauthorized: verify, secureContext }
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
    if (cookie && !hasCookie) {
      const headers = { ...request.headers, Cookie: cookie }
      return sendFollowingRedirects(http, { ...request, headers }, true)
    }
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

/** How long to wait for an ICMP "port unreachable", which arrives within one round trip. */
const REFUSAL_MS_MAX = 500

/**
 * Sends an empty datagram, and fails only if the backend's host reports that nothing listens on the port. A backend that stays
 * silent passes, because most services ignore such a datagram. So the check does not notice a host that is down.
 * @returns the text that operators see as the result of the check
 * @throws the socket's error, such as ECONNREFUSED
 */
async function probeUdp({ host, port }: HostPort, timeoutMs: number): Promise<string> {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  try {
    socket.connect(port, host)
    await once(socket, 'connect')
    const response = once(socket, 'message').then(() => 'responds')
    socket.send(Buffer.alloc(0))
    const silence = pause(Math.min(REFUSAL_MS_MAX, timeoutMs / 2), UDP_SILENCE)
    return await Promise.race([response, silence])
  } finally {
    socket.close()
  }
}
