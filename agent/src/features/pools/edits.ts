/**
 * A pool's backends are stored in two rules: one for those that an operator lists, and one for
 * those that have registered themselves.
 */
import { isDeepStrictEqual } from 'node:util'
import type { RuleChange } from '../../model/rules/api-types.ts'
import type { Pool, PoolServer, RegisteredServer, RegisteredServers } from './schema.ts'

export interface Indexed<Rule> {
  readonly rule: Rule
  /** The value for `RuleChange.index`. */
  readonly index: number
}

export interface StoredPool {
  readonly id: string
  readonly pool: Indexed<Pool>
  readonly registered: Indexed<RegisteredServers | undefined>
}

export function isRegistered(server: PoolServer): server is RegisteredServer {
  return 'ttlMs' in server
}

export function registeredChange(
  id: string,
  { rule, index }: StoredPool['registered'],
  servers: readonly RegisteredServer[],
): RuleChange {
  return { kind: 'registered', id, index, rule: servers.length > 0 ? { ...rule, servers } : null }
}

/** @param servers the edited backends of both rules, as `withRegistered` lists them */
export function changesFor(stored: StoredPool, servers: readonly PoolServer[]): RuleChange[] {
  const { id, pool, registered } = stored
  const listed = servers.filter(server => !isRegistered(server))
  const before = registered.rule?.servers ?? []
  const after = before.flatMap(own => {
    const now = servers.find(({ address }) => address === own.address)
    return now === undefined ? [] : [isRegistered(now) ? now : own]
  })
  const ofPool = { kind: 'pool', id, index: pool.index, rule: { ...pool.rule, servers: listed } }
  if (isDeepStrictEqual(before, after)) return [ofPool]
  const ofRegistered = registeredChange(id, registered, after)
  return isDeepStrictEqual(listed, pool.rule.servers) ? [ofRegistered] : [ofPool, ofRegistered]
}
