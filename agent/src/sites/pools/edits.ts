/**
 * Turns an edited list of a pool's backends into changes of rules, for the `pool` commands and for
 * the routes that register and drain backends. The backends are stored in two rules with the same
 * id: `pool` has those that an operator has listed, and `registered` has those that have registered
 * themselves.
 */
import { isDeepStrictEqual } from 'node:util'
import type { RuleChange } from '../model/rules/api-types.ts'
import type { Pool, PoolBackend, RegisteredBackend, RegisteredBackends } from './schema.ts'

export interface Indexed<Rule> {
  readonly rule: Rule
  /**
   * The log index of the rule's last write. A change carries this index, and fails if the rule has
   * been written again in the meantime.
   */
  readonly index: number
}

export interface StoredPool {
  readonly id: string
  readonly pool: Indexed<Pool>
  readonly registered: Indexed<RegisteredBackends | undefined>
}

/** Whether a backend has registered itself. Only such a backend has a lifetime, `ttlMs`. */
export function isRegistered(server: PoolBackend): server is RegisteredBackend {
  return 'ttlMs' in server
}

/** Returns the change that stores these registered backends. An empty list removes the rule. */
export function registeredChange(
  id: string,
  { rule, index }: StoredPool['registered'],
  servers: readonly RegisteredBackend[],
): RuleChange {
  return { kind: 'registered', id, index, rule: servers.length > 0 ? { ...rule, servers } : null }
}

/**
 * Splits the edited backends between the two rules, and returns the changes that store them.
 * @param servers the edited backends of both rules, in one list
 */
export function ruleChangesForBackends(
  stored: StoredPool,
  servers: readonly PoolBackend[],
): RuleChange[] {
  const { id, pool, registered } = stored
  const listed = servers.filter(server => !isRegistered(server))

  // An address can be both listed by the operator and registered. `servers` then has only the
  // operator's entry, so the registration stays as it is.
  const before = registered.rule?.servers ?? []
  const after = before.flatMap(registration => {
    const edited = servers.find(({ address }) => address === registration.address)
    return edited === undefined ? [] : [isRegistered(edited) ? edited : registration]
  })

  const poolChange = {
    kind: 'pool',
    id,
    index: pool.index,
    rule: { ...pool.rule, servers: listed },
  }
  if (isDeepStrictEqual(before, after)) return [poolChange]
  const registrationChange = registeredChange(id, registered, after)
  return isDeepStrictEqual(listed, pool.rule.servers)
    ? [registrationChange]
    : [poolChange, registrationChange]
}
