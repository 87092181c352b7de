/**
 * The upstream blocks that the script chooses, and the rows by which it finds them
 * (njs/src/pools/handlers/pool-target.ts, pool-block.ts).
 *
 * A block shares its idle connections and its TLS sessions with every location that names it,
 * however that location would have verified the backend, and whichever protocol it speaks. So only
 * locations that agree in both may use the same block.
 */
import { hash } from 'node:crypto'
import {
  type Directive,
  directive,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import {
  AVOID_AFTER_FAILURE as AVOID,
  hashKey,
  KEEPALIVE,
  NO_KEEPALIVE,
  serverLine,
  upstreamAddress,
} from '../../compiler/output/upstreams.ts'
import type { Value } from '../../compiler/output/values.ts'
import type { PoolRow, ServerGroup } from '../../model/njs-types.ts'
import { blockKey } from '../../model/pools/block-key.ts'
import type { PoolUse } from '../../model/rules/compiled.ts'

/** An `upstream` block without its name and its zone. */
export interface Upstream {
  readonly servers: readonly Directive[]
  /** Whether the block has `least_conn`. */
  readonly countsConnections: boolean
  /** The key of the `hash` directive. */
  readonly key?: Value
}

export type Block = readonly [name: string, upstream: Upstream]

export type Pools = readonly (readonly [name: string, pool: PoolRow])[]

interface ServerBlocks {
  /** The upstream blocks by name. */
  readonly blocks: Map<string, Upstream>
  readonly rows: [name: string, text: string][]
  /** The gRPC backends, each as `POOL ADDRESS`. */
  readonly grpcServers: string[]
  /**
   * One key for each block with `least_conn`. Such a pool uses round-robin while nginx lacks its
   * block.
   */
  readonly leastKeys: string[]
}

/** A pool that locations refer to. */
interface Home {
  readonly name: string
  readonly pool: PoolRow
  readonly canary: PoolRow | undefined
  /** The pool's upstream block in the static configuration. */
  readonly block: string | undefined
}

/**
 * The upstream block of each pool that has one in the static configuration. Null if the script must
 * know the backend, so that nginx never chooses it.
 */
export type PoolBlocks = ReadonlyMap<string, string> | null

export function serversOf({ servers, idle = [] }: PoolRow): string[] {
  return [...servers, ...idle]
}

/**
 * Returns the backends whose connections must not be kept alive. Without buffering, nginx keeps the
 * connection to a FastCGI backend although it has told the backend to close it. The next request
 * would sometimes use that connection, and fail.
 * @param names the pools that use FastCGI. Their canaries use it too
 */
export function closingServers(pools: Pools, names: readonly string[] = []): Set<string> {
  const byName = new Map(pools)
  const all = names.flatMap(name => [name, byName.get(name)?.canary?.to ?? name])
  return new Set(
    all
      .flatMap(name => byName.get(name) ?? [])
      .flatMap(serversOf)
      .map(upstreamAddress),
  )
}

/** @param closing see `closingServers` */
export function upstreamDirectives(
  { servers, countsConnections, key }: Upstream,
  closing: ReadonlySet<string> = new Set(),
): Statements {
  const keepsAlive = !servers.some(({ args: [address = ''] }) => closing.has(address))
  return [
    ...when(countsConnections, directive('least_conn')),
    ...(key ? [directive('hash', key, 'consistent')] : []),
    ...servers,
    ...(keepsAlive ? KEEPALIVE : NO_KEEPALIVE),
  ]
}

/**
 * Returns the upstream of a pool with a consistent hash. It has `max_fails=0`, because nginx would
 * count a timeout or a closed connection as a failure, and move all clients of that backend.
 * Instead, a retry serves the request, and the health check takes the backend out. Only a retry
 * reaches the backups.
 */
export function ringUpstream({ servers, weights, balance }: PoolRow): Upstream {
  const lines = servers.map((server, at) =>
    serverLine(server, `weight=${weights[at]}`, 'max_fails=0'),
  )
  return { servers: lines, countsConnections: false, key: hashKey(balance?.hash ?? '') }
}

/**
 * Returns an upstream with all backends of a pool.
 * @param home the stable pool, if `pool` is its canary
 */
export function wholeUpstream(pool: PoolRow, home: PoolRow = pool): Upstream {
  const linesOf = ({ servers, weights }: ServerGroup, ...flags: string[]): Directive[] =>
    servers.map((server, at) => serverLine(server, `weight=${weights[at]}`, ...flags, ...AVOID))
  const stable = home.servers.filter(server => !pool.servers.includes(server))
  const servers = [
    ...linesOf(pool),
    ...(pool.backups?.slice(0, 1) ?? []).flatMap(group => linesOf(group, 'backup')),
    ...stable.map(server => serverLine(server, 'backup', ...AVOID)),
  ]
  return { servers, countsConnections: isLeast(pool) }
}

/** Whether all locations with this pool may share connections. */
export function isUniform(name: string, uses: readonly PoolUse[] = []): boolean {
  return sharedTransportOf(usesOf(name, uses)) !== null
}

export function serverBlocks(
  pools: Pools,
  uses: readonly PoolUse[] | undefined,
  poolBlocks: PoolBlocks = new Map(),
): ServerBlocks {
  const result: ServerBlocks = { blocks: new Map(), rows: [], grpcServers: [], leastKeys: [] }
  const byName = new Map(pools)
  for (const [name, pool] of pools) {
    const canary = pool.canary && byName.get(pool.canary.to)
    const home = { name, pool, canary, block: poolBlocks?.get(name) }
    const marks = uses === undefined ? ['~'] : addOwnBlocks(result, home, usesOf(name, uses))
    for (const mark of poolBlocks ? marks : []) addWholes(result, home, mark, isLeast)
  }
  for (const server of new Set(uses ? [] : pools.flatMap(([, pool]) => serversOf(pool))))
    result.rows.push([`pool@${server}`, addServer(result, server, '')])
  return result
}

/**
 * @returns the marks of the rows through which the pool's locations may find a block with
 * `least_conn`
 */
function addOwnBlocks(result: ServerBlocks, home: Home, uses: readonly PoolUse[]): string[] {
  const { name, pool, canary } = home
  const servers = [...new Set([...serversOf(pool), ...(canary ? serversOf(canary) : [])])]
  const addLane = (mark: string, owner: string): void => {
    for (const server of servers)
      result.rows.push([`pool${mark}${name} ${server}`, addServer(result, server, owner)])
  }
  const proxy = sharedTransportOf(uses.filter(use => use.isProxy))
  // A pool that no location uses yet shares no connections, because the next location may use TLS.
  if (proxy !== null) addLane('@', proxy === '' ? '' : `${name} `)
  const marks = proxy === null ? [] : ['~']
  const others = uses.filter(use => !use.isProxy)
  if (others.length === 0 || sharedTransportOf(others) === null) return marks
  addLane('+', `+${name} `)
  if (!others.some(use => use.isGrpc)) return [...marks, '=']
  result.grpcServers.push(...servers.map(server => `${name} ${server}`))
  // nginx can retry a gRPC call only within one upstream block.
  addWholes(result, home, '=', ({ ids }) => ids === undefined)
  return marks
}

function isLeast({ balance }: PoolRow): boolean {
  return balance?.least === true
}

/** Caches the uses by pool, because each of thousands of pools looks up its own. */
const usesByPool = new WeakMap<readonly PoolUse[], Map<string, PoolUse[]>>()

function usesOf(name: string, uses: readonly PoolUse[]): PoolUse[] {
  let byPool = usesByPool.get(uses)
  if (byPool === undefined) {
    byPool = new Map()
    for (const use of uses) byPool.set(use.pool, [...(byPool.get(use.pool) ?? []), use])
    usesByPool.set(uses, byPool)
  }
  return [...(byPool.get(name) ?? []), ...(byPool.get('*') ?? [])]
}

/**
 * Returns the protocol and TLS settings that all uses share: an empty string for plain HTTP, or
 * null if they differ.
 */
function sharedTransportOf(uses: readonly PoolUse[]): string | null {
  const [transport = 'unused', other] = new Set(
    uses.map(({ isGrpc, tls }) => (isGrpc ? 'grpc' : '') + tls),
  )
  return other !== undefined || transport.endsWith('?') ? null : transport
}

function addServer({ blocks }: ServerBlocks, server: string, owner: string): string {
  const block = blockOf(owner + server)
  blocks.set(block, { servers: [serverLine(server)], countsConnections: false })
  return block
}

/**
 * Adds the blocks that contain all backends of the pool and of its canary. Each row says which
 * backends its block is valid for: see pool-block.ts.
 */
function addWholes(
  { blocks, rows, leastKeys }: ServerBlocks,
  home: Home,
  mark: string,
  isWanted: (pool: PoolRow) => boolean,
): void {
  const sides = [
    [home.name, home.pool],
    [home.pool.canary?.to, home.canary],
  ] as const
  for (const [name, pool] of sides) {
    if (pool === undefined || pool.total === 0 || !isWanted(pool)) continue
    const row = `pool${mark}${home.name} ${name}`
    // Each block counts its own connections, so the static configuration and the script must use
    // the same block.
    const shared = isLeast(pool) ? home.block : undefined
    const block = shared ?? blockOf(row)
    if (shared === undefined) blocks.set(block, wholeUpstream(pool, home.pool))
    const text = blockKey(pool, home.pool) + block
    rows.push([row, text])
    if (isLeast(pool)) leastKeys.push(text)
  }
}

function blockOf(key: string): string {
  const digest = hash('sha256', key)
  return `${digest.slice(0, 16 + Number.parseInt(digest.charAt(63), 16))}.raft-server`
}
