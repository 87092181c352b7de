/** What nginx needs to serve a pool without a script. The agent and the compiler both derive it from the rows of pools. Pure. */
import type { BackendGroup, CanaryRow, PoolRow } from '../../../types/njs-types.ts'

/** One `upstream` block. */
export interface Backends extends BackendGroup {
  readonly pool: string
  readonly backups?: BackendGroup | undefined
  readonly balance?: PoolRow['balance']
  readonly isInTurn?: PoolRow['isInTurn']
}

/** Equal if its JSON is. */
export interface Route extends Backends {
  /** Missing while the canary gets no requests. */
  readonly canary?: { readonly rule: CanaryRow; readonly backends: Backends } | undefined
}

/** A string says why only the snippets can serve the pool. */
export type Routes = (pool: string) => Route | string

/** A request of a sticky pool tests two regular expressions for each backend. */
const STICKY_BACKENDS_MAX = 64

/** The rows of the kind `pool`. */
type Rows = Pick<Map<string, string>, 'get'>

const STREAM_PREFIX = 'stream:'

/** The name under which a site for TCP or UDP asks for the route of its pool. No pool has a colon in its name. */
export function streamKeyOf(pool: string): string {
  return STREAM_PREFIX + pool
}

export function isStreamKey(key: string): boolean {
  return key.startsWith(STREAM_PREFIX)
}

export function poolOfKey(key: string): string {
  return isStreamKey(key) ? key.slice(STREAM_PREFIX.length) : key
}

/** @param pool its name, or `streamKeyOf` that */
export function routeOf(pool: string, rows: Rows): Route | string {
  if (isStreamKey(pool)) return streamBackendsOf(poolOfKey(pool), rows)
  const row = rowOf(pool, rows)
  const stable = backendsOf(pool, row)
  const rule = row?.canary
  if (typeof stable === 'string' || rule === undefined) return stable
  const next = rowOf(rule.to, rows)
  if (next === null || next.total === 0 || next.failing) return stable
  const backends = backendsOf(rule.to, next)
  if (typeof backends === 'string') return backends
  const obstacle = canaryObstacle(rule, [stable, backends])
  return obstacle ? `the canary of ${pool} ${obstacle}` : { ...stable, canary: { rule, backends } }
}

/** No script can serve a stream, so what an `upstream` block cannot express, such as a canary, has no effect. */
export function streamBackendsOf(pool: string, rows: Rows): Backends {
  const row = rowOf(pool, rows)
  if (row?.declining) return { pool, servers: [], weights: [] }
  const { servers = [], weights = [], backups, balance, isInTurn } = row ?? {}
  return { pool, servers, weights, backups: backups?.[0], balance, isInTurn }
}

function rowOf(pool: string, rows: Rows): PoolRow | null {
  return JSON.parse(rows.get(`pool ${pool}`) ?? 'null')
}

function backendsOf(pool: string, row: PoolRow | null): Backends | string {
  if (row === null || row.total === 0) return `the pool ${pool} has no backend that is up`
  const obstacle = poolObstacle(pool, row)
  if (obstacle) return `the pool ${pool} ${obstacle}`
  const { servers, weights, ids, backups, balance } = row
  return { pool, servers, weights, ids, backups: backups?.[0], balance }
}

function poolObstacle(name: string, row: PoolRow): string | null {
  const { servers, ids, backups = [], balance = {}, ramp, ring } = row
  if (name !== name.toLowerCase()) return 'has capital letters, which nginx ignores in an upstream'
  if (ramp) return 'has a backend in a slow start'
  if (backups.length > (ids ? 0 : 1)) return 'has backups that an upstream block cannot express'
  if (balance.hash && ring === undefined) return 'uses the hash of 1.2.0'
  if (balance.hash && ring === 'unchecked') return 'balances by a hash, and has no health check'
  // The cookie is chosen by `$upstream_addr`, in which nginx may spell an IPv6 address differently.
  const isListable = servers.length <= STICKY_BACKENDS_MAX && !servers.join().includes('[')
  if (balance.cookie && !isListable)
    return `is sticky, and has IPv6 backends or more than ${STICKY_BACKENDS_MAX} backends`
  return null
}

function canaryObstacle(rule: CanaryRow, sides: readonly Backends[]): string | null {
  if (rule.dryRun) return 'only counts'
  if (sides.some(({ balance }) => balance?.cookie)) return 'has sticky sessions'
  if (rule.by && (!rule.splits || rule.cookie)) return 'chooses visitors by a hash that nginx lacks'
  const isNameable = rule.matches.every(([variable]) => /^\w+$/.test(variable))
  return isNameable ? null : 'matches a header or cookie for which nginx has no variable'
}
