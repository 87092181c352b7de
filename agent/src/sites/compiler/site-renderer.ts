/** How the compiler gets the configuration of sites. sites/site/render has the renderer, and main/ hands it over. */

import type { BoundAddress, HostListener } from '../../nginx/host-listeners.ts'
import type { Http2Way } from '../../nginx/http2-file.ts'
import type { StreamModule } from '../../nginx/nginx-binary.ts'
import type { SiteLog } from '../../nginx/site-logs.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { SiteProblem } from '../../types/gateways/rules-status.ts'
import type { HostCapacity, SiteBudget } from '../model/gateways/capacity.ts'
import type { Routes } from '../model/pools/route.ts'
import type { PoolUse } from '../model/rules/compiled.ts'
import type { Finding } from '../model/rules/findings.ts'
import type { Site } from '../model/sites/site.ts'
import type { Transports } from '../model/sites/transports.ts'
import type { Neighbours } from './operator/neighbours.ts'
import type { GatewayConfig } from './output/gateway-config.ts'
import type { PlainPools } from './plain-pools.ts'
import type { ProbeSocket } from './site-probe.ts'

/** Pure. It runs as root. */
export interface SiteRenderer {
  hostQuestions(sites: readonly Site[]): HostQuestions
  /** The result saves the work for sites that have not changed, so keep it as long as the gateway stays the same. */
  forGateway(gateway: Gateway): (selection: SiteSelection) => RenderedSites
}

/** What the compiler is to look up on its host. */
export interface HostQuestions {
  readonly directories: readonly string[]
  readonly hostNames: readonly string[]
  /** besides those of the settings */
  readonly ports: readonly number[]
  /** Whether a site is for TCP or UDP, and so needs `ownAddresses`. */
  readonly hasStreams?: boolean
}

/** Equal if their JSON is. */
export interface HostFacts {
  /** on the ports of sites */
  readonly listeners: readonly HostListener[]
  /** The agent's, also while it is stopped. */
  readonly agentPorts: readonly number[]
  readonly capacity: HostCapacity
  readonly hasIpv6: boolean
  /** of the host's network interfaces */
  readonly ownAddresses: readonly string[]
  readonly http2: Http2Way
  readonly hasHttp3: boolean
  readonly hasTraffic: boolean
  readonly streamModule: StreamModule
  /** The size of a page of memory. nginx refuses a zone of fewer than eight pages. */
  readonly pageKb: number
  /** file with the host's trusted roots */
  readonly roots: string
  readonly resolvers: readonly string[]
  /** of the `hostNames` that /etc/hosts has */
  readonly addresses: Readonly<Record<string, string>>
  /** of the `directories` that have a problem */
  readonly directories: Readonly<Record<string, 'outside' | 'missing'>>
}

/** All that the configuration of a site depends on besides the site. */
export interface Gateway {
  readonly settings: Config['sites']
  readonly neighbours: Neighbours
  readonly host: HostFacts
  /** true: neither the fleet nor the operator's configuration trusts a proxy */
  readonly isDirect?: boolean
  readonly paths: {
    /** the directory for files that nginx's workers read */
    readonly files: string
    /** the path of each cache begins with it */
    readonly cache: string
    /** the file of nginx/http2-file.ts */
    readonly http2: string
    /** the directory of nginx/site-logs.ts */
    readonly logs: string
    /** where the agent takes requests for deployed state machines */
    readonly visitorSocket: string
  }
}

export interface SiteSelection {
  readonly sites: ReadonlyMap<string, Site>
  /** missing: each site with a pool uses the snippets */
  readonly routes?: Routes
  /** By id: why the stored version of a site cannot be served. */
  readonly refused: ReadonlyMap<string, string>
  /** By id: the version that the gateway has served so far. It stays if the stored one is faulty. */
  readonly earlier?: ReadonlyMap<string, Site>
  /** the folders in `certificates/` of the generation; missing: each site has one */
  readonly certificates?: ReadonlySet<string> | undefined
}

/** See sites/site/render/form.ts. */
export interface SiteForms {
  /** For each pool that a plain site names, the digest of its route. */
  readonly plainPools: PlainPools
  /** By id: why a site uses the snippets. */
  readonly snippetSites: Readonly<Record<string, string>>
  /** Those of the served sites. Missing: plain sites get new backends only by a reload. */
  readonly transports?: Transports | undefined
}

export interface RenderedSites extends SiteForms {
  /** null: no site is served */
  readonly config: GatewayConfig | null
  /** by name in `paths.files` */
  readonly files: ReadonlyMap<string, string>
  readonly logs: readonly SiteLog[]
  /** by id, the version that `config` has */
  readonly served: ReadonlyMap<string, Site>
  readonly problems: readonly SiteProblem[]
  /** about lines of the operator's */
  readonly findings: readonly Finding[]
  /** of each served site with TLS */
  readonly names: readonly (readonly string[])[]
  /** the ids of those among them that are for TCP */
  readonly secureStreams: readonly string[]
  readonly sockets: readonly BoundAddress[]
  readonly probeSockets: readonly ProbeSocket[]
  /** of the operator's servers, and of the sites that use the snippets */
  readonly poolUses: readonly PoolUse[]
  readonly budget: SiteBudget
  /** the names of the caches' directories */
  readonly caches: readonly string[]
}
