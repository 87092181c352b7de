/** Pools on the compiled way: an upstream block for each pool, and one for each server. njs/src/pools/pool.ts has the overview. */

import { KeyHash, placeOf, split } from '../../compiler/output/tables.ts'
import { poolLinesKey } from '../../compiler/site-lines.ts'
import type { NativePart } from '../../model/rules/compiled.ts'
import type { NativeInput } from '../../model/rules/kind.ts'
import { nativeHeaders } from './native-headers.ts'
import {
  isUniform,
  LEAST,
  type Pools,
  serverBlocks,
  serversOf,
  wholeText,
} from './native-servers.ts'

const ZONE_KB_MIN = 1024
/** Room for a TLS session too. */
const ZONE_KB_PER_SERVER = 4
/** nginx compares a name with those of all upstream blocks, and passes over another length or first letter fastest. */
const LABELS = Array.from({ length: 32 }, (_, at) => (at + 1).toString(36).repeat(1 + (at % 16)))
const ADDRESSES_MIN = 30_000
const ATTEMPTS_MAX = 20
/** Up to this number, comparing each name is faster than hashing. */
const FEW_MAX = 24
/** What fits into a bucket of nginx's smallest map_hash_bucket_size. */
const KEY_BYTES_MAX = 12

export function nativePools({ rows, surroundings }: NativeInput<unknown>): NativePart {
  const pools: Pools = [...rows].map(([row, text]) => [row.slice('pool '.length), JSON.parse(text)])
  const servers = [...new Set(pools.flatMap(([, pool]) => serversOf(pool)))]
  const { poolUses } = surroundings
  const headers = nativeHeaders(surroundings)
  const plain = surroundings.skipsPoolChoice
    ? []
    : plainPools(pools).filter(([name]) => isUniform(name, poolUses))
  const names = plain.map(([name]) => name)
  const isFew = names.length <= FEW_MAX
  const poolBlocks = new Map(names.map(name => [name, `${isFew ? name : labelled(name)}.raft`]))
  const scripted = serverBlocks(pools, poolUses, surroundings.skipsPoolChoice ? null : poolBlocks)
  const upstream = `${isFew ? '' : '$rn_u.'}$raft_chosen.raft`
  const lines = [
    ...upstreams(
      plain.map(([name, pool]) => [poolBlocks.get(name) as string, wholeText(pool)]),
      [...scripted.blocks],
    ),
    ...(poolUses ? ['js_var $rn_pb own;'] : []),
    isFew ? '' : split('$raft_chosen', 'rn_u', LABELS),
    isFew && !surroundings.poolsNeedCaptures ? listOf(names) : lookupOf(pools, plain),
    isFew && !surroundings.poolsInAnyCase ? choiceOf(names) : '',
    `map $raft_chosen $raft_pool_pass { volatile; "" $rn_jt; default ${upstream}; }`,
  ]
  return {
    text: [headers.text, ...(pools.length === 0 ? [] : lines)].join('\n'),
    files: headers.files,
    rows: [...rows, ...scripted.rows],
    grpcServers: scripted.grpcServers,
    servers: [...servers, ...scripted.leastKeys],
    siteLines: [...poolBlocks].map(([name, block]) => [poolLinesKey(name), directWay(name, block)]),
  }
}

/**
 * For a location of a site: the first attempt of most requests, without the lookups of pool-choice.conf. With a variable in
 * `proxy_pass`, nginx would also search the upstream blocks of all sites for each request.
 */
function directWay(name: string, block: string): string {
  const notes = `set $raft_stage :; set $raft_chosen ${name}; set $raft_pool_name ${name};`
  return `set $raft_key $raft_stage$raft_weight; if ($raft_key = 0) { ${notes} proxy_pass http://${block}; break; }`
}

/** Those whose server nginx can choose by itself. It compares the names of upstream blocks without case. */
function plainPools(pools: Pools): Pools {
  const users = new Map<string, number>()
  for (const [name] of pools)
    users.set(name.toLowerCase(), (users.get(name.toLowerCase()) ?? 0) + 1)
  return pools.filter(
    ([name, { total, canary, ids, ramp }]) =>
      total > 0 && !(canary ?? ids ?? ramp) && users.get(name.toLowerCase()) === 1,
  )
}

type Block = readonly [name: string, text: string]

/** The zone makes all workers share the turns, the failures and the numbers of connections. */
function upstreams(ofPools: readonly Block[], others: readonly Block[]): string[] {
  const isCounting = ([, text]: Block): boolean => text.startsWith(LEAST)
  const shared = [...ofPools, ...others.filter(isCounting)]
  const peers = shared.reduce((sum, [, text]) => sum + text.split('server ').length - 1, 0)
  const zone = `zone raft_upstreams ${ZONE_KB_MIN + ZONE_KB_PER_SERVER * peers}k;`
  return [
    ...shared.map(([name, text]) => `upstream ${name} { ${zone} ${text} }`),
    ...others
      .filter(block => !isCounting(block))
      .map(([name, text]) => `upstream ${name} { ${text} }`),
  ]
}

function labelled(name: string): string {
  return `${LABELS[placeOf('', Buffer.from(name), LABELS.length)]}.${name}`
}

/**
 * The choice of rules-pools-http.conf, with a line for each pool that spares most requests all further lookups. A `map`
 * ignores case, so this needs a configuration whose `$raft_pool` is always in lower case.
 */
function choiceOf(names: readonly string[]): string {
  const fitting = names.filter(name => name.length <= KEY_BYTES_MAX && name === name.toLowerCase())
  const lines = fitting.map(name => `0:${name} ${name};`).join(' ')
  return `map $raft_stage$raft_weight:$raft_key $raft_choice { volatile; ${lines} default $rn_ch; }`
}

/** The expression matches only the other names, so a location with one of these pools keeps its captures. */
function listOf(names: readonly string[]): string {
  if (names.length === 0) return ''
  const others = `~^(?!(?:${names.join('|').replaceAll('.', '\\.')})\\z)`
  return [
    `map $raft_key $raft_found { "${others}" ""; default $raft_key; }`,
    `map $raft_key $rn_pf { "" $rn_jc; "${others}" $rn_jc; default $raft_key; }`,
  ].join('\n')
}

/**
 * A table gives the pool at the address of a name. The expression matches only if that is another pool, so every location
 * keeps its captures. That is why each pool gets an address of its own, also one with a canary.
 */
function lookupOf(all: Pools, plain: Pools): string {
  for (let attempt = 0; ; attempt++) {
    const keyHash = new KeyHash('rn_p', Math.max(ADDRESSES_MIN, all.length ** 2), attempt)
    const byAddress = (pools: Pools) =>
      new Map(pools.map(([name]) => [`${keyHash.addressOf(name)}.0`, name]))
    if (byAddress(all).size < all.length && attempt < ATTEMPTS_MAX) continue
    return [
      keyHash.table('rn_pl', byAddress(plain)),
      'js_var $raft_found $rn_pl;',
      'map "$raft_found $raft_key" $rn_pc { "~^(?!([^ ]+) \\1\\z)" $rn_jc; default $raft_found; }',
      'map $raft_found $rn_pf { "" $rn_jc; default $rn_pc; }',
    ].join('\n')
  }
}
