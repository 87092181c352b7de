/**
 * The guards of pools: checks that the leader runs before it commits a change of a pool. They
 * notice host names without an address, backends that do not respond (backend-guard.ts), a pool
 * without any backend that is up, and an expiry time for a permanent pool. In a guard, `reasons`
 * has the default severity of each reason code, `concerns` selects the changes, and `check` returns
 * the problems, each as an `Observation`.
 *
 * A severity says what a problem leads to: `off` ignores it, and `confirm` marks a loss. In an
 * `Observation`, `subjects` names the rule, and `override` the option that forces the change.
 */
import {
  findingSubject,
  type Guard,
  type Observation,
  type RuleDiff,
} from '../changes/guards/guard.ts'
import { BACKENDS_UNRESOLVED, NO_BACKEND_UP, POOL_EXPIRES } from '../model/pools/reasons.ts'
import { hasHostName } from './addresses.ts'
import {
  backendGuard,
  changesBackends,
  isPoolServing,
  type Prober,
  poolChanges,
  upAddresses,
} from './backend-guard.ts'
import { resolveBackendName } from './host-names.ts'
import { POOL } from './kinds.ts'
import type { Pool } from './schema.ts'

/** @param prober runs one health check of some backends */
export function poolGuards(prober: Prober): Guard[] {
  return [nameGuard(resolveBackendName), backendGuard(prober), EMPTY_POOL_GUARD, EXPIRY_GUARD]
}

/**
 * Asks for confirmation if a change leaves a pool without a backend in the state `up`, which means
 * that every backend is drained or taken down. A pool that is switched off or count-only is not
 * serving, and needs no backend.
 */
const EMPTY_POOL_GUARD: Guard = {
  reasons: { [NO_BACKEND_UP]: 'confirm' },
  concerns: changesBackends,
  check: (changes, context) =>
    poolChanges(changes, context)
      .filter(({ after }) => isPoolServing(after) && upAddresses(after).length === 0)
      .map(({ id, before }) => ({
        reason: NO_BACKEND_UP,
        isAccepted: !isPoolServing(before) || upAddresses(before).length === 0,
        subjects: [findingSubject({ kind: POOL.name, id })],
        message: `no backend of ${id} is up, so gateways answer 503`,
        override: '--yes',
      })),
}

/**
 * Reports a change that gives a permanent pool an expiry time. The guard is off by default.
 * `pool set --for` turns the guard on, because a user may think that `--for` limits one backend,
 * while it removes the whole pool.
 */
const EXPIRY_GUARD: Guard = {
  reasons: { [POOL_EXPIRES]: 'off' },
  concerns: ({ kind, before, after }) =>
    kind === POOL.name && before !== null && !before.expires && after?.expires !== undefined,
  check: changes =>
    changes.map(change => ({
      reason: POOL_EXPIRES,
      subjects: [findingSubject(change)],
      message: `the whole pool ${change.id} will be removed at ${change.after?.expires}`,
      override: '--yes',
    })),
}

/**
 * Reports a change after which none of a pool's host names has an address. The backend guard
 * notices a mistyped name only if the old backends work. This guard always notices it.
 * @param lookUp resolves a host name, and rejects if the name is unknown
 */
export function nameGuard(lookUp: (name: string) => Promise<unknown>): Guard {
  const observe = async (change: RuleDiff): Promise<Observation[]> => {
    const names = addressesIn(change.after)
    const isAnyResolved = await Promise.any(names.map(lookUp)).then(
      () => true,
      () => false,
    )
    if (isAnyResolved) return []
    const message = `cannot look up ${names.join(', ')}, so the pool would have no backend`
    return [
      {
        reason: BACKENDS_UNRESOLVED,
        subjects: [findingSubject(change)],
        message,
        override: '--force',
      },
    ]
  }
  return {
    reasons: { [BACKENDS_UNRESOLVED]: 'off' },
    concerns: replacesAllByNames,
    check: async changes => (await Promise.all(changes.map(observe))).flat(),
  }
}

/**
 * Whether a change replaces all backends with new host names. Returns false for a pool that is
 * limited to a group of gateways, because its names may resolve only on those gateways.
 */
function replacesAllByNames({ kind, before, after }: RuleDiff): boolean {
  if (kind !== POOL.name || after?.group !== undefined) return false
  const old = addressesIn(before)
  const names = addressesIn(after)
  return (
    old.length > 0 &&
    names.length > 0 &&
    names.every(name => hasHostName(name) && !old.includes(name))
  )
}

function addressesIn(pool: RuleDiff['after']): string[] {
  return (pool as Pool | null)?.servers.map(({ address }) => address) ?? []
}
