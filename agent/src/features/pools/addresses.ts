/** The forms of a backend's address: `IP:PORT`, `NAME:PORT`, `unix:/PATH` and `srv:NAME`. */
import { isIP } from 'node:net'
import { z } from 'zod'
import { isLoopback } from '../../config/cross-checks.ts'
import { parseHostPort, SOCKET_PATH_BYTES_MAX } from '../../os/sockets.ts'

/** The last label must not be a number, so that a mistyped IP address does not pass as a name. */
const HOST_NAME = /^(?:\w[\w-]{0,62}\.){0,15}(?![0-9]+\.?$)\w[\w-]{0,62}\.?$/
/**
 * A socket path has no `.` or `..` segments, and no characters that nginx or our rows treat as
 * separators.
 */
const SOCKET_PATH = /^(?:\/(?!\.\.?(?:\/|$))[\w.@+~-]+)+$/

/**
 * The default locations of the agent's and nginx's sockets on hosts and in containers.
 * changes/plan/own-sockets.ts covers other settings.
 */
const OWN_SOCKET =
  /^(?:\/var)?\/run\/raft-nginx(?:-fill|-cache)?\/|^\/proc\/|\/(?:agent|edge)\.sock[^/]*$/

/** Returns the path of a `unix:` address, or null for any other form. */
export function socketPathOf(address: string): string | null {
  return address.startsWith('unix:/') ? address.slice('unix:'.length) : null
}

/** Whether the address means another backend on each gateway: a unix socket, or a port on loopback. */
export function isLocal(address: string): boolean {
  return socketPathOf(address) !== null || isLoopback(parseHostPort(address)?.host ?? '')
}

/** The name of the SRV records; null for another form. */
export function serviceOf(address: string): string | null {
  return /^srv:(?![0-9]*$)/.test(address) ? address.slice('srv:'.length) : null
}

/** Whether the address must be resolved by DNS. */
export function hasHostName(address: string): boolean {
  return socketPathOf(address) === null && isIP(parseHostPort(address)?.host ?? '') === 0
}

/** Converts an address to lower case, unless it is a socket path. */
export function spelled(address: string): string {
  return socketPathOf(address) === null ? address.toLowerCase() : address
}

function isHostAndPort(text: string): boolean {
  const address = parseHostPort(text)
  if (address === null || /:0[0-9]*$/.test(text)) return false
  if (text.startsWith('[')) return isIP(address.host) === 6
  return isIP(address.host) === 4 || HOST_NAME.test(address.host)
}

function faultOf(text: string): string | null {
  const path = socketPathOf(text)
  const service = serviceOf(text)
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

export const SERVER_ADDRESS = z
  .string()
  .overwrite(spelled)
  .refine(text => faultOf(text) === null, {
    error: ({ input }) => `${JSON.stringify(input)} ${faultOf(String(input))}`,
  })

export const IP_AND_PORT = SERVER_ADDRESS.refine(
  text => isIP(parseHostPort(text)?.host ?? '') !== 0,
  'must be IP:PORT',
)

export const REGISTERED_ADDRESS = SERVER_ADDRESS.refine(
  text => serviceOf(text) === null,
  'must not be srv:NAME',
)

export const SERVER_WORDS = 'HOST:PORT, unix:/PATH or srv:NAME, each optionally with *WEIGHT'

/**
 * Parses a backend as people type it. The default port is 80. Returns null if it is malformed;
 * `SERVER_ADDRESS` checks the rest.
 */
export function parseServerWord(word: string): { address: string; weight: number } | null {
  const [, host, weight = '1'] = /^(unix:[^*]+|[^*/]+)(?:\*([0-9]{1,9}))?$/.exec(word) ?? []
  if (host === undefined) return null
  return { address: spelled(/:[^\]]*$/.test(host) ? host : `${host}:80`), weight: Number(weight) }
}
