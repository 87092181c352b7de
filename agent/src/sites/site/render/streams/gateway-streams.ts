/**
 * Renders the stream sites of one gateway: the sites with the option `tcp` or `udp`, which nginx
 * serves in its `stream` block. gateway.ts adds them one by one, and then takes their files. This
 * file checks their ports and does no I/O. Three other files write the directives:
 *
 *     stream-site.ts     the `upstream` and `server` blocks of one site
 *     stream-limits.ts   the limits of connections
 *     stream-block.ts    the `stream` block around them, the bans and the traffic log
 *
 * Unlike HTTP sites, stream sites never use njs, so their backends always change by a reload.
 */

import { ANY_IPV4, ANY_IPV6, normalAddress } from '../../../../nginx/config/listen.ts'
import { childrenOf } from '../../../../nginx/config/syntax.ts'
import type { BoundAddress } from '../../../../nginx/host-listeners.ts'
import type { Config } from '../../../../platform/settings/config.ts'
import type { BackendGroup } from '../../../../types/njs-types.ts'
import { siteFileName, streamFolderOf } from '../../../compiler/generation-part.ts'
import { lineFault, moduleFault, portFault } from '../../../compiler/operator/stream-ports.ts'
import { comment, type Statements, when } from '../../../compiler/output/directives.ts'
import { print } from '../../../compiler/output/print.ts'
import { digestOfRoute, type PlainPools } from '../../../compiler/plain-pools.ts'
import type { Gateway, SiteSelection } from '../../../compiler/site-renderer.ts'
import type { SiteBudget } from '../../../model/gateways/capacity.ts'
import { type Backends, streamKeyOf } from '../../../model/pools/route.ts'
import { COMPILED_LINK } from '../../../model/rules/compiled.ts'
import type { Finding } from '../../../model/rules/findings.ts'
import type { Site } from '../../../model/sites/site.ts'
import { portText, type StreamPort, streamPortsOf } from '../../../model/sites/streams.ts'
import { findLoops, type Hop, loopText } from '../../loops.ts'
import { Inheritance } from '../inherited/treatments.ts'
import { STREAM_ZONE, zoneResizer } from '../upstreams.ts'
import { streamBlockFiles } from './stream-block.ts'
import { streamSite } from './stream-site.ts'

interface ServedStream {
  readonly site: Site
  readonly backends: Backends
  readonly sockets: readonly BoundAddress[]
  readonly statements: Statements
  readonly findings: readonly Finding[]
}

const NO_SERVERS: BackendGroup = { servers: [], weights: [] }

export class GatewayStreams {
  readonly #served = new Map<string, ServedStream>()
  readonly #gateway: Gateway
  readonly #selection: SiteSelection
  readonly #budget: SiteBudget
  readonly #inheritance: Inheritance
  /** The id of the site that uses each port. The keys come from `portText`. */
  readonly #siteByPort = new Map<string, string>()
  readonly #hops: Hop[] = []

  constructor(gateway: Gateway, selection: SiteSelection, budget: SiteBudget) {
    this.#gateway = gateway
    this.#selection = selection
    this.#budget = budget
    this.#inheritance = new Inheritance('stream', gateway.neighbours.stream.ownBlock?.block ?? [])
  }

  /** Returns why an HTTP site cannot have one of these ports, or null. */
  conflictWith(ports: readonly number[]): string | null {
    const wanted = ports.map((port): StreamPort => ({ transport: 'tcp', port }))
    const isOfStream = (port: StreamPort): boolean =>
      this.#served.has(this.#siteByPort.get(portText(port)) ?? '')
    const taken = wanted.find(isOfStream)
    return taken ? this.#faultOf(taken) : null
  }

  /** Records a port from the option `ports` of an HTTP site, so that no stream site takes it. */
  reserve(id: string, port: number): void {
    this.#siteByPort.set(portText({ transport: 'tcp', port }), id)
  }

  /**
   * Renders a site, and claims its ports.
   * @returns why the site is served without some of its backends, or null
   * @throws Error if the site cannot be served
   */
  add(id: string, site: Site): string | null {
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
    const network = { id: '', address: settings.address, addresses: host.ownAddresses }
    const hop = { site: id, network, ports: open, backends: addressesOf(backends) }
    const loops = findLoops(hop, this.#hops)
    const usable = without(
      backends,
      loops.map(({ backend }) => backend),
    )
    const loopFault = loops[0]
      ? `${loopText(loops[0])}: name the application's address and port`
      : null
    if (loopFault !== null && usable.servers.length === 0) throw new Error(loopFault)

    // `ownBlock` is the operator's own `stream` block, if there is one.
    const { ownBlock } = neighbours.stream
    const statements = [
      ...when(lacksCertificate, comment('The TCP port opens when the site has its certificate.')),
      ...streamSite({
        id,
        site,
        backends: usable,
        sockets,
        pem: `${COMPILED_LINK}/certificates/${streamFolderOf(id)}/tls.pem`,
        inherited: new Set((ownBlock ? childrenOf(ownBlock) : []).map(({ name }) => name)),
        resets: this.#inheritance.resets,
        // `hasTraffic` is true if the gateway writes the logs from which the agent counts sessions.
        fleet: { hasTraffic: host.hasTraffic, budget: this.#budget },
      }),
    ]

    for (const port of ports) this.#siteByPort.set(portText(port), id)
    const findings = this.#inheritance.findings(site, statements, neighbours)
    this.#served.set(id, { site, backends, sockets, statements, findings })
    this.#hops.push({ ...hop, backends: addressesOf(usable) })
    return loopFault
  }

  /** Sorted by id, so that the order in which sites were added causes no reload. */
  get served(): ReadonlyMap<string, ServedStream> {
    return new Map([...this.#served].sort(([one], [other]) => (one < other ? -1 : 1)))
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

/** Returns the backends without these. If only backups are left, they become the backends. */
function without(backends: Backends, unwanted: readonly string[]): Backends {
  const keep = ({ servers, weights }: BackendGroup): BackendGroup => ({
    servers: servers.filter(server => !unwanted.includes(server)),
    weights: weights.filter((_, at) => !unwanted.includes(servers[at] ?? '')),
  })
  const groups = [backends, ...(backends.backups ? [backends.backups] : [])].map(keep)
  const [first = NO_SERVERS, backups] = groups.filter(({ servers }) => servers.length > 0)
  return { ...backends, ...first, backups }
}

function addressesOf({ servers, backups }: Backends): string[] {
  return [...servers, ...(backups?.servers ?? [])]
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
