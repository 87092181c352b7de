/** Everything that a site's server block depends on besides the site. */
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
  /** The names that the site may use on this gateway. The first one is its id. */
  readonly names: readonly string[]
  readonly form: SiteForm
  /** The `listen` lines and related directives. */
  readonly listen: Statements
  /** The directives for the versions of HTTP and TLS. */
  readonly protocols: Statements
  /** Null if the site shares no lines with other sites. */
  readonly defaults: Defaults | null
  /** The text after the host in the redirect from HTTP, or null if there is no redirect. */
  readonly httpsPort: Value | null
  /** The gateway's ports, if the site has HTTP/3 on this gateway. */
  readonly http3: Ports | null
  /**
   * Whether nginx may resume a TLS session from a session cache that the operator has configured.
   */
  readonly hasSessionCache: boolean
  /** The arguments of all directives in the operator's `http {}`, by directive name. */
  readonly inherited: ReadonlyMap<string, readonly string[]>
  /** The `add_header` lines that a block would hide if it had its own, by header name. */
  readonly hiddenHeaders: ReadonlyMap<string, Statements>
  /** Whether nginx may leave `//` in a path. */
  readonly keepsSlashes: boolean
  /**
   * Whether one of the operator's server blocks on the HTTPS port sets headers for its backends.
   */
  readonly sharesTlsWithProxy: boolean
  /** The media types in the operator's `http {}`, by extension. */
  readonly operatorTypes: ReadonlyMap<string, string>
  readonly operatorLogs: OperatorLogs
  readonly operatorLimits: OperatorLimits
  /**
   * Null if the site has no resource shares, because it is rendered for the operator's own
   * configuration.
   */
  readonly budget: SiteBudget | null
  /** The setting `sites.cache_mb`. */
  readonly cacheMb: number
  readonly hasTraffic: boolean
  /** False if the site is rendered for a file that the operator maintains. */
  readonly isGenerated: boolean
  /** False if the host still has the snippets of 1.2.0 or earlier. */
  readonly hasSiteSnippets: boolean
  /** Prefix for the names of log formats, and of the zone for limits by address. */
  readonly cacheZone: string
  /**
   * Returns the line for the site's own log in the given format. Null if the gateway has too many
   * such logs.
   */
  readonly accessLog: ((format: Value) => Directive) | null
  /** Path of the file with the host's trusted roots. */
  readonly roots: string
  /** The addresses for nginx's `resolver`. */
  readonly resolvers: readonly string[]
  /** Returns the name of the site's cache. */
  cacheZoneOf(module: Module): string
  /** Returns the address of a name in /etc/hosts, which nginx's resolver does not read. */
  addressOf(name: string): string | undefined
  /** Whether the gateway's settings let it serve this directory. */
  mayServe(directory: string): boolean
  /** Returns the path of a file with this text, which nginx's workers can read. */
  file(extension: string, text: string): string
}

/** One site with its context, as each part of the renderer receives it. */
export interface SiteScope extends SiteContext {
  readonly site: Site
  /** The site itself, followed by its paths. */
  readonly locations: readonly [ResolvedLocation, ...ResolvedLocation[]]
}

/** Includes one of our snippets. */
export function snippet(name: string): Directive {
  return include(`snippets/raft-nginx/${name}.conf`)
}
