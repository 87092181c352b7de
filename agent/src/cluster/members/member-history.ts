/**
 * Records each change of the cluster's members in the history (`raft-nginx log`). A membership
 * change is a Raft configuration entry and cannot carry a history record. So the leader regularly
 * compares the members with those that were recorded last, and records each difference. The node
 * that proposes a change stores the author and message (the "origin") in a separate record, called
 * a "note" (see platform/history/members.ts). The leader copies them from there into the history.
 */

import { withoutOverlap } from '../../lib/os/one-at-a-time.ts'
import { untilStopping } from '../../platform/feature.ts'
import {
  KNOWN_MEMBERS,
  type KnownMembers,
  knownMembersOf,
  MEMBER_ORIGINS,
} from '../../platform/history/members.ts'
import { recordChange } from '../../platform/history/record.ts'
import type { Stored } from '../../platform/records.ts'
import type { Agent } from '../../server/feature.ts'
import type { MemberStatus } from '../../store/api/node-api.ts'
import { verbOf } from '../../types/change-words.ts'
import { BY_THE_CLUSTER, type ChangedObject } from '../../types/changes.ts'

const CHECK_EVERY_MS = 250
/** How long to wait until this node has applied its whole log. */
const APPLY_MS = 2_000

type Node = Agent['node']

/** Starts the regular comparison, which does nothing while this node is not the leader. */
export function startRecordingMemberChanges(agent: Agent): void {
  const { node, clock } = agent
  let recordedState = ''
  const check = async (): Promise<void> => {
    const { role, ready, term, members } = node.status()
    if (role !== 'leader' || !ready) return
    const state = `${term} ${JSON.stringify(knownMembersOf(members))}`
    if (state === recordedState) return
    // Recording fails without a majority, and a later check tries again.
    if (await recordAll(node, members).catch(() => false)) recordedState = state
  }
  untilStopping(agent, clock.every(CHECK_EVERY_MS, withoutOverlap(check)))
}

/** Records all differences. Returns false if that has failed and must be tried again. */
async function recordAll(node: Node, members: readonly MemberStatus[]): Promise<boolean> {
  // The note with a change's author may come later in the log than the change, so wait for it.
  if (!(await node.waitApplied(node.status().lastIndex, APPLY_MS))) return false
  const known = await KNOWN_MEMBERS.get(node)

  // There is nothing to record if the members have never changed (`known` is null). While a member
  // is still leaving, wait until its removal is complete.
  if (known === null || members.some(({ role }) => role === 'leaving')) return true
  const differences = differencesOf(known.json(), knownMembersOf(members))
  for (const object of differences) {
    const stored = await KNOWN_MEMBERS.get(node)
    if (stored === null || !(await recordDifference(node, stored, object))) return false
  }
  return true
}

function differencesOf(known: KnownMembers, now: KnownMembers): ChangedObject[] {
  const before = new Map(Object.entries(known))
  const after = new Map(Object.entries(now))
  return [...new Set([...before.keys(), ...after.keys()])]
    .map(id => ({
      kind: 'member',
      id,
      before: before.get(id) ?? null,
      after: after.get(id) ?? null,
    }))
    .filter(object => JSON.stringify(object.before) !== JSON.stringify(object.after))
}

/** Records one difference, and updates the recorded members in the same transaction. */
async function recordDifference(
  node: Node,
  known: Stored<KnownMembers>,
  object: ChangedObject,
): Promise<boolean> {
  const { id, before, after } = object
  // The note is stored under a name such as `removed/gw2`.
  const name = `${verbOf(object)}/${id}`
  const notedOrigin = (await MEMBER_ORIGINS.get(node, name))?.json()

  // The cluster itself promotes a learner that has caught up.
  const { role: oldRole } = { ...before }
  const { role } = { ...after }
  const isPromotion = oldRole === 'learner' && role === 'voter'
  // The author (origin) is unknown if nobody has noted it, for example because the cluster was
  // restored from a backup.
  const unknownOrigin = { author: { kind: 'unknown', name: '', host: node.status().id } } as const
  const origin = notedOrigin ?? (isPromotion ? BY_THE_CLUSTER : unknownOrigin)

  const { [id]: _old, ...others } = known.json()
  const members = (after === null ? others : { ...others, [id]: after }) as KnownMembers
  const draft = { origin, objects: [object], ...(isPromotion && { summary: `member ${id} votes` }) }
  const writes = [
    KNOWN_MEMBERS.set('', members, { ifIndex: known.index }),
    MEMBER_ORIGINS.delete(name),
  ]
  return (await recordChange(node, draft, writes)) !== null
}
