/** Single health checks. */

import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { codeOf } from '../../os/files.ts'
import { openRequest } from '../../os/http-request.ts'
import { type HostPort, parseHostPort } from '../../os/sockets.ts'
import { hasHostName, serviceOf, socketPathOf } from './addresses.ts'
import { addressesOf } from './host-names.ts'
import { type Check, checkSchema } from './schema.ts'

export interface ProbeResult {
  readonly passed: boolean
  readonly detail: string
}

export interface ServerProbe extends ProbeResult {
  readonly address: string
}

/** Together they stay below the default `--timeout` of a command. */
const SINGLE_MS_MAX = 5_000
const LOOKUP_MS_MAX = 3_000

export const UNCHECKED_SOCKET = 'not checked: each gateway has its own socket'

const CAUSES: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection closed without a response',
  EHOSTUNREACH: 'no route to the host',
  ENETUNREACH: 'no route to the network',
  EPROTO: 'TLS handshake failed',
  HPE_INVALID_CONSTANT: 'the response is not HTTP',
}

/**
 * One health check of one server, on a new connection. Never rejects.
 * @param name the server as the pool names it
 */
export async function probe(address: string, check: Check, name: string): Promise<ProbeResult> {
  const server = parseHostPort(address) as HostPort
  const signal = AbortSignal.timeout(check.timeoutMs)
  try {
    return await (check.path === 'tcp'
      ? probeTcp(server, signal)
      : probeHttp(server, { ...check, host: hostOf(name, check) }, signal))
  } catch (error) {
    if (signal.aborted) return { passed: false, detail: `no response in ${check.timeoutMs} ms` }
    const code = codeOf(error) ?? 'request failed'
    return { passed: false, detail: CAUSES[code] ?? code }
  }
}

/** The `Host` header of a check. Node.js takes the name for TLS from it. */
export function hostOf(name: string, { host, tls }: Check): string {
  // `_http._tcp.shop.internal` is a service of `shop.internal`.
  const domain = serviceOf(name)?.replace(/^(?:_[^.]*\.)+|\.$/g, '')
  return host ?? domain ?? name.replace('.:', ':').replace(tls ? /:443$/ : /:80$/, '')
}

/**
 * Checks servers once, whether or not a pool has them. A name passes if one of its addresses does. Never rejects.
 * @param given without one, a server passes if it accepts a connection
 */
export function probeServers(names: readonly string[], given?: Check): Promise<ServerProbe[]> {
  const check = given ?? checkSchema.parse({ path: 'tcp' })
  const timeoutMs = Math.min(check.timeoutMs, SINGLE_MS_MAX)
  const probeServer = async (name: string): Promise<ServerProbe> => {
    if (socketPathOf(name) !== null)
      return { address: name, passed: true, detail: UNCHECKED_SOCKET }
    const addresses = hasHostName(name) ? await lookUp(name) : [name]
    const results = await Promise.all(
      addresses.map(address => probe(address, { ...check, timeoutMs }, name)),
    )
    const unknown = { passed: false, detail: 'its name has no address' }
    return { address: name, ...(results.find(({ passed }) => passed) ?? results[0] ?? unknown) }
  }
  return Promise.all(names.map(probeServer))
}

/** Empty if that fails. */
export function lookUp(name: string): Promise<string[]> {
  const late = pause<string[]>(LOOKUP_MS_MAX, [], { ref: false })
  return Promise.race([addressesOf(name).catch(() => []), late])
}

async function probeTcp(server: HostPort, signal: AbortSignal): Promise<ProbeResult> {
  const socket = connect(server)
  await once(socket, 'connect', { signal }).finally(() => socket.destroy())
  return { passed: true, detail: 'connected' }
}

async function probeHttp(
  server: HostPort,
  { path, host, tls, status: expected }: Check,
  signal: AbortSignal,
): Promise<ProbeResult> {
  const headers = { 'User-Agent': 'raft-nginx health check', ...(host && { Host: host }) }
  // The check sends no secret, and asks whether the server is alive. nginx decides whether to trust it.
  const trust = { tls: Boolean(tls), rejectUnauthorized: false }
  const response = await openRequest({
    ...server,
    ...trust,
    path,
    headers,
    signal,
    timeoutMs: null,
  })
  // The signal cuts off a body that does not end.
  const { statusCode: status = 0 } = response.resume()
  const passed = expected === undefined ? status >= 200 && status < 400 : status === expected
  return { passed, detail: `status ${status}` }
}
