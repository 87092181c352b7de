/**
 * Describes each pool for nginx as rows, which are named texts that the njs scripts read:
 *
 *     pool shop    {"servers":["10.0.0.8:80"],"weights":[1],"total":1,"stride":1}
 *     ring shop    the points of the consistent hash, if the pool uses it (ring.ts)
 *
 * The row of a pool has its backends, their weights, how to balance, and its canary (`PoolRow`). A
 * canary takes a part of the requests of another pool, which is called the stable pool.
 * `poolCompiler` puts the rows into nginx's shared memory, and native.ts compiles them into the
 * static configuration. The rows depend only on the rules, so all gateways get the same rows.
 */

import { hash } from 'node:crypto'
import type { BackendGroup, Balance, CanaryRow, PoolRow, Ramp } from '../../types/njs-types.ts'
import type { Compiler, RuleView } from '../model/rules/kind.ts'
import { variableOf } from '../model/rules/kind.ts'
import { backendGroups, isDeclining, resolvedBackends, withRegistered } from './backends.ts'
import { encodeRing, RING_WEIGHT_MAX } from './ring.ts'
import type { Canary, Health, Pool, PoolBackend, RegisteredBackends } from './schema.ts'

/** A stride (see `strideFor`) of this fraction of the total weight spreads requests most evenly. */
const GOLDEN_SECTION = 0.618
/** The length of a backend's id, by which a hash or a sticky cookie selects the backend. */
const ID_DIGITS = 16

/**
 * The other rules that belong to a pool: the results of its health checks, its canary, and the
 * backends that have registered themselves. The key of each map is the pool's name.
 */
export interface RelatedRules {
  readonly health: ReadonlyMap<string, Health>
  readonly canaries: ReadonlyMap<string, Canary>
  readonly registered: ReadonlyMap<string, RegisteredBackends>
}

/**
 * How a pool chooses a backend. `balance` is undefined for round-robin. `salt` is hashed into the
 * backends' ids, so that a sticky cookie does not reveal an address.
 */
interface Balancing {
  readonly balance: Balance | undefined
  readonly salt: string
  /** Whether nginx can compute the pool's hash itself. */
  readonly hasNativeHash?: boolean
}

export function poolRows(
  pools: ReadonlyMap<string, Pool>,
  related: RelatedRules,
): Map<string, string> {
  const balancings = new Map([...pools].map(([name, pool]) => [name, balancingOf(name, pool)]))

  // If a canary's pool has no `balance` of its own, it uses the method of the stable pool.
  // Otherwise visitors who are sent to the canary would lose their sticky sessions.
  for (const [name, pool] of pools) {
    const canaryPool = related.canaries.get(name)?.to ?? ''
    if (pool.balance && !pools.get(canaryPool)?.balance)
      balancings.set(canaryPool, balancingOf(name, pool))
  }

  const rows = [...pools].flatMap(([name, listed]): [string, string][] => {
    const pool = withRegistered(listed, related.registered.get(name))
    const balancing = balancings.get(name) as Balancing
    const canary = related.canaries.get(name)
    const row: PoolRow = {
      ...backendFields(pool, related.health.get(name), balancing),
      canary: canary && canaryField(name, canary, balancing),
    }
    const poolRow: [string, string] = [`pool ${name}`, JSON.stringify(row)]
    return row.ring ? [poolRow, [`ring ${name}`, encodeRing(row)]] : [poolRow]
  })
  return new Map(rows)
}

function balancingOf(name: string, { balance = 'round-robin', salt = '' }: Pool): Balancing {
  if (balance === 'round-robin') return { balance: undefined, salt }
  if (balance === 'least-conn') return { balance: { least: true }, salt }
  if (balance === 'sticky') return { balance: { cookie: `raft_pool_${name.toLowerCase()}` }, salt }
  const variable = balance === 'path' ? 'request_uri' : variableOf(balance)

  // In a pool that balances by a hash, the value of `salt` is not used. Its presence only marks
  // that the pool may use nginx's consistent hash (see `chooseSalt` in kinds.ts). Even then, the
  // script must hash a header or cookie whose name has a dot or a dash, because nginx's `hash`
  // directive cannot name such a variable.
  const hasNativeHash = salt !== '' && /^\w+$/.test(variable)
  return { balance: { hash: variable }, salt: '', hasNativeHash }
}

