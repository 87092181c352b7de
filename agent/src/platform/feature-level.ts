import { setTimeout as pause } from 'node:timers/promises'

const WAIT_MS = 2_500
const POLL_MS = 50

const UPGRADE = 'upgrade or remove the older ones, and try again some seconds after all are up'
export const NEEDS_UPGRADE = `needs version 1.2 on all members: ${UPGRADE}`
export const NEEDS_UPGRADE_13 = `needs version 1.3 on all members: ${UPGRADE}`

/** A cluster that has just started needs a moment to raise its feature level. */
export async function hasLevelSoon(
  node: { status(): { readonly featureLevel: number } },
  level: number,
): Promise<boolean> {
  const hasLevel = (): boolean => node.status().featureLevel >= level
  for (let ms = 0; ms < WAIT_MS && !hasLevel(); ms += POLL_MS) await pause(POLL_MS)
  return hasLevel()
}
