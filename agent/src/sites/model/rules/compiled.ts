/** What the agent, the compiler and the kinds of rules know of each other. compiler/rules/rule-files.ts has the overview. */
import type { CommonFields } from './api-types.ts'
import type { SlotKey, Statements } from './directives.ts'

export { COMPILED_LINK } from '../../../nginx/config/includes.ts'

/** Of a text in one word of nginx's configuration. nginx refuses a word of 4,096 bytes, and quoting may double each byte. */
export const WORD_BYTES_MAX = 2_000
/** A compiled row has at most 256 words: see compiler/output/tables.ts. */
export const ROW_BYTES_MAX = 256 * WORD_BYTES_MAX

/** In a look: the request has one known limit. A `map` ignores case, so the kind's name alone could not tell that. */
export const LIMIT_MARK = 'LIMIT!'

/** The same in the look of a plain site. */
export const ONE_LIMIT = 'one-limit'

/** One page of the changes that bring the compiler's rules up to those of the agent. */
export interface RulesSince {
  /** asks for the changes after these */
  readonly cursor: string
  /** The given cursor is unknown, so this is the first page of all rules. */
  readonly isReset: boolean
  /** by `kind/id`; null: it is gone, switched off or expired */
  readonly rules: readonly (readonly [name: string, rule: CommonFields | null])[]
  /** Only after the last page are the rules those of `index`. */
  readonly hasMore: boolean
  /** log index of the last write of rules; 0: there was none */
  readonly index: number
}

/** The file of a generation that has an address list for the sites for TCP and UDP. */
export function streamListFileOf(kind: string): string {
  return `stream-${kind}.conf`
}

/** What the static configuration must know about the operator's own configuration. It is equal if its JSON is. */
export interface Surroundings {
  /** Some site is for TCP or UDP. */
  readonly hasStreams?: boolean
  /** First names of the servers that have `add_header` lines, and so do not inherit ours. Sorted. `*`: all. */
  readonly serversWithHeaders: readonly string[]
  /** With `open_file_cache`, nginx would not notice that a marker is gone. */
  readonly cachesFiles: boolean
  /** `$1` is used after a snippet of ours, so no regular expression of ours may run. */
  readonly needsCaptures: boolean
  /** The same for a location with a pool. Missing: false. */
  readonly poolsNeedCaptures?: true
  /** `$raft_pool` may have capital letters. Missing: false. */
  readonly poolsInAnyCase?: true
  /** The operator has `request_pool_size`. Missing: false. */
  readonly sizesRequestPools?: true
  /** Only the script chooses rightly: a location may skip pool-choice.conf, or needs the server's address early. Missing: false. */
  readonly skipsPoolChoice?: true
  /** Where ACME challenges may pass rules: see compiler/audit/challenges.ts. Missing: nowhere. */
  readonly challenges?: readonly string[]
  /** Missing: there are no such lines. */
  readonly realIp?: OwnRealIp
  /** How locations reach the servers of pools. Missing: none has TLS or gRPC. */
  readonly poolUses?: readonly PoolUse[]
  /** The pools that only plain sites name, which have their own upstream blocks. Missing: none. */
  readonly poolsOfPlainSites?: readonly string[]
  /** The pools to which sites speak FastCGI. Sorted. Missing: none. */
  readonly fastCgiPools?: readonly string[]
  /** The operator's lines that pool.conf hides. Missing: none. */
  readonly poolHeaders?: PoolHeaders
  /** The forwarding headers that the operator sets in or around a location with pool.conf. Sorted, in lower case. Missing: none. */
  readonly poolForwarding?: readonly string[]
}

/** The operator's own lines for nginx's realip module. */
export interface OwnRealIp {
  /** `set_real_ip_from`, at any level */
  readonly hasNetworks?: true
  /** `real_ip_header` at http level */
  readonly header?: string
  /** `real_ip_recursive` at http level */
  readonly hasRecursive?: true
  /** Of the different lines in servers. An edit of them is active only after a reload, as the fleet's setting is. */
  readonly digest?: string
}

export interface PoolUse {
  /** `*`: any */
  readonly pool: string
  readonly isProxy: boolean
  readonly isGrpc: boolean
  /** only in sites */
  readonly isFastCgi?: true
  /** Equal for locations with the same settings. Empty: no TLS. `?`: they depend on the request. */
  readonly tls: string
}

export interface PoolHeaders {
  /** By header, then by `$server_name:$server_port`: a text with nginx's variables; null for the client's header. */
  readonly values: Readonly<Record<string, Readonly<Record<string, string | null>>>>
  /** those in the values that the operator sets */
  readonly variables: readonly string[]
}

/** What the compiler has found out about nginx's workers. */
export interface Workers {
  /** Process ids of those whose configuration has the surroundings for which their generation was compiled. */
  readonly verified: readonly number[]
  /** The workers' configuration has other surroundings. All rules are then dynamic, if nginx has shared memory. */
  readonly isMismatch: boolean
  /** The `cachedMarkers` of the generations that they may run. Missing: none. */
  readonly cachedMarkers?: readonly string[] | undefined
}

/** Some requests, among which are all that a rule concerns. Every given part must hold. */
export interface Trigger {
  /** a name, or `*.` and a name */
  readonly host?: string | undefined
  /** further nginx variables that exist in every configuration, each with its value */
  readonly fields?: readonly (readonly [variable: string, value: string])[] | undefined
  readonly path?: PathTrigger | undefined
}

export interface PathTrigger {
  readonly type: 'exact' | 'prefix' | 'part'
  /** decoded */
  readonly text: string
  readonly ignoreCase?: boolean | undefined
  /** Any path with `;` or `\` may match too. */
  readonly skipsParameters?: boolean
}

/** A site in the plain form: see compiler/rules/site-gate.ts. */
export interface CompiledSite {
  readonly id: string
  readonly names: readonly string[]
  /** It also gets the requests for unknown names. */
  readonly isCatchAll: boolean
  readonly hasCache: boolean
}

/** What one site needs of one kind, besides its triggers. */
export interface SiteNeeds {
  /** as in `NativePart` */
  readonly look?: string
  /** for its server, after the steps have run */
  readonly directives?: Statements
}

/** What one kind adds to a generation. */
export interface NativePart {
  /** The kind's step runs only for these requests. */
  readonly triggers?: readonly Trigger[]
  /** nginx text with variables. The step also runs if its value contains the kind's name; if only in upper case, with the head `!`. */
  readonly look?: string
  /** The same for a request that counts no hits, if that is cheaper. */
  readonly lookOfMost?: string
  /** In the order of the sites. Missing: `look` applies to all. */
  readonly ofSites?: (sites: readonly CompiledSite[]) => readonly SiteNeeds[]
  /** directives at http level */
  readonly http?: Statements
  /** The rows that njs can read. Default: those of the kind. */
  readonly rows?: readonly (readonly [name: string, text: string])[]
  /** `http` is a list of checked addresses, which nginx always accepts, and the kind has neither triggers nor rows. */
  readonly isOnlyAddresses?: boolean
  /** addresses for which `http` has upstream blocks */
  readonly servers?: readonly string[]
  /** The same for pools with gRPC, each with the name of its pool. */
  readonly grpcServers?: readonly string[]
  /** Directives for the `server` blocks of sites. Changing them neither changes the site nor triggers a reload. */
  readonly slots?: readonly (readonly [key: SlotKey, content: Statements])[]
  /** Further files of the generation, which snippets include. */
  readonly files?: readonly (readonly [name: string, directives: Statements])[]
}
