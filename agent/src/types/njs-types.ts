/**
 * What the agent and the njs scripts of rules, limits, pools and certificates exchange: requests on the fill socket, and
 * the JSON in the rows of nginx's memory. Both sides import this file, so it has only types and no imports.
 *
 * During an upgrade an old script reads what a new agent writes, and the reverse. So add fields at the end, and change
 * none. Rows that each request reads are tuples, because njs parses an object more slowly.
 */

/** `[name, text]` stores a row, `[name]` deletes it. */
export type RowUpdate = readonly [name: string, text?: string]

/** `POST /rules`. An empty request only asks for the watermark. */
export interface RulesRequest {
  /** asks for the names of all rows */
  readonly list?: boolean
  /** the watermark that the memory must have, and the one that it has afterwards */
  readonly from?: string
  readonly to?: string
  readonly rows?: readonly RowUpdate[]
  /** Requests see `rows` only after the next `versions`. njs/src/rules/rules-fill.ts has the three stages. */
  readonly stage?: boolean
  /** `rows` may take the room that bulk kinds leave free. */
  readonly isUrgent?: boolean
  /** the row `#versions`, without the epoch */
  readonly versions?: string
  /** names of rows that forget their texts from before the epoch `settleUpTo` */
  readonly settle?: readonly string[]
  readonly settleUpTo?: number
}

export interface RulesResponse {
  /** the watermark that nginx has now; empty: none */
  readonly mark: string
  /** of the rows for which there was no room; or of all rows, if they were asked for */
  readonly names: readonly string[]
  /** nginx runs a generation */
  readonly isCompiled?: boolean
  readonly zone: {
    /** bytes */
    readonly capacity: number
    readonly free: number
    readonly epoch: number
    /** names of the request's rows that now have a history */
    readonly staged: readonly string[]
  }
}

/** `POST /certificates`. The response is only a status. */
export interface CertificatesRequest {
  /** The watermark. The request that `begins` stores it. Status 409: the memory has another one. */
  readonly stamp: string
  readonly begins?: boolean
  readonly set?: readonly (readonly [name: string, text: string])[]
  /** all other rows are deleted */
  readonly keep?: readonly string[]
  /** the agent is in contact with the leader */
  readonly isCurrent?: boolean
}

/** The body of `POST /counts/raise` is a list of these: a bucket, and the Unix ms before which it is not empty. */
export type Count = readonly [key: string, amount: number]

/** `POST /counts/collect` */
export interface CollectRequest {
  /** how long to wait for a request that counts against a limit */
  readonly waitMs: number
  /** how long from now the counts of all other gateways may be assumed to arrive */
  readonly sharedForMs: number
}

/** What nginx has counted since the last collection. */
export interface Collected {
  /** ms by bucket */
  readonly costs: readonly Count[]
  readonly hits: readonly Count[]
  /** The costs arose within this time before the response. */
  readonly periodMs: number
  /** Unix ms of the response. */
  readonly at: number
  readonly hasMore: boolean
  /** nginx has started with empty memory. */
  readonly isNew: boolean
  /** in the zone of buckets. */
  readonly freeBytes: number
}

/** A redirect, header or purge. */
export type PatternEntry<Action> = readonly [
  order: number,
  id: string,
  /** where the path or expression begins in the id */
  offset: number,
  flags: number,
  action: Action,
  /** for an expression; for a pattern with a query, its path, `?` and the key of the query, unless the id has these */
  detail?: ExpressionProgram | string,
]

/** An expression as nginx runs it. */
export type ExpressionProgram = readonly [
  source: string,
  flags: string,
  cost: ExpressionCost,
  /** a text in lower case that every match contains */
  needed: string,
  /** of `$1`, `$2` and so on */
  places: readonly CapturePlace[],
]

/** See model/expressions/cost.ts. `forks` empty: every character. */
export type ExpressionCost = readonly [fixed: number, each: number, degree: number, forks: string]

/**
 * A capture begins so many characters, and the lengths of the groups `before`, after the match; in a repetition, later.
 * `isOpen`: it begins with `.*`, so slashes that nginx has merged before it belong to it.
 */
export type CapturePlace = readonly [
  group: number,
  isOpen: 0 | 1,
  characters: number,
  ...before: number[],
]

