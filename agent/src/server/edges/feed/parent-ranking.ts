/**
 * Which parent an edge prefers, as a cost: the lowest wins.
 *
 * - An edge that feeds nobody: the most labels in common, then the shortest round trip. A voter counts as 50 ms further away,
 *   which leaves its room to feeders.
 * - A feeder: the least depth, then the same. So the tree stays flat.
 */
import type { Prng } from '../../../lib/pure/prng.ts'
import type { Labels } from '../../../types/rules/groups.ts'
import type { Advertisement } from './messages.ts'

/** In milliseconds of round trip. */
const COST = { voter: 50, tier: 10, child: 0.25, label: -1e4, feederTier: 1e6 }
const STANCE_COST = { open: 0, full: 1e7, leader: 1e8 }

export interface Prospect extends Pick<Advertisement, 'stance' | 'children'> {
  /** That the child would have. */
  readonly depth: number
  readonly sharedLabels: number
  readonly roundTripMs: number
}

/** @param feeds whether the child may have children */
export function costOf(prospect: Prospect, feeds: boolean): number {
  const { depth, stance, children, roundTripMs } = prospect
  const leafCost = depth === 1 ? COST.voter : (depth - 2) * COST.tier
  const position = STANCE_COST[stance] + (feeds ? depth * COST.feederTier : leafCost)
  return position + prospect.sharedLabels * COST.label + roundTripMs + children * COST.child
}

/** By how much another parent must be cheaper, so that chance does not move an edge to and fro. */
export function marginOf({ roundTripMs }: Prospect): number {
  return 15 + roundTripMs / 5
}

export function sharedLabels(one: Labels, other: Labels): number {
  return Object.entries(one).filter(([name, value]) => other[name] === value).length
}

export function shuffled<Item>(items: readonly Item[], chance: Prng): Item[] {
  return items
    .map(item => ({ item, lot: chance.next() }))
    .sort((a, b) => a.lot - b.lot)
    .map(({ item }) => item)
}
