import type { BackendGroup, PoolRow } from '../../../../agent/src/types/njs-types.ts'
import { rowsOf } from '../../rules/rows.ts'
import { AVOID_MS, hasMark, type Mark, nextTurn, serverAt } from '../balancer.ts'
import { ATTEMPTS_MAX } from '../pool.ts'
import keyOf from './hash-key.inner.ts'
import hashedServer from './pool-hash.inner.ts'
import serverOnRing from './pool-ring.ts'

/** A request has few attempts, so its later ones avoid a backend that has failed for longer. */
const SUSPECT_MS = 600000
/** The fractions of its multiples are spread evenly. */
const GOLDEN_SECTION = 0.6180339887
/** The part of its weight with which a backend begins a slow start. */
const FIRST_PART = 0.01

/**
 * Chooses a backend where plain turns will not do: by cookie or hash, during a slow start, and after a failure.
 * @returns empty if all were tried
 */
export default function (
  r: NginxHTTPRequest,
  name: string,
  pool: PoolRow,
  tried: readonly string[],
): string {
  const balance = pool.balance || {}
  const id = balance.cookie && r.variables[`cookie_${balance.cookie}`]
  const key = balance.hash ? keyOf(r, balance.hash) : null
  // One slow response must not take all visitors away from their backend.
  const mark = id || key ? 'unreached' : 'failed'
  const group = candidates(pool, tried, mark)
  const kept = id && group.servers[(group.ids as string[]).indexOf(id)]
  if (kept) return kept
  // The ring has only the pool's own backends, and not its backups.
  const isOnRing = key && pool.ring && pool.servers.indexOf(group.servers[0] as string) >= 0
  const ring = isOnRing && rowsOf(r, 'pool')(`ring ${name}`)
  if (key) return (ring && serverOnRing(key, ring, pool, group)) || hashedServer(key, group)
  const isSteady = (server: string): boolean => !hasMark('failed', server, SUSPECT_MS)
  const steady = tried.length > 0 && partOf(group, isSteady)
  const from = steady && steady.servers.length > 0 ? steady : group
  const fraction = (nextTurn(`detour ${name}`) * GOLDEN_SECTION) % 1
  return serverAt(from.servers, from.weights, fraction * from.weights.reduce((a, b) => a + b, 0))
}

/** The best group's backends that were not tried, if possible those that have not failed lately. */
function candidates(pool: PoolRow, tried: readonly string[], mark: Mark): BackendGroup {
  const own = pool.ramp ? ramped(pool) : pool
  const backups = (pool.backups || []) as BackendGroup[]
  // Otherwise three dead backends would use up the attempts.
  const isLastChance =
    tried.length === ATTEMPTS_MAX - 1 && tried.every(server => pool.servers.indexOf(server) >= 0)
  const groups = isLastChance ? backups.concat(own) : [own].concat(backups)
  const untried = groups
    .map(group => (tried.length > 0 ? partOf(group, server => tried.indexOf(server) < 0) : group))
    .filter(group => group.servers.length > 0)
  for (let at = 0; at < untried.length; at++) {
    const working = partOf(untried[at] as BackendGroup, server => !hasMark(mark, server, AVOID_MS))
    if (working.servers.length > 0) return working
  }
  return untried[0] || { servers: [], weights: [], ids: [] }
}

function partOf(group: BackendGroup, isIn: (server: string) => boolean): BackendGroup {
  const kept = group.servers.map(isIn)
  if (kept.indexOf(false) < 0) return group
  const part = <Item>(items: readonly Item[]): Item[] => items.filter((_, at) => kept[at])
  return { servers: part(group.servers), weights: part(group.weights), ids: part(group.ids || []) }
}

/** The weights of this moment. They follow the clock, so a slow start needs neither reloads nor writes. */
function ramped(pool: PoolRow): BackendGroup {
  const ramp = pool.ramp as NonNullable<PoolRow['ramp']>
  const weights = pool.weights.map((weight, at) => {
    const since = ramp.since[at] as number
    const part = since < 0 ? 0 : (Date.now() - since) / ramp.ms
    return weight * Math.min(1, Math.max(FIRST_PART, part))
  })
  return { servers: pool.servers, weights, ids: pool.ids }
}
