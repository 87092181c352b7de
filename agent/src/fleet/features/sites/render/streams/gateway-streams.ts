/**
 * Renders the stream sites of one gateway: the sites with the option `tcp` or `udp`, which nginx
 * serves in its `stream` block. gateway.ts adds them one by one, and then takes their files. This
 * file checks their ports and does no I/O. Two other files write the directives:
 *
 *     stream-site.ts     the `upstream` and `server` blocks of one site
 *     stream-block.ts    the `stream` block around them, the bans and the traffic log
 *
 * Unlike HTTP sites, stream sites never use njs, so their backends always change by a reload.
 */

import { ANY_IPV4, ANY_IPV6, normalAddress } from '../../../../../shared/nginx/config/listen.ts'
import { childrenOf } from '../../../../../shared/nginx/config/syntax.ts'
import { parseHostPort } from '../../../../../shared/os/sockets.ts'
import type { Config } from '../../../../../store/config/config.ts'
import { siteFileName, streamFolderOf } from '../../../../compiler/generation-part.ts'
import { lineFault, moduleFault, portFault } from '../../../../compiler/operator/stream-ports.ts'
import { comment, type Statements, when } from '../../../../compiler/output/directives.ts'
import { print } from '../../../../compiler/output/print.ts'
import { digestOfRoute, type PlainPools } from '../../../../compiler/plain-pools.ts'
import type { BoundAddress, Gateway, SiteSelection } from '../../../../compiler/site-renderer.ts'
import { requestLimitOf, type SiteBudget } from '../../../../model/gateways/capacity.ts'
import { type Backends, streamKeyOf } from '../../../../model/pools/route.ts'
import { COMPILED_LINK } from '../../../../model/rules/compiled.ts'
import type { Finding } from '../../../../model/rules/findings.ts'
import type { Site } from '../../../../model/sites/site.ts'
import { portText, type StreamPort, streamPortsOf } from '../../../../model/sites/streams.ts'
import { STREAM_ZONE, zoneResizer } from '../backend-zone.ts'
import { Inheritance } from '../inherited/treatments.ts'
import { streamBlockFiles } from './stream-block.ts'
import { streamSite } from './stream-site.ts'

interface ServedStream {
  readonly site: Site
  readonly backends: Backends
  readonly sockets: readonly BoundAddress[]
  readonly statements: Statements
  readonly findings: readonly Finding[]
}

export class GatewayStreams {
  readonly served = new Map<string, ServedStream>()
  readonly #gateway: Gateway
  readonly #selection: SiteSelection
  readonly #budget: SiteBudget
  readonly #inheritance: Inheritance
  /** The id of the site that uses each port. The keys come from `portText`. */
  readonly #siteByPort = new Map<string, string>()

  constructor(gateway: Gateway, selection: SiteSelection, budget: SiteBudget) {
    this.#gateway = gateway
    this.#selection = selection
    this.#budget = budget
    this.#inheritance = new Inheritance('stream', gateway.neighbours.stream.ownBlock?.block ?? [])
  }

  /** Records a port from the option `ports` of an HTTP site, so that no stream site takes it. */
  reserve(id: string, port: number): void {
    this.#siteByPort.set(portText({ transport: 'tcp', port }), id)
  }

