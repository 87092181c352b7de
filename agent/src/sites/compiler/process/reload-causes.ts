/** What nginx's workers lack of the newest generation, and since when. Pure; all times are in ms. */
import { isStreamKey } from '../../model/pools/route.ts'
import type { Description } from './generations.ts'
import type { ReloadCause, Situation } from './reload-policy.ts'

const BY_URGENCY: readonly ReloadCause[] = [
  'addresses',
  'rules',
  'urgent',
  'grpc',
  'backends',
  'sites',
]

/** Null: nothing. @param running null: no generation, or an unknown one */
export function reloadCauseOf(
  running: Description | null,
  newest: Description,
): ReloadCause | null {
  if ((running?.sites?.key ?? '') !== (newest.sites?.key ?? '')) return 'sites'
  const pools = replacedPools(running, newest)
  // A site for TCP or UDP cannot escape to the snippets, so its reloads bound the old workers as those for a site do.
  if (pools.length > 0) return pools.some(isStreamKey) ? 'sites' : 'backends'
  const known = new Set(running?.grpcServers)
  if (newest.grpcServers?.some(server => !known.has(server))) return 'grpc'
  if (running === null) return 'urgent'
  if (running.id === newest.id) return null
  if (running.testKey === newest.testKey) return 'addresses'
  const servers = new Set(running.servers)
  const isUrgent =
    running.part.key !== newest.part.key ||
    running.reloadKey !== newest.reloadKey ||
    running.sites?.textKey !== newest.sites?.textKey ||
    JSON.stringify(running.surroundings) !== JSON.stringify(newest.surroundings) ||
    newest.servers.some(server => !servers.has(server))
  return isUrgent ? 'urgent' : 'rules'
}

/** The pools for which the plain sites of the running generation have other backends than the newest generation. */
export function replacedPools(
  running: Pick<Description, 'sites'> | null,
  newest: Pick<Description, 'sites'>,
): string[] {
  const before = running?.sites?.plainPools ?? {}
  return Object.keys(before).filter(pool => before[pool] !== newest.sites?.plainPools?.[pool])
}

/** A stream of bans must not prolong the quiet period of a more urgent change, so each sort has its own times. */
export class ReloadCauseTimes {
  readonly #times = new Map<ReloadCause, Pick<Situation, 'since' | 'changedAt'>>()

  /** A generation differs from the one before it by this, because of changes that have arrived from `at` on. */
  note(change: ReloadCause, at: number): void {
    for (const lack of BY_URGENCY.slice(0, BY_URGENCY.indexOf(change) + 1)) {
      this.#times.set(lack, { since: this.#times.get(lack)?.since ?? at, changedAt: at })
    }
  }

  /** A lack without a change, as after a restart, begins now. */
  of(lack: ReloadCause, now: number): Pick<Situation, 'since' | 'changedAt'> {
    const times = this.#times.get(lack) ?? { since: now, changedAt: now }
    this.#times.set(lack, times)
    return times
  }

  /** nginx has caught up. */
  clear(): void {
    this.#times.clear()
  }
}
