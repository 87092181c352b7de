/** The servers of a pool as operators see them: one row for each address. */
import type { ServerStatus } from '../../platform/pools/api-types.ts'
import type { RuleView } from '../../platform/rules/kind.ts'
import { socketPathOf } from './addresses.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { UNCHECKED_SOCKET } from './probe.ts'
import type { Health, Pool, RegisteredServers } from './schema.ts'
import {
  type ResolvedServer,
  rankOf,
  resolvedServers,
  servingServers,
  withRegistered,
} from './servers.ts'

export interface PoolRules {
  readonly pool: Pool
  readonly health: Health | undefined
  readonly registered: RegisteredServers | undefined
}

/** Empty if the pool does not exist or is switched off. */
export function serversOfPool(rules: RuleView, name: string): ServerStatus[] {
  const pool = rules.all(POOL).get(name)
  const [health, registered] = [rules.all(HEALTH).get(name), rules.all(REGISTERED).get(name)]
  return pool === undefined ? [] : serverStatuses({ pool, health, registered })
}

export function serverStatuses({ pool: listed, health, registered }: PoolRules): ServerStatus[] {
  const pool = withRegistered(listed, registered)
  const serving = pool.off || pool.dryRun ? [] : servingServers(pool, health)
  const total = serving.reduce((sum, { weight }) => sum + weight, 0)
  const statusOf = (name: string, server: ResolvedServer, address: string | null): ServerStatus => {
    const { weight, state } = server
    const verdict = health?.servers[server.address]
    const serves = state === 'up' && serving.some(one => one.address === address)
    return {
      name,
      address,
      weight,
      state,
      backup: rankOf(server) > 0,
      share: serves ? weight / total : 0,
      healthy: verdict?.healthy ?? null,
      detail: verdict?.detail ?? whyUnchecked(pool, address),
      since: verdict?.since ?? null,
      isStarting: serves && Boolean(health?.started?.[server.address]),
      ttlMs: 'ttlMs' in server ? Number(server.ttlMs) : null,
    }
  }
  return pool.servers.flatMap(server => {
    const resolved = resolvedServers({ servers: [server] }, health)
    if (resolved.length === 0) return [statusOf(server.address, server, null)]
    return resolved.map(one => statusOf(server.address, one, one.address))
  })
}

function whyUnchecked({ check }: Pool, address: string | null): string {
  if (address === null) return 'its name has no address'
  const isOwn = check !== undefined && socketPathOf(address) !== null
  return isOwn ? UNCHECKED_SOCKET : 'not checked'
}