/** The bits of an entry's flags. */
export interface PatternFlags {
  readonly exact: 0
  readonly prefix: 1
  readonly expression: 2
  readonly ignoreCase: 4
  readonly query: 8
  readonly encoded: 16
  readonly countOnly: 32
  readonly http: 64
  readonly https: 128
  /** The bits from this one on are the port. */
  readonly port: 256
}

export type RedirectAction = readonly [
  status: number,
  origin: string,
  rest: string,
  dropQuery: 0 | 1,
]

/** name, value, name, value, … */
export type HeaderAction = readonly string[]

/** `$raft_fixed`: the headers of a request that only plain rules match, then the ids of those rules. */
export type FixedHeaders = readonly [headers: HeaderAction, ...ids: string[]]

export interface MaintenanceRow {
  readonly retryAfter: number
  readonly except: readonly string[]
  readonly dryRun?: boolean | undefined
}

/** A variable, or `/` for the path, and the values of which it must have one. */
export type LimitCondition = readonly [variable: string, ...values: string[]]

export type CompiledLimit = readonly [
  costMs: number,
  capacityMs: number,
  bucketPrefix: string,
  by: string,
  /** 0: none */
  conditions: readonly LimitCondition[] | 0,
  headers: boolean,
  countOnly: boolean,
  id: string,
  quota: number,
  windowSeconds: number,
]

/** One limit, and a bucket in it that a request fills. */
export interface LimitCheck {
  readonly limit: CompiledLimit
  /** empty: the request names too many visitors */
  readonly key: string
  debtMs: number
}

/** A row of the tree that sites/limits/rows.ts describes. */
export type LimitIndex = readonly [
  /** in the root: those without conditions */
  limits: readonly CompiledLimit[],
  /** A variable; `*2`: the host's last two labels; `/6`: the path's first six characters; `arg_`, `cookie_`, `http_`: all of these. */
  questions: readonly string[],
  /** the beginning of the names of the rows below */
  name: string,
]

export interface BackendGroup {
  readonly servers: readonly string[]
  readonly weights: readonly number[]
  /** If the balance is a hash or sticky: a text of 16 hexadecimal digits for each backend. */
  readonly ids?: readonly string[] | undefined
}

/** Its own backends are those that get requests. */
export interface PoolRow extends BackendGroup {
  /** sum of the weights */
  readonly total: number
  /** has no common divisor with `total` */
  readonly stride: number
  /** All backends fail their checks. */
  readonly failing?: boolean | undefined
  /** No backend is healthy, and some respond to their check with an error. A TCP or UDP site then uses none. */
  readonly declining?: boolean | undefined
  /** The other backends. They have upstream blocks too, so they get keepalive connections as soon as they are back. */
  readonly idle?: readonly string[] | undefined
  readonly canary?: CanaryRow | undefined
  /** Those of `idle` that get requests when the others do not respond; the best group first. */
  readonly backups?: readonly BackendGroup[] | undefined
  /** Missing: the backends take turns. */
  readonly balance?: Balance | undefined
  /** The pool names round-robin. That is the default anyway, except for UDP sessions. */
  readonly isInTurn?: true | undefined
  /** Only while a backend starts slowly. */
  readonly ramp?: Ramp | undefined
  /** Its hash is nginx's, and the row `ring NAME` has the points. `checked`: it also has a health check. */
  readonly ring?: 'checked' | 'unchecked' | undefined
}

export interface Balance {
  readonly least?: true
  /** the variable whose value is hashed */
  readonly hash?: string
  /** name of the cookie that keeps the id of a visitor's backend */
  readonly cookie?: string
}

export interface Ramp {
  readonly ms: number
  /** For each backend, Unix ms. 0: it has its weight. -1: its start is not noted yet. */
  readonly since: readonly number[]
}

export interface CanaryRow {
  readonly to: string
  /** out of 10,000 */
  readonly share: number
  /** An empty value matches every value. */
  readonly matches: readonly (readonly [variable: string, value: string])[]
  /** name of the cookie that keeps a visitor's number */
  readonly cookie?: string | undefined
  /** variable that identifies a visitor */
  readonly by?: string | undefined
  /** `by` is hashed as by nginx's `split_clients`. Missing: as in 1.2.0. */
  readonly splits?: true | undefined
  readonly dryRun?: boolean | undefined
}
