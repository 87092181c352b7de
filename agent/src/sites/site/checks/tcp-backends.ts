/**
 * Site checks for the mistakes of a TCP site that pass every health check, because the backend
 * accepts connections:
 *
 * - The site sends the PROXY protocol and the backend does not accept it, or the reverse.
 * - A mistyped port leads to another kind of server than before.
 * - `--server-timeout` is so short that it closes idle connections.
 *
 * For the first two, the leader sends one line to a backend and compares the reactions. The backend
 * may log that line. So this happens only when the setting changes, and not with `--no-check`.
 */

import { connect } from 'node:net'
import { addressText, type HostPort, parseHostPort } from '../../../lib/os/sockets.ts'
import { parseDays } from '../../../lib/pure/duration.ts'
import type { Site } from '../../model/sites/site.ts'
import { POOL, type Pool, PROBE_MS_MAX } from '../../pools/feature.ts'
import {
  dialableBackends,
  isServing,
  type Remark,
  type SiteCheck,
  type SlowSiteCheck,
} from './site-check.ts'

/** A site before or after a change, with its pool. */
export interface TcpTarget {
  readonly site: Site | null | undefined
  readonly pool: Pool | null | undefined
}

/** What a backend has done within `REACTION_MS`. */
interface Reaction {
  readonly text: string
  readonly isClosed: boolean
}

const REACTION_MS = 500
const TEXT_CHARS_MAX = 200
const OTHER_LINE = 'raft-nginx check\r\n\r\n'
/** The responses of HTTP, Redis, SMTP and FTP servers to a line that they do not understand. */
const COMPLAINT = /^HTTP\/1\.\d 400|^-ERR|^220[ -].*\n5\d\d /s
const SERVER_KINDS: readonly (readonly [name: string, test: (reaction: Reaction) => boolean])[] = [
  ['an HTTP server', ({ text }) => /^(?:HTTP\/1\.|<!DOCTYPE|<html)/i.test(text)],
  ['an SSH server', ({ text }) => text.startsWith('SSH-')],
  ['a Redis server', ({ text }) => /^-(?:ERR|NOAUTH|DENIED)/.test(text)],
  ['a mail or FTP server', ({ text }) => /^220[ -]/.test(text)],
  // The first packet has a length below 65,536, the number 0, and the protocol version 10.
  ['a MySQL server', ({ text }) => text.startsWith('\0\0\n', 2)],
  ['a server that closes the connection, as PostgreSQL does', isSilentClose],
]

/** Clients of SSH, MySQL, PostgreSQL, Redis and MongoDB keep idle connections for minutes. */
const IDLE_PORTS = [22, 3306, 5432, 6379, 6432, 27017]
const TIMEOUT_MS_MIN = { ofIdlePorts: 120_000, ofOthers: 10_000 }

export const IDLE_TIMEOUT_CHECK: SiteCheck = {
  reason: 'VISITORS_REFUSED',
  severity: 'inform',
  isReportedOnce: true,
  *check({ spec: { tcp, udp, timeout, to = [] } }) {
    // A site with both ports, such as DNS, has one timeout for both.
    if (tcp === undefined || udp !== undefined || timeout === undefined) return
    const ports = [tcp, ...to.map(word => Number(/:(\d+)(?:\*\d+)?$/.exec(word)?.[1]))]
    const isIdle = ports.some(port => IDLE_PORTS.includes(port))
    if ((parseDays(timeout) ?? Infinity) >= TIMEOUT_MS_MIN[isIdle ? 'ofIdlePorts' : 'ofOthers'])
      return
    yield {
      field: 'timeout',
      message: `nginx closes each connection that is silent for ${timeout}, also an idle one, or one that waits for a slow query`,
      remedy: 'raise --server-timeout; --connect-timeout limits the wait for a dead backend',
    }
  },
}

export const TCP_BACKENDS_CHECK: SlowSiteCheck = {
  reason: 'BACKEND_PROTOCOL',
  severity: 'inform',
  isLoss: isServing,
  *check({ name, before, after }, context) {
    const targetOf = (site: Site | undefined, ruleOf: typeof context.after): TcpTarget => ({
      site,
      pool: ruleOf(POOL, site?.pool ?? ''),
    })
    const old = targetOf(before?.stored, context.before)
    const changed = targetOf(after?.stored, context.after)
    if (context.isRestoring) return
    // The author of a site does not control the backends of a shared pool.
    if (!context.owns(POOL.name, changed.site?.pool ?? '') && changed.pool?.site !== name) return
    const fault = tcpBackendFault(old, changed)
    if (fault !== null) yield fault
  },
}

