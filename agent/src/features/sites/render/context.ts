/** What a site's text depends on besides the site. */
import type { Lines } from './words.ts'

export interface SiteContext {
  /** those that the gateway leaves to it; the first one is its id */
  readonly names: readonly string[]
  /** `listen`, and what belongs to it */
  readonly listen: Lines
  /** what follows the host in the redirect from HTTP; null: there is none */
  readonly httpsPort: string | null
  /** The directives in the operator's `http {}`: by name, the arguments of all lines. */
  readonly inherited: ReadonlyMap<string, readonly string[]>
  /** By name: the `add_header` lines that a block with its own would hide. */
  readonly hiddenHeaders: ReadonlyMap<string, string>
  /** whether nginx may leave `//` in a path */
  readonly keepsSlashes: boolean
  readonly hasTraffic: boolean
  /** false: the operator takes the text over, so no generation adds to it */
  readonly isCompiled: boolean
  readonly cacheZone: string
  /** file with the host's trusted roots */
  readonly roots: string
  /** addresses for nginx's `resolver` */
  readonly resolvers: readonly string[]
  /** The address of a name in /etc/hosts, which nginx's resolver does not read. */
  addressOf(name: string): string | undefined
  /** Why the gateway does not serve this directory; null: it does. */
  refusalOf(directory: string): string | null
  /** Gives the path of a file with this text, which nginx's workers can read. */
  file(extension: string, text: string): string
}
