/**
 * Renders one TCP or UDP site for nginx's `stream` block: an `upstream` block with the site's
 * backends, and one `server` block for each protocol that the site serves (TCP, UDP or both).
 * gateway-streams.ts calls this file.
 */

import {
  block,
  comment,
  contains,
  directive,
  type Statements,
  set,
  when,
} from '../../../../compiler/output/directives.ts'
import { AVOID_AFTER_FAILURE } from '../../../../compiler/output/upstreams.ts'
import { verbatim } from '../../../../compiler/output/values.ts'
import type { BoundAddress } from '../../../../compiler/site-renderer.ts'
import type { Backends } from '../../../../model/pools/route.ts'
import type { Site } from '../../../../model/sites/site.ts'
import { streamPortsOf, type Transport } from '../../../../model/sites/streams.ts'
import { STREAM_ZONE } from '../backend-zone.ts'
import { includeSnippet } from '../context.ts'
import { listenText } from '../sockets.ts'
import { CIPHERS } from '../tls.ts'
import { serverLines } from '../upstreams.ts'
import { ATTEMPTS_MAX, CONNECTIONS_ZONE, NO_BACKEND, upstreamNameOf } from './stream-block.ts'

export interface StreamContext {
  readonly id: string
  readonly site: Site
  readonly backends: Backends
  readonly sockets: readonly BoundAddress[]
  /** The file with the certificate and its key. */
  readonly pem: string
  /** The names of the directives in the operator's own `stream` block. */
  readonly inherited: ReadonlySet<string>
  /** The lines that restore nginx's defaults where that block has changed them. */
  readonly resets: Statements
  /**
   * The settings for the traffic log and the connection limit. Null for the output of `site show
   * --nginx`, which must work without the shared lines of stream-block.ts.
   */
  readonly fleet: { readonly hasTraffic: boolean; readonly connectionsMax: number | null } | null
}

const DNS_PORT = 53
const DEFAULT_TIMEOUTS = { connect: '2s', tcp: '1h', udp: '30s', dns: '5s' } as const

export function streamSite(context: StreamContext): Statements {
  const servers = streamPortsOf(context.site).flatMap(({ transport }) => {
    const sockets = context.sockets.filter(({ isUdp = false }) => isUdp === (transport === 'udp'))
    return when(
      sockets.length > 0,
      block('server', [], serverBlockLines(transport, sockets, context)),
    )
  })
  const name = verbatim(upstreamNameOf(context.id))
  return [block('upstream', [name], upstreamLines(context.backends)), ...servers]
}

function upstreamLines(backends: Backends): Statements {
  const { servers, backups, balance } = backends
  if (servers.length === 0) return [comment('No backend is up.'), NO_BACKEND]
  if (servers.length === 1 && backups === undefined) return serverLines(backends)
  // Through this `zone` line, all workers share the state of the backends. `AVOID_AFTER_FAILURE`
  // has the parameters `max_fails` and `fail_timeout`.
  const zone = STREAM_ZONE.line

  // nginx does not allow `backup` together with `hash`, so the backups are left out. They are still
  // used: once the health check has taken all other backends out, `servers` lists the backups
  // instead.
  if (balance?.hash === 'remote_addr')
    return [
      zone,
      directive('hash', '$remote_addr', 'consistent'),
      ...serverLines(backends, ...AVOID_AFTER_FAILURE),
    ]
  return [
    zone,
    ...when(balance?.least, directive('least_conn')),
    ...serverLines(backends, ...AVOID_AFTER_FAILURE),
    ...when(!backups, comment('If all have just failed, nginx tries them anyway.')),
    ...serverLines(backups ?? backends, 'backup', 'max_fails=0'),
  ]
}

function serverBlockLines(
  transport: Transport,
  sockets: readonly BoundAddress[],
  context: StreamContext,
): Statements {
  const { site, resets } = context
  const { allow, deny = [] } = site.access ?? {}
  const switchedOff = resets.filter(
    line => !(site.proxyProtocol && contains([line], 'proxy_protocol')),
  )
  return [
    ...(transport === 'tcp' ? tcpLines(sockets, context) : udpLines(sockets, site)),
    ...switchedOff,
    ...deny.map(network => directive('deny', verbatim(network))),
    ...(allow ?? []).map(network => directive('allow', verbatim(network))),
    ...when(allow, directive('deny', 'all')),
    ...passLines(context),
  ]
}

function tcpLines(sockets: readonly BoundAddress[], context: StreamContext): Statements {
  const { site } = context
  const hasTls = site.tls !== 'off'
  return [
    ...sockets.map(socket => listen(socket, ...when(hasTls, 'ssl'))),
    // `proxy_half_close` is used only without TLS. With TLS, it would make nginx omit the alert
    // `close_notify`, which clients expect.
    ...(hasTls ? tlsLines(context) : [directive('proxy_half_close', 'on')]),
    ...when(site.proxyProtocol, directive('proxy_protocol', 'on')),
    directive('proxy_connect_timeout', verbatim(site.connectTimeout ?? DEFAULT_TIMEOUTS.connect)),
    directive('proxy_timeout', verbatim(site.timeout ?? DEFAULT_TIMEOUTS.tcp)),
  ]
}

function udpLines(sockets: readonly BoundAddress[], { udp, timeout }: Site): Statements {
  const isDns = udp === DNS_PORT
  return [
    comment('With reuseport, all datagrams of a client reach the same worker.'),
    ...sockets.map(socket => listen(socket, 'udp', 'reuseport')),
    ...when<Statements[number]>(
      isDns,
      comment('A DNS query has one response, which ends the session.'),
      directive('proxy_responses', 1),
    ),
    directive('proxy_timeout', verbatim(timeout ?? DEFAULT_TIMEOUTS[isDns ? 'dns' : 'udp'])),
  ]
}

function tlsLines({ pem, inherited }: StreamContext): Statements {
  return [
    directive('ssl_certificate', verbatim(pem)),
    directive('ssl_certificate_key', verbatim(pem)),
    ...when(!inherited.has('ssl_protocols'), directive('ssl_protocols', 'TLSv1.2', 'TLSv1.3')),
    ...when(!inherited.has('ssl_ciphers'), directive('ssl_ciphers', verbatim(CIPHERS.join(':')))),
  ]
}

/**
 * Returns `proxy_pass`, with the lines for the connection limit, the bans and the traffic log. The
 * output of `site show --nginx` has only `proxy_pass`.
 */
function passLines({ id, backends, fleet }: StreamContext): Statements {
  if (fleet === null) return [directive('proxy_pass', verbatim(upstreamNameOf(id)))]
  const { hasTraffic, connectionsMax } = fleet
  return [
    ...(connectionsMax === null ? [] : [directive('limit_conn', CONNECTIONS_ZONE, connectionsMax)]),
    directive('proxy_next_upstream_tries', ATTEMPTS_MAX),
    comment("$raft_upstream is this site's upstream, unless the client is banned."),
    set('raft_site', verbatim(id)),
    directive('proxy_pass', '$raft_upstream'),
    // The snippet has the `access_log` lines of the traffic log, from which the agent counts
    // sessions.
    ...when(
      hasTraffic,
      set('raft_pool_name', verbatim(backends.pool)),
      includeSnippet('traffic-only'),
    ),
  ]
}

function listen(socket: BoundAddress, ...parameters: readonly string[]): Statements[number] {
  return directive('listen', ...[listenText(socket), ...parameters].map(verbatim))
}
