/**
 * Parses, chooses and checks the address and the name of a new node, for `raft-nginx init` and
 * `join`. A node uses two ports: its HTTP port, 8185 by default, and the next one for Raft.
 */
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { connect, createServer, isIP } from 'node:net'
import { hostname } from 'node:os'
import { InvalidArgumentError } from 'commander'
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import {
  addressText,
  bracketed,
  type HostPort,
  listen,
  parseHostPort,
} from '../../../lib/os/sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { isLoopback } from '../../../platform/settings/cross-checks.ts'
import { describeError } from '../../../store/peers/connector.ts'

export const DEFAULT_PORT = 8185
const CONNECT_MS = 5_000

/** Parses `10.0.0.1`, `fd00::1`, `gw1.example`, or one of them with a port, such as `[fd00::1]:9185`. */
export function parseAddress(text: string): HostPort {
  const withPort = `${bracketed(text)}:${DEFAULT_PORT}`
  const { host = '', port = 0 } = parseHostPort(text) ?? parseHostPort(withPort) ?? {}
  // A host of only digits and dots, or with a colon, must be a valid IP address. The highest port
  // is 65534, because Raft uses the next port.
  const isMistyped = /^[0-9.]*$|:/.test(host) && isIP(host) === 0
  if (isMistyped || port < 1 || port > 65_534) {
    throw new InvalidArgumentError(
      'It must be an IP address or a host name, with or without a port, such as 10.0.0.1 or [fd00::1]:8185.',
    )
  }
  if (/^[0.:]+$/.test(host)) {
    throw new InvalidArgumentError('It must be an address that other hosts can connect to.')
  }
  return { host, port }
}

/** Returns the address at which agents connect to each other: the port after the HTTP port. */
export function raftAddress({ host, port }: HostPort): HostPort {
  return { host, port: port + 1 }
}

/**
 * Checks that an agent could listen at an address, by listening there for a moment.
 * @param host empty for all addresses
 * @param option the option that the error tells the operator to change
 */
export async function checkCanListen({ host, port }: HostPort, option: string): Promise<void> {
  const server = createServer(socket => socket.destroy())
  await listen(server, { port, ...(host && { host }) }).catch(error => {
    const problem = `cannot listen on ${addressText({ host, port })}: ${describeError(error)}`
    throw failure(`${problem}. Choose another address with ${option}`)
  })
  await once(server.close(), 'close')
}

/**
 * Resolves the node's own address, checks that an agent could listen on these ports of it, and
 * returns the resolved address.
 * @throws CommandError
 */
export async function checkOwnAddress(own: HostPort, ports: readonly number[]): Promise<HostPort> {
  const refusal = (problem: string) => failure(`${problem}. Choose another address with --address`)
  // IPv4 is preferred here, because the agent prefers it too when it resolves this name.
  const { address: host } = await lookup(own.host, { order: 'ipv4first' }).catch(error => {
    throw refusal(`${own.host}: ${describeError(error)}`)
  })
  // Debian's /etc/hosts gives the host's own name the address 127.0.1.1.
  if (isLoopback(host) && !isLoopback(own.host)) {
    throw refusal(`${own.host} resolves to ${host} on this host, which other hosts cannot reach`)
  }
  for (const port of ports) await checkCanListen({ host, port }, '--address')
  return { host, port: own.port }
}

/**
 * Returns the address of a host that joins.
 * @param routed the local IP address of the host's connection to the cluster. It is used if
 * `--address` was not given
 */
export function joiningAddress(given: HostPort | undefined, routed: string): HostPort {
  if (given === undefined) return { host: routed, port: DEFAULT_PORT }
  if (isLoopback(given.host) && !isLoopback(routed))
    throw failure(`other hosts cannot reach ${given.host}: leave --address out to use ${routed}`)
  return given
}

class Unreachable extends CommandError {
  readonly reason: string

  constructor(reason: string) {
    const advice = 'Check that the agent runs there, and that no firewall blocks this port'
    super(EXIT.unsettled, `${reason}. ${advice}`, null)
    this.reason = reason
  }
}

/** Returns the message of an error from `connectAndGetLocalIp`, without its advice. */
export function unreachableReason(error: unknown): string {
  return error instanceof Unreachable ? error.reason : messageOf(error)
}

/**
 * Connects to another host, and returns the local IP address of that connection.
 * @throws CommandError if the host cannot be reached
 */
export async function connectAndGetLocalIp(to: HostPort): Promise<string> {
  const socket = connect({ ...to, timeout: CONNECT_MS })
  socket.on('timeout', () => socket.destroy(new Error(`no response in ${CONNECT_MS / 1000} s`)))
  try {
    await once(socket, 'connect')
    return socket.localAddress ?? ''
  } catch (error) {
    throw new Unreachable(`cannot reach ${addressText(to)}: ${describeError(error)}`)
  } finally {
    socket.destroy()
  }
}

/**
 * Returns two node names to try: the host's name, and that name with the address, such as
 * `debian-10-0-0-2`. The second name is needed if several hosts were cloned from one image, and so
 * have the same host name.
 */
export function defaultNodeNames({ host, port }: HostPort): readonly [string, string] {
  const asName = (text: string) => text.replaceAll(/\W+/g, '-').replaceAll(/^-|-$/g, '')
  const name = asName(hostname().split('.')[0] ?? '') || 'node'
  const suffix = asName(port === DEFAULT_PORT ? host : `${host}:${port}`).slice(-45)
  // A node's name has at most 64 characters.
  return [name, `${name.slice(0, 63 - suffix.length)}-${suffix}`]
}