  /**
   * Renders a site, and claims its ports.
   * @throws Error if the site cannot be served
   */
  add(id: string, site: Site): void {
    const { settings, neighbours, host } = this.#gateway
    const ports = streamPortsOf(site)
    // nginx needs the stream module, and its configuration needs the line that includes our files.
    const fault = [
      moduleFault(this.#gateway),
      lineFault(this.#gateway),
      ...ports.map(port => this.#faultOf(port)),
    ].find(Boolean)
    if (fault) throw new Error(fault)

    // nginx refuses a TLS port without a certificate, so the TCP port stays closed until the site
    // has its certificate.
    const lacksCertificate =
      site.tls !== 'off' && this.#selection.certificates?.has(streamFolderOf(id)) === false
    const open = ports.filter(({ transport }) => transport === 'udp' || !lacksCertificate)
    const sockets = socketsOf(open, settings.address, host.hasIpv6)

    const backends = this.#backendsOf(site.pool ?? '')
    const loop = findLoopingBackend(backends, sockets)
    if (loop !== undefined)
      throw new Error(
        `the backend ${loop} is this site's own port, so nginx would connect to itself: name the application's port`,
      )

    // `ownBlock` is the operator's own `stream` block, if there is one.
    const { ownBlock } = neighbours.stream
    const limit = requestLimitOf(site.connectionShare, this.#budget)
    const statements = [
      ...when(lacksCertificate, comment('The TCP port opens when the site has its certificate.')),
      ...streamSite({
        id,
        site,
        backends,
        sockets,
        pem: `${COMPILED_LINK}/certificates/${streamFolderOf(id)}/tls.pem`,
        inherited: new Set((ownBlock ? childrenOf(ownBlock) : []).map(({ name }) => name)),
        resets: this.#inheritance.resets,
        // `hasTraffic` is true if the gateway writes the logs from which the agent counts sessions.
        fleet: {
          hasTraffic: host.hasTraffic,
          // `limit` is null if the site has no limit of connections.
          connectionsMax: limit && Math.min(limit, this.#budget.requests),
        },
      }),
    ]

    for (const port of ports) this.#siteByPort.set(portText(port), id)
    const findings = this.#inheritance.findings(site, statements, neighbours)
    this.served.set(id, { site, backends, sockets, statements, findings })
  }

  get sockets(): BoundAddress[] {
    return [...this.served.values()].flatMap(({ sockets }) => sockets)
  }

  /**
   * For each pool, a digest of the backends that were rendered. The agent compares these digests
   * with the stored pools to see whether a reload is needed. "Plain" means that the pools are
   * written as `upstream` blocks. `streamKeyOf` marks a pool's name as used by a stream site.
   */
  get plainPools(): PlainPools {
    const backendLists = Array.from(this.served.values(), ({ backends }) => backends)
    return Object.fromEntries(
      backendLists.map(backendList => [streamKeyOf(backendList.pool), digestOfRoute(backendList)]),
    )
  }

  /**
   * The files for nginx, by name. If no site has an open port, there are no files, and nginx loads
   * nothing for streams.
   */
  get files(): [name: string, statements: Statements][] {
    if (this.sockets.length === 0) return []
    const open = [...this.served].filter(([, { sockets }]) => sockets.length > 0)
    const all = open.flatMap(([, { statements }]) => statements)
    const withZoneSize = zoneResizer(STREAM_ZONE, all)
    const own = open.map(([id, { statements }]): [string, Statements] => [
      `streams/${siteFileName(id)}.conf`,
      withZoneSize(statements),
    ])
    const names = own.map(([name]) => name)
    return [...streamBlockFiles(names, this.#gateway), ...own]
  }

  #faultOf(port: StreamPort): string | null {
    const user = this.#siteByPort.get(portText(port))
    if (user === undefined) return portFault(port, this.#gateway)
    return `${portText(port)} is used by the site ${user}: give one of them another port`
  }

  #backendsOf(pool: string): Backends {
    // `routes` returns the pool's backends, or a text that says why it cannot.
    const route = this.#selection.routes?.(streamKeyOf(pool))
    return typeof route === 'object' ? route : { pool, servers: [], weights: [] }
  }
}

/** Renders the site for `site show --nginx`, as a text for the operator's own `stream` block. */
export function streamTakeOverText(
  id: string,
  site: Site,
  { address }: Config['sites'],
  backends: Backends,
): string {
  const hasTls = site.tls !== 'off'
  const notes = comment(
    `The site ${id} as your own configuration, with its present backends. It belongs into stream {}.`,
    'Two servers cannot share its port. So first end the site, and then reload nginx on each gateway:',
    `raft-nginx site remove '${id}'`,
    ...when(
      hasTls,
      '',
      `Save a certificate and its key as ${siteFileName(id)}.pem beside nginx.conf.`,
    ),
  )
  const blocks = streamSite({
    id,
    site,
    backends,
    sockets: socketsOf(streamPortsOf(site), address, true),
    pem: `${siteFileName(id)}.pem`,
    inherited: new Set(),
    resets: [],
    fleet: null,
  })
  return print([notes, ...blocks])
}

/**
 * Returns a backend whose address is a socket of the site itself, if there is one. Such a backend
 * would pass its health checks. But for a single client, nginx would connect to itself again and
 * again, until the site has no connections left.
 */
function findLoopingBackend(
  { servers, backups }: Backends,
  sockets: readonly BoundAddress[],
): string | undefined {
  return [...servers, ...(backups?.servers ?? [])].find(server => {
    const backend = parseHostPort(server)
    if (backend === null) return false
    const host = normalAddress(backend.host)
    const wildcard = wildcardForLoopback(host)
    return sockets.some(
      ({ address, port }) => port === backend.port && [host, wildcard].includes(address),
    )
  })
}

/** Returns the wildcard address that also receives connections to this loopback address. */
function wildcardForLoopback(host: string): string | null {
  if (host === '::1') return ANY_IPV6
  return host.startsWith('127.') ? ANY_IPV4 : null
}

/** @param onlyAddress the setting `sites.address` */
function socketsOf(
  ports: readonly StreamPort[],
  onlyAddress: string | null,
  hasIpv6: boolean,
): BoundAddress[] {
  const addresses =
    onlyAddress === null ? [ANY_IPV4, ...when(hasIpv6, ANY_IPV6)] : [normalAddress(onlyAddress)]
  return ports.flatMap(({ transport, port }) =>
    addresses.map(address => ({ address, port, ...(transport === 'udp' && { isUdp: true }) })),
  )
}
