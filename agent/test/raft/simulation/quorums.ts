import type { Configuration } from '../../../src/raft/configuration.ts'
import type { NodeId } from '../../../src/raft/types.ts'

// The tests do not use the core's own majority functions, since these are under test.

/** The sets of voters that each need a majority: one, or two in joint consensus (§6). */
export function voterHalvesOf({
  members,
  outgoing,
}: Configuration): readonly (readonly NodeId[])[] {
  const incoming = members.filter(({ role }) => role === 'voter').map(({ id }) => id)
  return outgoing.length === 0 ? [incoming] : [incoming, outgoing]
}

/** Whether the voters for which `agrees` is true are more than half of each set. */
export function hasMajority(
  configuration: Configuration,
  agrees: (id: NodeId) => boolean,
): boolean {
  return voterHalvesOf(configuration).every(half => half.filter(agrees).length * 2 > half.length)
}

/** All voters of both halves. */
export function allVotersOf(configuration: Configuration): readonly NodeId[] {
  return [...new Set(voterHalvesOf(configuration).flat())].sort()
}

const KNOWN_OVERLAPS = new Map<string, boolean>()

/** Whether every majority in one configuration shares a voter with every majority in the other. */
export function majoritiesOverlap(a: Configuration, b: Configuration): boolean {
  const key = JSON.stringify([voterHalvesOf(a), voterHalvesOf(b)])
  const known = KNOWN_OVERLAPS.get(key)
  if (known !== undefined) return known
  const voters = allVotersOf(a)
  let apart = false
  for (let set = 0; set < 2 ** voters.length; set++) {
    const inside = new Set(voters.filter((_, at) => (set >> at) % 2 === 1))
    // If a set decides in one configuration, and the rest in the other, the two majorities do not
    // overlap.
    apart ||= hasMajority(a, id => inside.has(id)) && hasMajority(b, id => !inside.has(id))
  }
  KNOWN_OVERLAPS.set(key, !apart)
  return !apart
}
