/** The leader records each change of the members in the history. changes/history/members.ts says why it does so afterwards. */

import {
  KNOWN_MEMBERS,
  type KnownMembers,
  knownMembersOf,
  MEMBER_ORIGINS,
} from '../../changes/history/members.ts'
import { recordChange } from '../../changes/history/record.ts'
import { BY_THE_CLUSTER, type ChangedObject } from '../../model/history/api-types.ts'
import { verbOf } from '../../model/history/words.ts'
import type { MemberStatus } from '../../node/node-api.ts'
import type { Stored } from '../../platform/records.ts'
import { type Agent, untilStopping } from '../feature.ts'

const CHECK_EVERY_MS = 250
const APPLY_MS = 2_000

type Node = Agent['node']

export function followMembers(agent: Agent): void {
  const { node, clock } = agent
  let recorded = ''
  let isBusy = false
  const check = async (): Promise<void> => {
    const { role, ready, term, members } = node.status()
    if (isBusy || role !== 'leader' || !ready) return
    const state = `${term} ${JSON.stringify(knownMembersOf(members))}`
    if (state === recorded) return
    isBusy = true
    // Recording fails without a majority, and a later check tries again.
    if (await recordAll(node, members).catch(() => false)) recorded = state
    isBusy = false
  }
  untilStopping(
    agent,
    clock.every(CHECK_EVERY_MS, () => void check()),
  )
}

/** @returns false if another leader has recorded meanwhile */
async function recordAll(node: Node, members: readonly MemberStatus[]): Promise<boolean> {
  // The origin of a change follows it in the log.
  if (!(await node.waitApplied(node.status().lastIndex, APPLY_MS))) return false
  const known = await KNOWN_MEMBERS.get(node)
  if (known === null || members.some(({ role }) => role === 'leaving')) return true
  const differences = differencesOf(known.json(), knownMembersOf(members))
  for (const object of differences) {
    const stored = await KNOWN_MEMBERS.get(node)
    if (stored === null || !(await record(node, stored, object))) return false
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

async function record(
  node: Node,
  known: Stored<KnownMembers>,
  object: ChangedObject,
): Promise<boolean> {
  const { id, before, after } = object
  const name = `${verbOf(object)}/${id}`
  const noted = (await MEMBER_ORIGINS.get(node, name))?.json()
  const { role: was } = { ...before }
  const { role } = { ...after }
  const isPromotion = was === 'learner' && role === 'voter'
  // No origin is stored for a change by a leader of an older release, or by a restore.
  const unknown = { author: { kind: 'unknown', name: '', host: node.status().id } } as const
  const origin = noted ?? (isPromotion ? BY_THE_CLUSTER : unknown)
  const others = Object.entries(known.json()).filter(([other]) => other !== id)
  const members = Object.fromEntries(
    after === null ? others : [...others, [id, after]],
  ) as KnownMembers
  const draft = { origin, objects: [object], ...(isPromotion && { summary: `member ${id} votes` }) }
  const writes = [
    KNOWN_MEMBERS.set('', members, { ifIndex: known.index }),
    MEMBER_ORIGINS.delete(name),
  ]
  return (await recordChange(node, draft, writes)) !== null
}
