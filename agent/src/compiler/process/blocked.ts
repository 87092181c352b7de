/** Turns a reload that stays held into a problem. Pure; all times are in ms. */
import { type Condition, isReason } from '../../model/gateways/reasons.ts'
import type { Description } from './generations.ts'
import { reloadBlocked } from './messages.ts'

/** Time for an operator to finish an edit, and to reload. */
export const BLOCKED_MS = 60_000

type Content = Pick<Description, 'part' | 'sites' | 'reloadKey'>

export interface HeldReload {
  /** why nginx is not reloaded; null: nothing waits */
  readonly waiting: Condition | null
  /** null: nginx runs no generation, or an unknown one */
  readonly running: Content | null
  readonly newest: Content | null
  readonly hasLiveWay: boolean
}

export class BlockedReload {
  #since: number | null = null

  /** Call it with each report. */
  problem(held: HeldReload, now: number): Condition | null {
    const { waiting } = held
    const missing = missingWithoutReload(held)
    // Changes that shared memory applies may wait for these for good.
    const matters = missing.length > 0 && isReason(waiting, 'reload-manual', 'old-workers')
    const isBlocked = matters || isReason(waiting, 'config-edited', 'nginx-upgrading')
    this.#since = isBlocked ? (this.#since ?? now) : null
    if (waiting === null || this.#since === null || now - this.#since < BLOCKED_MS) return null
    return reloadBlocked(waiting, missing)
  }
}

/** The changes that visitors get only by a reload. */
function missingWithoutReload({ waiting, running, newest, hasLiveWay }: HeldReload): string[] {
  // During a binary upgrade, nobody knows what nginx runs.
  if (newest === null || isReason(waiting, 'nginx-upgrading')) return []
  const certificates = running?.part.key ?? ''
  // With manual reloads, certificates come from shared memory if there is any. An nginx that runs none may need none.
  const needsFiles = !isReason(waiting, 'reload-manual') || (!hasLiveWay && certificates !== '')
  const missing: string[] = []
  if (needsFiles && certificates !== newest.part.key) missing.push('certificates')
  if ((running?.sites?.key ?? '') !== (newest.sites?.key ?? '')) missing.push('sites')
  else if (running?.reloadKey !== newest.reloadKey) missing.push('settings')
  return missing
}
