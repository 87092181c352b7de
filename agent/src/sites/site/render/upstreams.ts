/**
 * Renders the `upstream` blocks for sites, and the cookie of sticky sessions. They are used by sites in the "plain"
 * form (form.ts), whose backends are written into nginx's configuration. Sites that use a pool in the same way share a
 * block, such as `upstream web.pool`.
 *
 * A block is returned as a `Value`: its name, with the block attached as a definition. The compiler
 * writes each definition that some site uses once, at http level.
 *
 * `Backends` describes a pool: `servers` has the addresses of its backends, `backups` its backup
 * backends, and `balance` its balancing method. `balance.cookie` is the name of the cookie for
 * sticky sessions.
 */

import { hash } from 'node:crypto'
import type { BackendGroup } from '../../../types/njs-types.ts'
import {
  block,
  comment,
  type Directive,
  directive,
  entry,
  type Statement,
  type Statements,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import {
  AVOID_AFTER_FAILURE,
  hashKey,
  KEEPALIVE,
  NO_KEEPALIVE,
  serverLine,
} from '../../compiler/output/upstreams.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import type { Backends } from '../../model/pools/route.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { backendTls } from './backend-tls.ts'
import type { SiteContext } from './context.ts'
import { escapeRegex } from './escapes.ts'
import { nginxModuleOf } from './protocols.ts'
import { digestNamedMap, namedMap } from './variables.ts'

/** How a location connects to its backends. */
export interface Transport {
  /** The suffix after the pool's name in the name of the upstream block. */
  readonly suffix: string
  readonly keepalive: Statements
}

/** With this parameter, nginx never takes a backend out after failed requests. */
const NEVER_AVOID = 'max_fails=0'
/** The keepalive lines for FastCGI and uwsgi, whose connections are not kept. */
const CLOSE_IDLE_CONNECTIONS = [
  comment('An idle connection would hold a worker of the backend.'),
  ...NO_KEEPALIVE,
]
/**
 * The extra attributes of the sticky cookie on HTTPS. After a sign-in, another site may post a form
 * to this site. With `SameSite=None`, the browser sends the cookie with that form too, so the
 * visitor stays on the same backend.
 */
const SAME_SITE = namedMap('rn_same_site', variable('raft_scheme'), [
  entry('https', '; Secure; SameSite=None'),
])

/**
 * Returns how a location connects to its backends. All locations that name an `upstream` block
 * share its connections and TLS sessions. So each protocol and each set of TLS settings gets a
 * block of its own, whose name has its own suffix. Every suffix ends in `pool`, so that a block
 * never has the same name as a host in the operator's `proxy_pass`.
 */
export function transportOf(location: SiteLocation, context: SiteContext): Transport {
  const { protocol = 'http' } = location
  const tls = backendTls(location, context).map(({ args }) => args)
  const settings = when(tls.length > 0, hash('sha256', JSON.stringify(tls)).slice(0, 16))
  return {
    suffix: `.${[...when(protocol !== 'http', protocol), ...settings, 'pool'].join('-')}`,
    keepalive: ['proxy', 'grpc'].includes(nginxModuleOf(location))
      ? KEEPALIVE
      : CLOSE_IDLE_CONNECTIONS,
  }
}

/** Returns a transport whose requests each get a new connection. */
export function withoutKeepalive(transport: Transport): Transport {
  if (transport.keepalive !== KEEPALIVE) return transport
  return { suffix: transport.suffix.replace('.', '.once-'), keepalive: NO_KEEPALIVE }
}

/**
 * Returns the name of the upstream block that gets a request. With sticky sessions, the name is a
 * variable.
 */
export function upstreamOf(backends: Backends, transport: Transport): Value {
  const wholePool = defineUpstream(backends.pool, transport, upstreamBlockLines(backends))
  const cookie = backends.balance?.cookie
  if (cookie === undefined) return wholePool

  // With sticky sessions, each backend gets an `upstream` block of its own, in which the next two
  // backends are backups. The visitor's cookie holds the backend's id from `ids`, and selects the
  // block.
  const { pool, servers, ids = [] } = backends
  const byCookie = servers.map((server, index) => {
    const others = [...servers.slice(index + 1), ...servers.slice(0, index)].slice(0, 2)
    const backendUpstream = defineUpstream(`${pool}.${ids[index]}`, transport, [
      serverLine(server, NEVER_AVOID),
      ...others.map(other => serverLine(other, 'backup', NEVER_AVOID)),
    ])
    return entry(`~(?:^|; *)${escapeRegex(cookie)}=${ids[index]}(?:;|$)`, backendUpstream)
  })
  return digestNamedMap('sticky', variable('http_cookie'), [
    comment('The cookie names the backend of a visitor. New visitors take turns.'),
    ...byCookie,
    entry('default', wholePool),
  ])
}

/**
 * Returns the value of `Set-Cookie` for sticky sessions. The value is empty if the visitor's cookie
 * already names the backend that has responded.
 */
export function stickyCookie(backends: Backends, transport: Transport): Value {
  const { pool, servers, ids = [], balance } = backends
  // `$raft_pool_name` names the pool that handles the request.
  const subject = template`$raft_pool_name ${upstreamOf(backends, transport)} $upstream_addr`

  // Each entry is for one backend. It matches if that backend has responded, but the request did
  // not go through that backend's own `upstream` block.
  const cookies = servers.map((server, index) =>
    entry(
      `~^${escapeRegex(pool)} (?!${escapeRegex(`${pool}.${ids[index]}.`)}).* ${escapeRegex(server)}$`,
      template`${text(`${balance?.cookie}=${ids[index]}`)}; Path=/; HttpOnly${SAME_SITE}`,
    ),
  )
  return digestNamedMap('cookie', subject, [
    comment('A visitor gets a new cookie if its cookie does not name the backend that responded.'),
    VOLATILE,
    ...cookies,
  ])
}

function defineUpstream(
  namePrefix: string,
  { suffix, keepalive }: Transport,
  lines: Statements,
): Value {
  const name = namePrefix + suffix
  const statements = [block('upstream', [verbatim(name)], [...lines, ...keepalive])]
  return { source: name, definitions: [{ name: `upstream ${name}`, statements }] }
}

/** Returns the balancing method and the `server` lines of a pool's block. */
function upstreamBlockLines(backends: Backends): Statements {
  const { servers, backups, balance } = backends
  if (servers.length === 1 && backups === undefined) return serverLines(backends)

  // When balancing by a hash, nginx must not take a backend out after a failure: one timeout would
  // move all clients of that backend. Only the health check takes a dead backend out.
  if (balance?.hash)
    return [
      directive('hash', hashKey(balance.hash), 'consistent'),
      ...serverLines(backends, NEVER_AVOID),
    ]
  return balancedLines(backends, HTTP_ZONE)
}

/** The lines for round robin or `least_conn`. Through the zone, all workers share the state of the backends. */
export function balancedLines(backends: Backends, zone: BackendZone): Statements {
  const { backups, balance } = backends
  return [
    zone.line,
    ...when(balance?.least, directive('least_conn')),
    ...serverLines(backends, ...AVOID_AFTER_FAILURE),
    ...when(!backups, comment('If all have just failed, nginx tries them anyway.')),
    ...serverLines(backups ?? backends, 'backup', NEVER_AVOID),
  ]
}

export function serverLines(
  { servers, weights }: BackendGroup,
  ...flags: readonly string[]
): Statements {
  return servers.map((server, index) =>
    serverLine(server, ...when(weights[index] !== 1, `weight=${weights[index]}`), ...flags),
  )
}

// Renders the `zone` line of the sites' `upstream` blocks. Through that shared memory zone, all
// nginx workers share the round-robin position, the failures and the connection counts. All HTTP
// sites use one zone, and all TCP and UDP sites use another. A large zone is cheap, because only
// its used pages take memory.
//
// Each `upstream` block is first rendered with the smallest zone size. Once all blocks are known,
// `zoneResizer` replaces that size with one that holds the backends of all blocks.

/** The size of a zone is a multiple of this. */
const STEP_MB = 32
/**
 * How many backends are planned for each megabyte of the zone. A `server` line takes up to 1 kB, so
 * they fill at most half of the zone. The other half is left for TLS sessions.
 */
const SERVER_LINES_PER_MB = 512

export interface BackendZone {
  readonly name: string
  /** The line with the smallest size. It must be the first line of each block that uses the zone. */
  readonly line: Directive
}

export const HTTP_ZONE = backendZone('raft_backends')
export const STREAM_ZONE = backendZone('raft_stream_backends')

/**
 * Returns a function that replaces the `zone` line of `upstream` blocks. The new size is large
 * enough for all blocks in `all`. The caller must apply the function to every block, because nginx
 * refuses two sizes for one zone.
 */
export function zoneResizer(
  zone: BackendZone,
  all: Statements,
): (statements: Statements) => Statements {
  const usesZone = (statement: Statement): statement is Directive & { block: Statements } =>
    statement.type === 'directive' && statement.block?.[0] === zone.line

  const lines = all.filter(usesZone).flatMap(upstream => upstream.block)
  const servers = lines.filter(line => line.type === 'directive' && line.name === 'server')
  const steps = Math.ceil(servers.length / SERVER_LINES_PER_MB / STEP_MB)
  if (steps <= 1) return statements => statements

  const larger = zoneLine(zone.name, steps * STEP_MB)
  return statements =>
    statements.map(statement =>
      usesZone(statement)
        ? { ...statement, block: [larger, ...statement.block.slice(1)] }
        : statement,
    )
}

function backendZone(name: string): BackendZone {
  return { name, line: zoneLine(name, STEP_MB) }
}

function zoneLine(name: string, megabytes: number): Directive {
  return directive('zone', verbatim(name), verbatim(`${megabytes}m`))
}
