/**
 * Renders one TCP or UDP site for nginx's `stream` block: an `upstream` block with the site's
 * backends, and one `server` block for each protocol that the site serves (TCP, UDP or both).
 * gateway-streams.ts calls this file.
 */

import type { BoundAddress } from '../../../../nginx/host-listeners.ts'
import {
  block,
  comment,
  contains,
  directive,
  type Statements,
  set,
  when,
} from '../../../compiler/output/directives.ts'
import { AVOID_AFTER_FAILURE } from '../../../compiler/output/upstreams.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import type { SiteBudget } from '../../../model/gateways/capacity.ts'
import type { Backends } from '../../../model/pools/route.ts'
import type { Site } from '../../../model/sites/site.ts'
import {
  keepsUdpSessions,
  servesDnsQueries,
  streamPortsOf,
  type Transport,
  udpResponsesOf,
} from '../../../model/sites/streams.ts'
import { RING_WEIGHT_MAX } from '../../../pools/feature.ts'
import { addressList } from '../access.ts'
import { includeSnippet } from '../context.ts'
import { listen } from '../listeners.ts'
import { CIPHERS, tlsVersions } from '../tls.ts'
import { balancedLines, STREAM_ZONE, serverLines } from '../upstreams.ts'
import { ATTEMPTS_MAX, NO_BACKEND, upstreamNameOf } from './stream-block.ts'
import { ownClientLimit, streamLimits } from './stream-limits.ts'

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
  readonly fleet: { readonly hasTraffic: boolean; readonly budget: SiteBudget } | null
}

/**
 * nginx probes a client that has been silent for 2 minutes, and gives it up after 2 more. A backend
 * cannot do that, because its probes end at the gateway. The kernel's default would wait for 2 hours.
 */
const KEEPALIVE = 'so_keepalive=2m:15s:8'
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
  return [
    ...when(context.fleet === null, ...ownClientLimit(context).zone),
    block('upstream', [name], upstreamLines(context)),
    ...servers,
  ]
}

/**
 * Whether a hash of the client's address and port chooses the backend of a UDP session. Each reload
 * ends all sessions, and round robin would then give their next datagrams to other backends.
 */
function hashesSessions({ site, backends }: StreamContext): boolean {
  const { servers, balance, isInTurn } = backends
  return keepsUdpSessions(site) && servers.length > 1 && balance === undefined && !isInTurn
}

/**
 * nginx refuses `backup` in the lines that follow `hash`, so this must be last. When the hash finds no
 * available backend, nginx goes on by round robin, which includes the backups.
 */
function sessionHashLines({ weights }: Backends): Statements {
  const fitsRing = weights.reduce((sum, weight) => sum + weight, 0) <= RING_WEIGHT_MAX
  return [
    comment('A UDP client returns to its backend after a reload. TCP has no key, and takes turns.'),
    directive('hash', '$rn_session', ...when(fitsRing, 'consistent' as const)),
  ]
}

function upstreamLines(context: StreamContext): Statements {
  const { backends } = context
  const { servers, backups, balance } = backends
  if (servers.length === 0) return [comment('No backend is up.'), NO_BACKEND]
  if (servers.length === 1 && backups === undefined) return serverLines(backends)
  // Through this `zone` line, all workers share the state of the backends. `AVOID_AFTER_FAILURE`
  // has the parameters `max_fails` and `fail_timeout`.

  // nginx does not allow `backup` together with `hash`, so the backups are left out. They are still
  // used: once the health check has taken all other backends out, `servers` lists the backups
  // instead.
  if (balance?.hash === 'remote_addr')
    return [
      STREAM_ZONE.line,
      directive('hash', '$remote_addr', 'consistent'),
      ...serverLines(backends, ...AVOID_AFTER_FAILURE),
    ]
  return [
    ...balancedLines(backends, STREAM_ZONE),
    ...when(hashesSessions(context), ...sessionHashLines(backends)),
  ]
}

function serverBlockLines(
  transport: Transport,
  sockets: readonly BoundAddress[],
  context: StreamContext,
): Statements {
  const { site, resets } = context
  const switchedOff = resets.filter(
    line => !(site.proxyProtocol && contains([line], 'proxy_protocol')),
  )
  return [
    ...(transport === 'tcp' ? tcpLines(sockets, context) : udpLines(sockets, context)),
    ...switchedOff,
    ...addressList(site.access),
    ...passLines(transport, context),
  ]
}

function tcpLines(sockets: readonly BoundAddress[], context: StreamContext): Statements {
  const { site } = context
  const hasTls = site.tls !== 'off'
  return [
    ...sockets.map(socket => listen(socket, ...when(hasTls, 'ssl'), KEEPALIVE)),
    directive('proxy_socket_keepalive', 'on'),
    // `proxy_half_close` is used only without TLS. With TLS, it would make nginx omit the alert
    // `close_notify`, which clients expect.
    ...(hasTls ? tlsLines(context) : [directive('proxy_half_close', 'on')]),
    ...when(site.proxyProtocol, directive('proxy_protocol', 'on')),
    directive('proxy_connect_timeout', verbatim(site.connectTimeout ?? DEFAULT_TIMEOUTS.connect)),
    directive('proxy_timeout', verbatim(site.timeout ?? DEFAULT_TIMEOUTS.tcp)),
  ]
}

function udpLines(sockets: readonly BoundAddress[], context: StreamContext): Statements {
  const { site } = context
  const responses = udpResponsesOf(site)
  const timeout = site.timeout ?? DEFAULT_TIMEOUTS[servesDnsQueries(site) ? 'dns' : 'udp']
  return [
    comment('With reuseport, all datagrams of a client reach the same worker.'),
    ...sockets.map(socket => listen(socket, 'udp', 'reuseport')),
    ...(responses === 'any' ? [] : [directive('proxy_responses', responses)]),
    directive('proxy_timeout', verbatim(timeout)),
    ...when(hashesSessions(context), set('rn_session', verbatim('$remote_addr:$remote_port'))),
  ]
}

function tlsLines({ pem, inherited }: StreamContext): Statements {
  return [
    directive('ssl_certificate', verbatim(pem)),
    directive('ssl_certificate_key', verbatim(pem)),
    ...tlsVersions(inherited),
    ...when(!inherited.has('ssl_ciphers'), directive('ssl_ciphers', verbatim(CIPHERS.join(':')))),
  ]
}

/**
 * Returns `proxy_pass`, with the lines for the connection limit, the bans and the traffic log. The
 * output of `site show --nginx` has only `proxy_pass` and the limit for each client.
 */
function passLines(transport: Transport, context: StreamContext): Statements {
  const { id, site, backends, fleet } = context
  if (fleet === null)
    return [...ownClientLimit(context).limit, directive('proxy_pass', verbatim(upstreamNameOf(id)))]
  const { hasTraffic, budget } = fleet
  return [
    ...streamLimits(site, transport, budget),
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
