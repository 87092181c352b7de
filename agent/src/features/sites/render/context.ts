/** What a site's server depends on besides the site. */
import type { OperatorLogs } from '../../../compiler/operator/access-logs.ts'
import type { OperatorLimits } from '../../../compiler/operator/connection-limits.ts'
import { type Directive, include, type Statements } from '../../../compiler/output/directives.ts'
import type { Value } from '../../../compiler/output/values.ts'
import type { SiteBudget } from '../../../model/gateways/capacity.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import type { Ports } from '../../../model/sites/ports.ts'
import type { Site } from '../../../model/sites/site.ts'
import type { Defaults } from './defaults.ts'
import type { SiteForm } from './form.ts'
import type { Module } from './protocols.ts'

export interface SiteContext {
  /** those that the gateway leaves to it; the first one is its id */
  readonly names: readonly string[]
  readonly form: SiteForm
  /** `listen`, and what belongs to it */
  readonly listen: Statements
  /** the versions of HTTP and TLS */
  readonly protocols: Statements
  /** null: it shares no lines with other sites */
  readonly defaults: Defaults | null
  /** what follows the host in the redirect from HTTP; null: there is no redirect */
  readonly httpsPort: Value | null
  /** the gateway's ports, if the site has HTTP/3 there */
  readonly http3: Ports | null
  /** whether nginx may resume a TLS session from a cache of the operator's */
  readonly hasSessionCache: boolean
  /** The directives in the operator's `http {}`: by name, the arguments of all lines. */
  readonly inherited: ReadonlyMap<string, readonly string[]>
  /** By name: the `add_header` lines that a block with its own would hide. */
  readonly hiddenHeaders: ReadonlyMap<string, Statements>
  /** whether nginx may leave `//` in a path */
  readonly keepsSlashes: boolean
  /** whether a server of the operator's on the port for HTTPS sets headers for its backends */
  readonly sharesTlsWithProxy: boolean
  /** by extension, the media types in the operator's `http {}` */
  readonly operatorTypes: ReadonlyMap<string, string>
  readonly operatorLogs: OperatorLogs
  readonly operatorLimits: OperatorLimits
  /** null: the site has no shares, because it is rendered for the operator's own configuration */
  readonly budget: SiteBudget | null
  /** the setting `sites.cache_mb` */
  readonly cacheMb: number
  readonly hasTraffic: boolean
  /** false: it is for a file of the operator's */
  readonly isGenerated: boolean
  /** false: the host still has the snippets of 1.2.0 or earlier */
  readonly hasSiteSnippets: boolean
  /** The names of log formats, and of the zone for limits by address, begin with it. */
  readonly cacheZone: string
  /** Gives the line for the site's own log, in the format of this name. Null: the gateway has too many such logs. */
  readonly accessLog: ((format: Value) => Directive) | null
  /** file with the host's trusted roots */
  readonly roots: string
  /** addresses for nginx's `resolver` */
  readonly resolvers: readonly string[]
  /** The name of the site's cache. */
  cacheZoneOf(module: Module): string
  /** The address of a name in /etc/hosts, which nginx's resolver does not read. */
  addressOf(name: string): string | undefined
  /** Whether the gateway's settings let it serve this directory. */
  mayServe(directory: string): boolean
  /** Gives the path of a file with this text, which nginx's workers can read. */
  file(extension: string, text: string): string
}

/** One site with its context: what each part of the renderer gets. */
export interface SiteScope extends SiteContext {
  readonly site: Site
  /** the site itself, then its paths */
  readonly locations: readonly [ResolvedLocation, ...ResolvedLocation[]]
}

/** Includes one of our snippets. */
export function snippet(name: string): Directive {
  return include(`snippets/raft-nginx/${name}.conf`)
}
