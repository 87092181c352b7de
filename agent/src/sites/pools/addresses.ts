/**
 * Parses, validates and classifies the address of a pool's backend, for the stored schemas, the
 * routes and the `pool` commands. An address has one of four forms:
 *
 *     10.0.0.8:80                     an IP address and a port
 *     app1:3000                       a host name and a port
 *     unix:/run/app.sock              a unix socket on each gateway
 *     srv:_http._tcp.shop.internal    the backends that the SRV records of this name list
 */

import { isIP } from 'node:net'
import { z } from 'zod'
import type { HostPort } from '../../lib/os/sockets.ts'
import { parseHostPort, SOCKET_PATH_BYTES_MAX } from '../../lib/os/sockets.ts'
import { isLoopback } from '../../platform/settings/cross-checks.ts'
import { normalizeAddress, socketPathOf } from '../model/pools/spelling.ts'

export { normalizeAddress, parseBackendWord, socketPathOf } from '../model/pools/spelling.ts'

/** The last label must not be a number, so that a mistyped IP address does not pass as a name. */
const HOST_NAME = /^(?:\w[\w-]{0,62}\.){0,15}(?![0-9]+\.?$)\w[\w-]{0,62}\.?$/
/**
 * A socket path has no `.` or `..` segments, and no characters that are separators in nginx's
 * configuration or in the pool data that njs reads.
 */
const SOCKET_PATH = /^(?:\/(?!\.\.?(?:\/|$))[\w.@+~-]+)+$/

/**
 * Matches the default paths of raft-nginx's own sockets, which must not be backends. If a setting
 * moves these sockets elsewhere, changes/plan/guarded-backends.ts checks the new paths.
 */
const OWN_SOCKET =
  /^(?:\/var)?\/run\/raft-nginx(?:-fill|-cache)?\/|^\/proc\/|\/(?:agent|edge)\.sock[^/]*$/

/**
 * Whether the address is a unix socket or a loopback address. With such an address, each gateway
 * uses a backend on its own host.
 */
export function isLocal(address: string): boolean {
  return socketPathOf(address) !== null || isLoopback(parseHostPort(address)?.host ?? '')
}

/** Returns the options with which `net.connect` reaches the address. */
export function endpointOf(address: string): HostPort | { readonly path: string } {
  const path = socketPathOf(address)
  return path === null ? (parseHostPort(address) as HostPort) : { path }
}

/** Returns the NAME of `srv:NAME`, or null for any other form. `srv:80` is a host and a port. */
export function srvNameOf(address: string): string | null {
  return /^srv:(?![0-9]*$)/.test(address) ? address.slice('srv:'.length) : null
}

/** Whether the address must be resolved by DNS. */
export function hasHostName(address: string): boolean {
  return socketPathOf(address) === null && isIP(parseHostPort(address)?.host ?? '') === 0
}

/** Returns the address with the port of a health check. A socket and an SRV name stay as they are. */
export function withPort(address: string, port: number | undefined): string {
  return port === undefined ? address : address.replace(/:\d+$/, `:${port}`)
}

function isHostAndPort(text: string): boolean {
  const address = parseHostPort(text)
  const hasLeadingZeroInPort = /:0[0-9]*$/.test(text)
  if (address === null || hasLeadingZeroInPort) return false
  if (text.startsWith('[')) return isIP(address.host) === 6
  return isIP(address.host) === 4 || HOST_NAME.test(address.host)
}

/** Returns what is wrong with an address, as the end of a sentence, or null if it is valid. */
function problemWith(text: string): string | null {
  const path = socketPathOf(text)
  const service = srvNameOf(text)

  if (path !== null) {
    if (path.length > SOCKET_PATH_BYTES_MAX)
      return `has a path of more than ${SOCKET_PATH_BYTES_MAX} bytes`
    if (OWN_SOCKET.test(path)) return 'is a path of the sockets of raft-nginx itself'
    return SOCKET_PATH.test(path)
      ? null
      : 'is not unix:/PATH, with letters, digits and . _ - + @ ~ in the path, and no .. or //'
  }

  if (service !== null)
    return HOST_NAME.test(service) ? null : 'is not srv:NAME, such as srv:_http._tcp.shop.internal'

  if (text.startsWith('unix:') && !isHostAndPort(text))
    return 'needs an absolute path, such as unix:/run/app.sock'
  return isHostAndPort(text)
    ? null
    : 'is not HOST:PORT, such as 10.0.0.8:80, [fd00::8]:80 or app1:3000'
}

/** The schema of a backend's address. */
export const BACKEND_ADDRESS = z
  .string()
  .overwrite(normalizeAddress)
  .refine(text => problemWith(text) === null, {
    error: ({ input }) => `${JSON.stringify(input)} ${problemWith(String(input))}`,
  })

export const IP_AND_PORT = BACKEND_ADDRESS.refine(
  text => isIP(parseHostPort(text)?.host ?? '') !== 0,
  'must be IP:PORT',
)

/** The address of a backend that registers itself, as with `raft-nginx pool register`. */
export const REGISTERED_ADDRESS = BACKEND_ADDRESS.refine(
  text => srvNameOf(text) === null,
  'must not be srv:NAME',
)

/** Describes how a backend is written on the command line, for help texts and errors. */
export const BACKEND_SYNTAX = 'HOST:PORT, unix:/PATH or srv:NAME, each optionally with *WEIGHT'