/**
 * Returns the pool's row without its canary. `idle` lists the backends that get no requests now.
 */
function backendFields(pool: Pool, health: Health | undefined, balancing: Balancing): PoolRow {
  // `backendGroups` sorts the usable backends into the group that gets requests, followed by the
  // groups of backups. A pool with `dryRun` only counts requests, so it has no such groups.
  const [backends = [], ...backups] = pool.dryRun ? [] : backendGroups(pool, health)
  // This list has all backends, with host names replaced by their addresses.
  const resolved = resolvedBackends(pool, health)
  const idle = resolved
    .map(({ address }) => address)
    .filter(address => !backends.some(backend => backend.address === address))

  const total = totalWeight(backends)
  // The ring is the table of the consistent hash, and has room for a limited total weight. The
  // weights of drained and unhealthy backends count too. Otherwise a failing backend could make the
  // pool fit the ring, and so switch it to another hash function.
  const fitsRing = total > 0 && Math.max(total, totalWeight(resolved)) <= RING_WEIGHT_MAX
  // A row with a ring also says whether the pool has a health check.
  const ring = pool.check ? 'checked' : 'unchecked'

  const isFailing = ({ address }: PoolBackend): boolean =>
    health?.servers[address]?.healthy === false
  return {
    ...backendGroupOf(backends, balancing),
    total,
    stride: strideFor(total),
    failing: (pool.check && backends.every(isFailing)) || undefined,
    declining: isDeclining(pool, health) || undefined,
    idle: idle.length > 0 ? idle : undefined,
    backups:
      backups.length > 0 ? backups.map(group => backendGroupOf(group, balancing)) : undefined,
    balance: balancing.balance,
    isInTurn: pool.balance === 'round-robin' || undefined,
    ramp: slowStartField(pool, backends, health),
    ring: balancing.hasNativeHash && fitsRing ? ring : undefined,
  }
}

function totalWeight(backends: readonly PoolBackend[]): number {
  return backends.reduce((sum, backend) => sum + backend.weight, 0)
}

function backendGroupOf(
  backends: readonly PoolBackend[],
  { balance, salt }: Balancing,
): BackendGroup {
  const idOf = ({ address }: PoolBackend): string =>
    hash('sha256', `${salt} ${address}`).slice(0, ID_DIGITS)
  return {
    servers: backends.map(backend => backend.address),
    weights: backends.map(backend => backend.weight),
    ids: (balance?.hash ?? balance?.cookie) ? backends.map(idOf) : undefined,
  }
}

/**
 * Returns the data for slow start: its duration, and the time at which each backend began to get
 * requests. The time 0 means that the backend's slow start is over. The time -1 means that the
 * health checker has not noted the start yet. Returns undefined if no backend is in slow start.
 */
function slowStartField(
  { slowStartMs: ms }: Pool,
  backends: readonly PoolBackend[],
  health: Health | undefined,
): Ramp | undefined {
  const started = health?.started
  if (ms === undefined || started === undefined || backends.length < 2) return undefined
  const since = backends.map(({ address }) => started[address] ?? -1)
  return since.some(time => time !== 0) ? { ms, since } : undefined
}

/**
 * Returns the stride for round-robin. The script has `total` slots, and each backend owns as many
 * neighboring slots as its weight. Each request advances by the stride. The stride has no divisor
 * in common with `total`, so `total` requests visit every slot once. The stride is also large, so a
 * backend with a high weight does not get all its requests in a row.
 */
function strideFor(total: number): number {
  let stride = Math.round(total * GOLDEN_SECTION)
  while (greatestCommonDivisor(stride, total) !== 1) stride++
  return stride
}