/** Resolves to what is wrong with the backends after a change, or to null. Returns null if nothing needs a test. */
export function tcpBackendFault(
  before: TcpTarget,
  after: TcpTarget,
): Promise<Remark | null> | null {
  const old = backendsOf(before)
  const backends = backendsOf(after)
  const [first] = backends
  if (first === undefined) return null
  const added = backends.find(
    ({ host, port }) => !old.some(own => own.host === host && own.port === port),
  )
  const hadHeader = old.length > 0 && before.site?.proxyProtocol === true

  if (after.site?.proxyProtocol) {
    const tested = hadHeader ? added : first
    return tested ? refusesHeader(tested) : null
  }
  if (hadHeader) return requiresHeader(first)
  const moved = backends.find(({ port }) => old.every(own => own.port !== port))
  return old[0] && moved ? differentKinds(old[0], moved) : null
}

/** The address of a pool for a group of gateways may lead to another backend from this host. */
function backendsOf({ site, pool }: TcpTarget): HostPort[] {
  if (site?.tcp === undefined || site.off || !pool?.check || (pool.group ?? site.group)) return []
  return dialableBackends(pool).flatMap(address => parseHostPort(address) ?? [])
}

async function refusesHeader(backend: HostPort): Promise<Remark | null> {
  const [idle, proxied] = await Promise.all([reactionTo(backend, ''), reactionTo(backend, 'PROXY')])
  if (idle === null || proxied === null) return null
  // A backend that accepts the header may respond and close, but it does not greet before it has read the header.
  const isCutOff = proxied.isClosed && !idle.isClosed && (proxied.text === '' || idle.text !== '')
  if (!isCutOff && !COMPLAINT.test(proxied.text)) return null
  return {
    field: 'proxyProtocol',
    message: `${addressText(backend)} does not accept the PROXY protocol`,
    remedy: 'turn it on at the backend, or give --proxy-protocol off',
  }
}

async function requiresHeader(backend: HostPort): Promise<Remark | null> {
  const [plain, proxied] = await Promise.all([
    reactionTo(backend, OTHER_LINE),
    reactionTo(backend, 'PROXY'),
  ])
  if (plain === null || proxied === null || !isSilentClose(plain) || isSilentClose(proxied))
    return null
  return {
    field: 'proxyProtocol',
    message: `${addressText(backend)} closes connections without the PROXY protocol`,
    remedy: 'turn it off at the backend, or give --proxy-protocol',
  }
}

async function differentKinds(old: HostPort, moved: HostPort): Promise<Remark | null> {
  const kindOf = async (backend: HostPort): Promise<string | undefined> => {
    const reaction = await reactionTo(backend, OTHER_LINE)
    return SERVER_KINDS.find(([, test]) => reaction && test(reaction))?.[0]
  }
  const [oldKind, kind] = await Promise.all([kindOf(old), kindOf(moved)])
  if (oldKind === undefined || kind === undefined || kind === oldKind) return null
  return {
    field: 'to',
    message: `${addressText(moved)} is ${kind}, but the present backend ${addressText(old)} is ${oldKind}`,
    remedy: 'check the port',
  }
}

function isSilentClose({ text, isClosed }: Reaction): boolean {
  return isClosed && text === ''
}

/**
 * Resolves to null if the backend accepts no connection, which the health check reports.
 * @param line `PROXY` stands for the header that nginx would send for this connection
 */
function reactionTo(backend: HostPort, line: string): Promise<Reaction | null> {
  return new Promise(resolve => {
    let text: string | null = null
    const socket = connect(backend).setEncoding('latin1')
    const finish = (isClosed: boolean): void => {
      clearTimeout(timer)
      resolve(text === null ? null : { text, isClosed })
      socket.destroy()
    }
    // If the agent was busy, a reaction may be waiting when the time is over. It is read first.
    const finishAfter = (ms: number) => setTimeout(() => setImmediate(finish, false), ms)
    let timer = finishAfter(PROBE_MS_MAX)
    socket.on('connect', () => {
      const { localAddress, remoteAddress, localPort, remotePort, remoteFamily } = socket
      const ends = `${localAddress} ${remoteAddress} ${localPort} ${remotePort}`
      text = ''
      socket.write(line === 'PROXY' ? `PROXY TCP${remoteFamily?.at(-1)} ${ends}\r\n` : line)
      clearTimeout(timer)
      timer = finishAfter(REACTION_MS)
    })
    socket.on('data', (more: string) => {
      text = (text + more).slice(0, TEXT_CHARS_MAX)
    })
    socket.on('error', () => {}).on('close', () => finish(true))
  })
}
