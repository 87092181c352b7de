/** Pools on the compiled way: an upstream block for each pool, and one for each server. njs/src/pools/pool.ts has the overview. */
import { hash } from 'node:crypto'
import type { PoolRow } from '../../platform/njs-types.ts'
import type { NativePart } from '../../platform/rules/compiled.ts'
import type { NativeInput } from '../../platform/rules/kind.ts'
import { KeyHash, placeOf, split } from '../../platform/rules/native-tables.ts'

const KEEPALIVE = 'keepalive 64; keepalive_requests 100000;'
/** As `AVOID_MS` in njs/src/pools/balancer.ts. */
const AVOID = 'max_fails=1 fail_timeout=5s'
const ZONE_KB_MIN = 1024
/** Room for a TLS session too. */
const ZONE_KB_PER_SERVER = 4
/** nginx compares a name with those of all upstream blocks, and passes over another length or first letter fastest. */
const LABELS = Array.from({ length: 32 }, (_, at) => (at + 1).toString(36).repeat(1 + (at % 16)))
const ATTEMPTS_MAX = 20

type Pools = readonly (readonly [name: string, pool: PoolRow])[]

export function nativePools({ rows }: NativeInput<unknown>): NativePart {
  const pools: Pools = [...rows].map(([row, text]) => [row.slice('pool '.length), JSON.parse(text)])
  const servers = [...new Set(pools.flatMap(([, pool]) => [...pool.servers, ...(pool.idle ?? [])]))]
  const plain = plainPools(pools)
  const peers = plain.reduce((sum, [, pool]) => sum + pool.servers.length, 0)
  const zone = `zone raft_upstreams ${ZONE_KB_MIN + ZONE_KB_PER_SERVER * peers}k;`
  const lines = [
    ...plain.map(([name, pool]) => poolBlock(name, pool, zone)),
    ...servers.map(server => `upstream ${blockOf(server)} { server ${server}; ${KEEPALIVE} }`),
    split('$raft_chosen', 'rn_u', LABELS),
    lookupOf(pools, plain),
  ]
  return {
    text: pools.length === 0 ? '' : lines.join('\n'),
    rows: [...rows, ...servers.map(server => [`pool@${server}`, blockOf(server)] as const)],
    servers,
  }
}

/** Those whose server nginx can choose by itself. It compares the names of upstream blocks without case. */
function plainPools(pools: Pools): Pools {
  const users = new Map<string, number>()
  for (const [name] of pools)
    users.set(name.toLowerCase(), (users.get(name.toLowerCase()) ?? 0) + 1)
  return pools.filter(
    ([name, { total, canary }]) => total > 0 && !canary && users.get(name.toLowerCase()) === 1,
  )
}

/** The zone makes all workers share the turns and failures. */
function poolBlock(name: string, { servers, weights }: PoolRow, zone: string): string {
  const label = LABELS[placeOf('', Buffer.from(name), LABELS.length)]
  const lines = servers.map((server, at) => `server ${server} weight=${weights[at]} ${AVOID};`)
  return `upstream ${label}.${name}.raft { ${zone} ${lines.join(' ')} ${KEEPALIVE} }`
}

function blockOf(server: string): string {
  const digest = hash('sha256', server)
  return `${digest.slice(0, 16 + Number.parseInt(digest.charAt(63), 16))}.raft-server`
}

/** Of two pools with one address, the script chooses for one, and the location loses its `$1`. So each pool gets its own. */
function lookupOf(all: Pools, plain: Pools): string {
  for (let attempt = 0; ; attempt++) {
    const keyHash = new KeyHash('rn_p', all.length ** 2, attempt)
    const byAddress = (pools: Pools) =>
      new Map(pools.map(([name]) => [`${keyHash.addressOf(name)}.0`, name]))
    if (byAddress(all).size === all.length || attempt === ATTEMPTS_MAX) {
      return keyHash.table('raft_lookup', byAddress(plain))
    }
  }
}
