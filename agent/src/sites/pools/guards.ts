/**
 * The guards of pools: checks that the leader runs before it commits a change of a pool. They
 * notice host names without an address, backends that do not respond, a pool
 * without any backend that is up, and an expiry time for a permanent pool. In a guard, `reasons`
 * has the default severity of each reason code, `concerns` selects the changes, and `check` returns
 * the problems, each as an `Observation`.
 *
 * A severity says what a problem leads to: `off` ignores it, and `confirm` marks a loss. In an
 * `Observation`, `subjects` names the rule, and `override` the option that forces the change.
 */

import { firstLines } from '../../lib/pure/format.ts'
import {
  findingSubject,
  type Guard,
  type GuardContext,
  type Observation,
  type RuleDiff,
} from '../changes/guards/guard.ts'
import { isEnforced } from '../model/health/closed.ts'
import {
  BACKENDS_DOWN,
  BACKENDS_UNRESOLVED,
  LOCAL_BACKENDS_DOWN,
  NO_BACKEND_UP,
  POOL_EXPIRES,
  REMAINING_BACKENDS_DOWN,
  REMAINING_LOCAL_BACKENDS_DOWN,
  SOME_BACKENDS_DOWN,
} from '../model/pools/reasons.ts'
import { hasHostName, socketPathOf } from './addresses.ts'
import { withRegistered } from './backends.ts'
import { resolveBackendName } from './host-names.ts'
import { POOL, REGISTERED } from './kinds.ts'
import { type BackendProbe, CONNECT_CHECK } from './probe.ts'
import type { Check, Pool, SiteCheck } from './schema.ts'
import { SiteRequests } from './site-requests.ts'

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
      .filter(({ after }) => isEnforced(after) && upAddresses(after).length === 0)
      .map(({ id, before }) => ({
        reason: NO_BACKEND_UP,
        isAccepted: !isEnforced(before) || upAddresses(before).length === 0,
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
    const isAnyResolved = Promise.any(names.map(lookUp)).then(() => true)
    if (await isAnyResolved.catch(() => false)) return []
    const message = `cannot look up ${names.join(', ')}, so the pool would have no backend`
    const subjects = [findingSubject(change)]
    return [{ reason: BACKENDS_UNRESOLVED, subjects, message, override: '--force' }]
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
  const isNewName = (name: string): boolean => hasHostName(name) && !old.includes(name)
  return old.length > 0 && names.length > 0 && names.every(isNewName)
}

function addressesIn(pool: RuleDiff['after']): string[] {
  return (pool as Pool | null)?.servers.map(({ address }) => address) ?? []
}

export interface Prober {
  /**
   * Probes each backend once.
   * @param check the health check to run
   * @param group a gateway of this group runs the probes
   */
  probe(
    backends: readonly string[],
    check?: SiteCheck,
    group?: string,
  ): Promise<readonly BackendProbe[]>
}

/** A pool before and after a change, including its registered backends. */
export interface PoolChange {
  readonly id: string
  readonly before: Pool
  readonly after: Pool
}

export interface FailingBackends {
  /** A reason code from model/pools/reasons.ts. */
  readonly reason: string
  /** The failing backends, each with its cause, for a message. */
  readonly list: string
}

/** The maximum number of backends that a message names. */
const LISTED_MAX = 20
/**
 * The timeout of a probe that must not delay a command. A pool's old backends get it, because the
 * new backends are checked first, and both checks must fit into a guard's time limit.
 */
export const PROBE_MS_MAX = 1_500

/**
 * Keeps a change from replacing working backends with backends that do not respond. It probes the new backends, which means that
 * it runs one health check of each. If they fail, it also probes the old ones, to see whether the change makes things worse.
 */
export function backendGuard(prober: Prober): Guard {
  const observe = async (change: PoolChange): Promise<Observation[]> => {
    const failing = await findFailingBackends(prober, change)
    return failing === null ? [] : [observationOf(change, failing)]
  }
  return {
    reasons: {
      [BACKENDS_DOWN]: 'confirm',
      [SOME_BACKENDS_DOWN]: 'warn',
      [LOCAL_BACKENDS_DOWN]: 'confirm',
      [REMAINING_BACKENDS_DOWN]: 'confirm',
      [REMAINING_LOCAL_BACKENDS_DOWN]: 'confirm',
    },
    // The leader passes only these changes to `check`.
    concerns: changesBackends,
    async check(changes, context) {
      // A probe sends the same headers as the site that uses the pool, so these headers are added
      // to the pool's health check.
      const requests = new SiteRequests(context.rules)
      const pools = poolChanges(changes, context).map(({ id, before, after }) => ({
        id,
        before: requests.poolWithSiteRequest(id, before),
        after: requests.poolWithSiteRequest(id, after),
      }))

      return (await Promise.all(pools.map(observe))).flat()
    },
  }
}

function observationOf({ id, before }: PoolChange, { reason, list }: FailingBackends): Observation {
  // `subjects` names the rule concerned, and `override` the option that forces the change.
  const subjects = [findingSubject({ kind: POOL.name, id })]
  if (reason === REMAINING_BACKENDS_DOWN || reason === REMAINING_LOCAL_BACKENDS_DOWN) {
    const message = `none of the remaining backends of ${id} answers: ${list}`
    return { reason, subjects, message, override: '--yes' }
  }
  const message = `new backends of the pool ${id} do not answer: ${list}`
  if (reason !== BACKENDS_DOWN) return { reason, subjects, message, override: '--force' }
  // `ifRefused` replaces the message if the change is refused.
  const ifRefused = `the pool ${id} keeps ${truncatedList(upAddresses(before))}, because new backends do not answer: ${list}`
  return { reason, subjects, message, ifRefused, override: '--force' }
}

/**
 * Probes the backends that get the requests after a change, and returns those that fail. Returns
 * null if these backends respond, or if the change removes no working backend.
 */
export async function findFailingBackends(
  prober: Prober,
  { before, after }: Pick<PoolChange, 'before' | 'after'>,
): Promise<FailingBackends | null> {
  const removed = upOnlyIn(before, after)
  const added = upOnlyIn(after, before)
  if (!isEnforced(before) || removed.length === 0 || upAddresses(after).length === 0) return null

  // If the change adds backends, only the added ones are probed at first. Otherwise an unchanged
  // backend that hangs would delay every change of its pool.
  const takingOver = added.length > 0 ? added : upAddresses(after)
  const results = await prober.probe(takingOver, after.check, after.group)
  const failed = results.filter(({ passed }) => !passed)
  const isAnyAnswering = failed.length < results.length
  if (failed.length === 0 || (added.length === 0 && isAnyAnswering)) return null
  const unchanged = upAddresses(after).filter(address => !takingOver.includes(address))

  // Some backends have failed. That matters only if the change removes a backend that works.
  const [losesWorking, otherResults] = await Promise.all([
    isAnyWorking(prober, removed, before),
    unchanged.length > 0
      ? prober.probe(unchanged, checkWithShortTimeout(after.check), after.group)
      : [],
  ])
  if (!losesWorking) return null

  const list = truncatedList(failed.map(({ address, detail }) => `${address} (${detail})`))
  if (added.length === 0) {
    const isLocal = failed.some(mayYetServe)
    return { reason: isLocal ? REMAINING_LOCAL_BACKENDS_DOWN : REMAINING_BACKENDS_DOWN, list }
  }
  if (failed.every(mayYetServe)) return { reason: LOCAL_BACKENDS_DOWN, list }
  const isAnyLeft = [...results, ...otherResults].some(mayYetServe)
  return { reason: isAnyLeft ? SOME_BACKENDS_DOWN : BACKENDS_DOWN, list }
}

/**
 * Whether a backend counts as working when a command decides to refuse a change. A socket always
 * does, because scripts often name it before they start its server.
 */
function mayYetServe(probe: BackendProbe): boolean {
  return passesAnywhere(probe) || socketPathOf(probe.address) !== null
}

/**
 * Whether any of `backends` works in the pool as it is now. Normally, a backend works if it passes
 * the pool's health check. But if no backend passes that check, nginx sends requests to all of
 * them. A backend then counts as working if it accepts a connection.
 */
async function isAnyWorking(
  prober: Prober,
  backends: readonly string[],
  pool: Pool,
): Promise<boolean> {
  const { check, group } = pool
  const [checked, connected] = await Promise.all([
    check ? prober.probe(upAddresses(pool), checkWithShortTimeout(check), group) : [],
    check?.path === 'udp' ? [] : prober.probe(backends, checkWithShortTimeout(), group),
  ])
  const healthy = checked.filter(passesAnywhere)
  if (healthy.length > 0) return healthy.some(({ address }) => backends.includes(address))
  return connected.some(passesAnywhere)
}

/**
 * Whether the probe has passed on at least one gateway. `isPartial` marks a backend that fails on
 * some gateways and passes on others.
 */
function passesAnywhere({ passed, isPartial = false }: BackendProbe): boolean {
  return passed || isPartial
}

/** A pool without a health check is probed by opening a connection. */
export function checkWithShortTimeout(check: Check = CONNECT_CHECK): Check {
  return { ...check, timeoutMs: Math.min(check.timeoutMs, PROBE_MS_MAX) }
}

/** Whether the listed or the registered backends of an existing pool change. */
function changesBackends({ kind, before, after }: RuleDiff): boolean {
  if (kind === REGISTERED.name) return before !== null
  if (kind !== POOL.name || before === null || after === null) return false
  return JSON.stringify((before as Pool).servers) !== JSON.stringify((after as Pool).servers)
}

/** Returns the changed pools that exist both before and after the changes. */
function poolChanges(changes: readonly RuleDiff[], context: GuardContext): PoolChange[] {
  return [...new Set(changes.map(({ id }) => id))].flatMap(id => {
    const before = context.before(POOL, id)
    const after = context.after(POOL, id)
    if (before === undefined || after === undefined) return []
    return {
      id,
      before: withRegistered(before, context.before(REGISTERED, id)),
      after: withRegistered(after, context.after(REGISTERED, id)),
    }
  })
}

/**
 * Returns the addresses of the backends in the state `up`, whatever their health. `up` means that
 * no operator has drained the backend or taken it down.
 */
export function upAddresses(pool: Pool | undefined): string[] {
  return (pool?.servers ?? []).filter(({ state }) => state === 'up').map(({ address }) => address)
}

/** Returns the addresses that are up in `pool` but not in `other`. */
function upOnlyIn(pool: Pool, other: Pool): string[] {
  const unchanged = new Set(upAddresses(other))
  return upAddresses(pool).filter(address => !unchanged.has(address))
}

function truncatedList(items: readonly string[]): string {
  return firstLines(items, LISTED_MAX).join(', ')
}