function greatestCommonDivisor(a: number, b: number): number {
  return b === 0 ? a : greatestCommonDivisor(b, a % b)
}

/**
 * Describes a canary for njs. A pool may tie each visitor to one backend, by a cookie or a hash.
 * The same method then also decides whether the visitor goes to the stable pool or to the canary.
 */
function canaryField(
  pool: string,
  canary: Canary,
  { balance, hasNativeHash }: Balancing,
): CanaryRow {
  // `sticky` keeps a visitor on the same side (stable pool or canary) by a cookie, and `by` does so
  // by a hash of a value such as `ip`. `matches` lists the header and the cookie that always lead
  // to the canary.
  const { to: canaryPool, percent = 0, sticky, by, dryRun } = canary
  const matches = (['header', 'cookie'] as const).flatMap(source => {
    const [name, ...value] = canary[source]?.split('=') ?? []
    return name === undefined ? [] : [[variableOf(`${source}:${name}`), value.join('=')] as const]
  })
  return {
    to: canaryPool,
    // The share is in hundredths of a percent.
    share: Math.round(percent * 100),
    matches,
    cookie: sticky || (balance?.cookie && !by) ? `raft_canary_${pool.toLowerCase()}` : undefined,
    by: by ? variableOf(by) : balance?.hash,
    // `splits` makes the script divide the visitors in the same way as nginx's `split_clients`.
    splits: (hasNativeHash && !by) || undefined,
    dryRun,
  }
}

/** What the compiler remembers about one pool. */
interface CompiledPool {
  /**
   * The rules from which the pool's rows were made. The value is null for a pool that has a canary
   * or is one. The rows of a pool and of its canary depend on each other, so they are rebuilt every
   * time.
   */
  readonly sources: readonly unknown[] | null
  readonly rowNames: string[]
}

/**
 * The incremental compiler of the rule kind `pool`. A cluster may have thousands of pools, and a new health result changes only
 * one of them. So `compile` returns only the rows of changed pools, and null for each row that must be deleted.
 * @param relatedRulesOf returns the other rules that belong to pools: the results of health checks,
 * the canaries, and the backends that have registered themselves
 */
export function poolCompiler(relatedRulesOf: (view: RuleView) => RelatedRules): Compiler<Pool> {
  const pools = new Map<string, Pool>()
  const compiled = new Map<string, CompiledPool>()
  return {
    update(name, pool) {
      if (pool === null) pools.delete(name)
      else pools.set(name, pool)
    },
    compile(view) {
      const related = relatedRulesOf(view)
      const inCanaries = new Set([...related.canaries].flatMap(([from, { to }]) => [from, to]))
      const sourcesOf = (name: string): CompiledPool['sources'] =>
        inCanaries.has(name)
          ? null
          : [pools.get(name), related.health.get(name), related.registered.get(name)]
      const isStale = (name: string): boolean =>
        !sourcesOf(name)?.every((source, at) => compiled.get(name)?.sources?.[at] === source)
      // Agents may have read the rules in different orders. Sorting makes their rows identical.
      const stale = [...pools]
        .filter(([name]) => isStale(name))
        .sort(([a], [b]) => (a < b ? -1 : 1))
      const rows = poolRows(new Map(stale), related)

      const removed = [...compiled.keys()].filter(name => !pools.has(name))
      const replaced = [...removed, ...stale.map(([name]) => name)]
      const oldRows = replaced.flatMap(name => compiled.get(name)?.rowNames ?? [])
      for (const name of removed) compiled.delete(name)
      for (const [name] of stale) compiled.set(name, { sources: sourcesOf(name), rowNames: [] })
      // The name of each row ends with a space and the name of its pool.
      for (const row of rows.keys())
        compiled.get(row.slice(row.indexOf(' ') + 1))?.rowNames.push(row)
      return [...rows, ...oldRows.filter(row => !rows.has(row)).map(row => [row, null] as const)]
    },
  }
}
