/**
 * Pools in the static configuration: an upstream block for each pool, and one for each backend.
 * njs/src/pools/pool.ts has the overview.
 */

import {
  block,
  type Directive,
  directive,
  entry,
  jsVar,
  map,
  type Statements,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import { KeyHash, placeOf, split } from '../../compiler/output/tables.ts'
import { text, variable, verbatim } from '../../compiler/output/values.ts'
import type { PoolRow } from '../../model/njs-types.ts'
import type { NativePart, Surroundings } from '../../model/rules/compiled.ts'
import type { NativeInput } from '../../model/rules/kind.ts'
import { nativeHeaders } from './native-headers.ts'
import {
  type Block,
  closingServers,
  isUniform,
  type Pools,
  ringUpstream,
  serverBlocks,
  serversOf,
  upstreamDirectives,
  wholeUpstream,
} from './native-servers.ts'

const ZONE_KB_MIN = 1024
/** This leaves room for a TLS session too. */
const ZONE_KB_PER_SERVER = 4
/**
 * Prefixes for block names. nginx compares a name with those of all upstream blocks, and is fastest
 * at skipping a name with another length or first letter.
 */
const LABELS = Array.from({ length: 32 }, (_, at) => (at + 1).toString(36).repeat(1 + (at % 16)))
const ADDRESSES_MIN = 30_000
const ATTEMPTS_MAX = 20
/** Up to this number of pools, comparing each name is faster than hashing. */
const FEW_MAX = 24
/** The longest key that fits into a bucket of nginx's smallest map_hash_bucket_size. */
const KEY_BYTES_MAX = 12

export function nativePools({ rows, surroundings }: NativeInput<unknown>): NativePart {
  const all: Pools = [...rows]
    .filter(([row]) => row.startsWith('pool '))
    .map(([row, text]) => [row.slice('pool '.length), JSON.parse(text)])
  // Pools that only plain sites use get no blocks here. Their rows stay, so that a location which
  // the operator adds works at once.
  const unscripted = new Set(surroundings.poolsOfPlainSites)
  for (const [name, { canary }] of all)
    if (canary && !unscripted.has(name)) unscripted.delete(canary.to)
  const pools = all.filter(([name]) => !unscripted.has(name))
  const servers = [...new Set(pools.flatMap(([, pool]) => serversOf(pool)))]
  const { poolUses, skipsPoolChoice } = surroundings
  const headers = nativeHeaders(surroundings)
  const shared = skipsPoolChoice ? [] : pools.filter(([name]) => isUniform(name, poolUses))
  // For these pools, pool-choice.conf needs no script.
  const plain = balancedByNginx(shared, pools, surroundings)
  const names = plain.map(([name]) => name)
  const isFew = names.length <= FEW_MAX
  const blockOf = (name: string): string => `${isFew ? name : labelled(name)}.raft`
  const plainBlocks = new Map(names.map(name => [name, blockOf(name)]))
  const scripted = serverBlocks(pools, poolUses, skipsPoolChoice ? null : plainBlocks)
  const upstream = `${isFew ? '' : '$rn_u.'}$raft_chosen.raft`
  const closing = closingServers(pools, surroundings.fastCgiPools)
  const lines = [
    ...upstreams(
      plain.map(([name, pool]) => [
        blockOf(name),
        pool.ring ? ringUpstream(pool) : wholeUpstream(pool),
      ]),
      [...scripted.blocks],
      closing,
    ),
    ...when(poolUses, jsVar('rn_pb', 'own')),
    ...(isFew ? [] : split(variable('raft_chosen'), 'rn_u', LABELS)),
    ...(isFew && !surroundings.poolsNeedCaptures ? listOf(names) : lookupOf(pools, plain)),
    ...(isFew && !surroundings.poolsInAnyCase ? [choiceOf(names)] : []),
    map('$raft_chosen', 'raft_pool_pass', [
      VOLATILE,
      entry('', '$rn_jt'),
      entry('default', verbatim(upstream)),
    ]),
  ]
  return {
    http: [...headers.http, ...(pools.length === 0 ? [] : lines)],
    files: headers.files,
    rows: [...rows, ...scripted.rows],
    grpcServers: scripted.grpcServers,
    servers: [...servers, ...scripted.leastKeys],
  }
}

/**
 * Returns the pools of `some` for which nginx can choose the backend by itself. nginx compares the
 * names of upstream blocks case-insensitively.
 */
function balancedByNginx(some: Pools, all: Pools, { poolsNeedCaptures }: Surroundings): Pools {
  const users = new Map<string, number>()
  for (const [name] of all) users.set(name.toLowerCase(), (users.get(name.toLowerCase()) ?? 0) + 1)
  // Without a check, only the script would avoid a dead backend. Hashing by path needs a regular
  // expression, which would overwrite captures.
  const isHashed = ({ ring, balance }: PoolRow): boolean =>
    ring === 'checked' && !(poolsNeedCaptures && balance?.hash === 'request_uri')
  return some.filter(
    ([name, pool]) =>
      pool.total > 0 &&
      pool.ramp === undefined &&
      pool.canary === undefined &&
      (pool.ids === undefined || isHashed(pool)) &&
      users.get(name.toLowerCase()) === 1,
  )
}

/**
 * The zone makes all workers share the round-robin position, the failures and the connection
 * counts.
 */
function upstreams(
  ofPools: readonly Block[],
  others: readonly Block[],
  closing: ReadonlySet<string>,
): Statements {
  const isCounting = ([, upstream]: Block): boolean => upstream.countsConnections
  const shared = [...ofPools, ...others.filter(isCounting)]
  const peers = shared.reduce((sum, [, { servers }]) => sum + servers.length, 0)
  const zone = directive(
    'zone',
    'raft_upstreams',
    verbatim(`${ZONE_KB_MIN + ZONE_KB_PER_SERVER * peers}k`),
  )
  const blockOf = ([name, upstream]: Block, first: Statements): Directive =>
    block('upstream', [verbatim(name)], [...first, ...upstreamDirectives(upstream, closing)])
  return [
    ...shared.map(each => blockOf(each, [zone])),
    ...others.filter(each => !isCounting(each)).map(each => blockOf(each, [])),
  ]
}

function labelled(name: string): string {
  return `${LABELS[placeOf('', Buffer.from(name), LABELS.length)]}.${name}`
}

/**
 * Returns the `map` of rules-pools-http.conf, with a line for each pool that saves most requests
 * all further lookups. A `map` ignores case, so this needs a configuration whose `$raft_pool` is
 * always in lower case.
 */
function choiceOf(names: readonly string[]): Directive {
  const fitting = names.filter(name => name.length <= KEY_BYTES_MAX && name === name.toLowerCase())
  return map('$raft_stage$raft_weight:$raft_key', 'raft_choice', [
    VOLATILE,
    ...fitting.map(name => entry(`0:${name}`, text(name))),
    entry('default', '$rn_ch'),
  ])
}

/**
 * The regular expression matches only other names, so a location with one of these pools keeps its
 * captures.
 */
function listOf(names: readonly string[]): Statements {
  if (names.length === 0) return []
  const others = `~^(?!(?:${names.join('|').replaceAll('.', '\\.')})\\z)`
  return [
    map('$raft_key', 'raft_found', [entry(others, ''), entry('default', '$raft_key')]),
    map('$raft_key', 'rn_pf', [
      entry('', '$rn_jc'),
      entry(others, '$rn_jc'),
      entry('default', '$raft_key'),
    ]),
  ]
}

/**
 * Looks a pool up in a table, at the address that its name hashes to. The regular expression
 * matches only if the result is another pool, so every location keeps its captures. That is why
 * each pool, even one with a canary, gets an address of its own.
 */
function lookupOf(all: Pools, plain: Pools): Statements {
  for (let attempt = 0; ; attempt++) {
    const keyHash = new KeyHash('rn_p', Math.max(ADDRESSES_MIN, all.length ** 2), attempt)
    const byAddress = (pools: Pools) =>
      new Map(pools.map(([name]) => [`${keyHash.addressOf(name)}.0`, name]))
    if (byAddress(all).size < all.length && attempt < ATTEMPTS_MAX) continue
    return [
      ...keyHash.table('rn_pl', byAddress(plain)),
      jsVar('raft_found', '$rn_pl'),
      map('$raft_found $raft_key', 'rn_pc', [
        entry('~^(?!([^ ]+) \\1\\z)', '$rn_jc'),
        entry('default', '$raft_found'),
      ]),
      map('$raft_found', 'rn_pf', [entry('', '$rn_jc'), entry('default', '$rn_pc')]),
    ]
  }
}
