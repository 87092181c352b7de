import { pollUntil } from '../lib/os/wait.ts'
import { namesText } from '../lib/pure/format.ts'
import type { NewPart } from '../lib/pure/releases.ts'

const WAIT_MS = 2_500
const POLL_MS = 50

/** The refusal of a change while the cluster is below the feature level that the change needs. */
export function needsUpgrade({ what, since }: NewPart): string {
  return `${what} needs version ${since} on all members: finish the upgrade, or remove the older members, and try again a few seconds after all members are up`
}

/** Adds the edges that hold the level back to the refusal of a change that needs it. */
export function withOlderEdges(refusal: string, edges: readonly string[]): string {
  if (edges.length === 0) return refusal
  return `${refusal}. Edges need that version too, and these are older or unreachable: ${namesText(edges)}. Upgrade and start each, or remove it: raft-nginx remove NAME`
}

/** A cluster that has just started needs a moment to raise its feature level. */
export async function hasLevelSoon(
  node: { status(): { readonly featureLevel: number } },
  level: number,
): Promise<boolean> {
  const hasLevel = (): boolean => node.status().featureLevel >= level
  return (await pollUntil(hasLevel, { pollMs: POLL_MS, timeoutMs: WAIT_MS })) ?? false
}
