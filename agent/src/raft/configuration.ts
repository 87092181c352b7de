import { assert } from '../lib/pure/assert.ts'
import { belowFloorText, FLOOR_LEVEL, featureLevelOf, THIS_RELEASE } from '../lib/pure/releases.ts'
import { editLedger, LEDGER_LEVEL, type LedgerEdit, type LedgerLines, NO_LINES } from './ledger.ts'
import type { LogIndex, NodeId } from './types.ts'

/**
 * - `voter`: counts for elections and commits.
 * - `learner`: receives the log; the leader makes it a voter once it has caught up.
 * - `edge`: a replica, which receives the log and never votes. The API shows this old spelling; an edge is no member.
 * - `leaving`: votes in the outgoing half of a joint configuration only.
 */
export type MemberRole = 'voter' | 'learner' | 'edge' | 'leaving'

export interface Member {
  readonly id: NodeId
  readonly role: MemberRole
  /** Names the member's data directory (see `Identity`). '' until the member has connected once. */
  readonly incarnation: string
  /** host:port of the agent's HTTP API; '' until the member has connected once */
  readonly address: string
  /** host:port of the Raft listener */
  readonly raftBind: string
  /** address of the member's nginx; null if it is not known */
  readonly gateway: string | null
}

/** The members of the cluster (§6). A new configuration is active once its log entry is applied. */
export interface Configuration {
  /** sorted by id */
  readonly members: readonly Member[]
  /** in joint consensus (§6) the voters before the change, sorted; otherwise empty */
  readonly outgoing: readonly NodeId[]
  /**
   * Formats of log entries that members may write (see `FEATURE_LEVEL`). Every member has announced
   * that it can read them. Never decreases.
   */
  readonly featureLevel: number
  /** missing while it has no lines */
  readonly ledger?: LedgerLines
}

/**
 * Highest feature level of this release. Level 0 is what release 1.0.0 reads. An entry in a new format
 * may only be written when the active configuration has its level: an older member would stop, or
 * compute another state. The leader raises the level by itself when all members and edges can read it;
 * older releases then cannot join any more. Entries of every level are read, but commands are only
 * written from `FLOOR_LEVEL` on. docs/internals/formats.md lists what each level has added.
 */
export const FEATURE_LEVEL: number = featureLevelOf(THIS_RELEASE)

/** The configuration of a node that has not joined a cluster yet. */
export const EMPTY_CONFIGURATION: Configuration = { members: [], outgoing: [], featureLevel: 0 }

/**
 * The configuration of a new cluster, before its log contains one. All members vote. Its level is 0,
 * because a node that replays an old log from the start begins with it too.
 */
export function initialConfiguration(
  members: readonly Pick<Member, 'id' | 'address' | 'raftBind' | 'gateway'>[],
): Configuration {
  const voters = members.map(member => ({ ...member, role: 'voter' as const, incarnation: '' }))
  return { members: voters.sort(byId), outgoing: [], featureLevel: 0 }
}

const byId = (a: Member, b: Member): number => (a.id < b.id ? -1 : 1)

/** The voters; in joint consensus those of the incoming half. */
export function votersOf({ members }: Configuration): readonly NodeId[] {
  return members.filter(({ role }) => role === 'voter').map(({ id }) => id)
}

/** Whether decisions need a majority of two sets of voters (§6). */
export function isJoint({ outgoing }: Configuration): boolean {
  return outgoing.length > 0
}

/** Whether `id` votes in either half. */
export function isVoter(configuration: Configuration, id: NodeId): boolean {
  return memberOf(configuration, id)?.role === 'voter' || configuration.outgoing.includes(id)
}

export function memberOf({ members }: Configuration, id: NodeId): Member | null {
  return members.find(member => member.id === id) ?? null
}

/** Size of a majority. Any two majorities share a member (§5.2). */
export function majority(voters: number): number {
  return Math.floor(voters / 2) + 1
}

/**
 * The sets of voters of which each has to agree by a majority: one set, or two in joint consensus
 * (§6).
 */
export function voterSetsOf(configuration: Configuration): readonly (readonly NodeId[])[] {
  const incoming = votersOf(configuration)
  return isJoint(configuration) ? [incoming, configuration.outgoing] : [incoming]
}

/** Whether the voters for which `agrees` returns true are a quorum: a majority of each voter set. */
export function isQuorum(configuration: Configuration, agrees: (id: NodeId) => boolean): boolean {
  return voterSetsOf(configuration).every(
    voters => voters.filter(agrees).length >= majority(voters.length),
  )
}

/**
 * Highest index that a quorum is known to hold. Committed if its entry is of the current term (§5.3,
 * §5.4.2).
 * @param matchOf the index up to which a voter holds the log durably; also called for the leader
 */
export function quorumIndex(
  configuration: Configuration,
  matchOf: (id: NodeId) => LogIndex,
): LogIndex {
  const [incoming, outgoing] = voterSetsOf(configuration).map(voters =>
    majorityIndex(voters.map(matchOf)),
  )
  assert(incoming !== undefined, 'a configuration has a set of voters')
  return outgoing === undefined || incoming < outgoing ? incoming : outgoing
}

function majorityIndex(matchIndexes: readonly LogIndex[]): LogIndex {
  const ascending = [...matchIndexes].sort((a, b) => a - b)
  const index = ascending[ascending.length - majority(ascending.length)]
  assert(index !== undefined, 'a configuration has at least one voter')
  return index
}

/** A change of the membership, as an operator or the leader asks for it. */
export type MembershipChange = ChangeOfMembers & {
  /** made in the same entry, even if the members stay as they are */
  readonly ledger?: readonly LedgerEdit[]
}

type ChangeOfMembers =
  /** Adds a learner, or a replica. No change if the node is a member already. */
  | {
      readonly kind: 'add'
      readonly id: NodeId
      readonly raftBind: string
      /** Adds a replica. Flight logs store this name. */
      readonly edge: boolean
    }
  /** Removes a member. With `incarnation`, a member that now has another data directory stays. */
  | { readonly kind: 'remove'; readonly id: NodeId; readonly incarnation?: string }
  /** Turns a learner into a voter. */
  | { readonly kind: 'promote'; readonly id: NodeId }
  /** Records what the leader learned about a member: its data directory and all its addresses. */
  | ({ readonly kind: 'identify' } & Pick<
      Member,
      'id' | 'incarnation' | 'address' | 'raftBind' | 'gateway'
    >)
  /**
   * Makes exactly these members the voters, through joint consensus if several change (§6). To
   * replace a voter, add the new one and then name the voters without the old one.
   */
  | { readonly kind: 'reconfigure'; readonly voters: readonly NodeId[] }
  /**
   * Allows entries in the formats of this level, which `members` can read. Only the leader itself asks
   * for it.
   */
  | {
      readonly kind: 'raise-features'
      readonly level: number
      readonly members: readonly NodeId[]
    }
  /** Ends joint consensus. Only the leader itself asks for it. */
  | { readonly kind: 'leave-joint' }
  /** Changes only the ledger. */
  | { readonly kind: 'ledger' }

type Reconfigure = Extract<ChangeOfMembers, { kind: 'reconfigure' }>
type Add = Extract<ChangeOfMembers, { kind: 'add' }>
type Remove = Extract<ChangeOfMembers, { kind: 'remove' }>
type Raise = Extract<ChangeOfMembers, { kind: 'raise-features' }>
type Identify = Extract<ChangeOfMembers, { kind: 'identify' }>

export type ChangePlan =
  | { readonly kind: 'changed'; readonly configuration: Configuration }
  /** the configuration is as asked for already */
  | { readonly kind: 'same' }
  /** `why` is shown to the operator */
  | { readonly kind: 'refused'; readonly why: string }

const SAME: ChangePlan = { kind: 'same' }
const refused = (why: string): ChangePlan => ({ kind: 'refused', why })

/**
 * The configuration after a change. Adding or removing one voter needs no joint consensus: every
 * majority before the change shares a member with every majority after it (thesis §4.1). Changing
 * several voters at once does need it (§6).
 */
export function planChange(configuration: Configuration, change: MembershipChange): ChangePlan {
  const before = withFirstLevel(configuration)
  const plan = planMembers(before, change)
  if (plan.kind === 'refused' || !change.ledger?.length) return plan
  const { ledger = NO_LINES, ...rest } = plan.kind === 'same' ? before : plan.configuration
  if (rest.featureLevel < LEDGER_LEVEL) return refused(belowFloorText(rest.featureLevel))
  const edited = editLedger(ledger, change.ledger)
  if (typeof edited === 'string') return refused(edited)
  if (edited === ledger) return plan
  return { kind: 'changed', configuration: edited.size === 0 ? rest : { ...rest, ledger: edited } }
}

/** A cluster is born at the floor: its first configuration entry is planned while no member has an incarnation. */
function withFirstLevel(configuration: Configuration): Configuration {
  const isBelowFloor = configuration.featureLevel < FLOOR_LEVEL
  return isBelowFloor && isNewborn(configuration)
    ? { ...configuration, featureLevel: FLOOR_LEVEL }
    : configuration
}

/** Whether the cluster has not recorded any member's data directory yet. */
export function isNewborn({ members }: Configuration): boolean {
  return members.every(({ incarnation }) => incarnation === '')
}

function planMembers(configuration: Configuration, change: ChangeOfMembers): ChangePlan {
  if (votersOf(configuration).length === 0) return refused('this node belongs to no cluster')
  const allowedInJoint = change.kind === 'leave-joint' || change.kind === 'identify'
  if (isJoint(configuration) && !allowedInJoint) {
    return refused('an earlier change of the membership is not complete; try again')
  }
  switch (change.kind) {
    case 'add':
      return planAdd(configuration, change)
    case 'remove':
      return planRemove(configuration, change)
    case 'promote':
      return planPromote(configuration, change.id)
    case 'identify':
      return planIdentify(configuration, change)
    case 'reconfigure':
      return planReconfigure(configuration, change)
    case 'raise-features':
      return planRaise(configuration, change)
    case 'leave-joint':
      return planLeaveJoint(configuration)
    case 'ledger':
      return SAME
  }
}

/** A member may have been added since the leader decided: its release is not known yet. */
function planRaise(configuration: Configuration, { level, members }: Raise): ChangePlan {
  if (level <= configuration.featureLevel) return SAME
  const unknown = configuration.members.find(({ id }) => !members.includes(id))
  if (unknown !== undefined)
    return refused(`${unknown.id} has not reported its feature level, and may run an older release`)
  return { kind: 'changed', configuration: { ...configuration, featureLevel: level } }
}

function planAdd(configuration: Configuration, { id, raftBind, edge }: Add): ChangePlan {
  const known = memberOf(configuration, id)
  if (known !== null) {
    const first = `first run: raft-nginx remove ${id}`
    if (known.raftBind !== raftBind) {
      const problem = `${id} is already a member, with the address ${known.raftBind}`
      if (known.incarnation === '') {
        return refused(`${problem}, but has not connected yet. To correct the address, ${first}`)
      }
      return refused(
        `${problem}. If that address was wrong from the start, or this is another node, ${first}. If ${id} has moved with its data, restart it with its new raft_bind`,
      )
    }
    if ((known.role === 'edge') === edge) return SAME
    return refused(
      `${id} is already a member, with the role ${known.role}. To change that, ${first}`,
    )
  }
  const other = configuration.members.find(member => member.raftBind === raftBind)
  if (other !== undefined) {
    return refused(
      `${raftBind} is the address of the member ${other.id}. If ${id} replaces it, first run: raft-nginx remove ${other.id}`,
    )
  }
  const role = edge ? 'edge' : 'learner'
  const member: Member = { id, role, incarnation: '', address: '', raftBind, gateway: null }
  return withMembers(configuration, [...configuration.members, member])
}

function planRemove(configuration: Configuration, { id, incarnation }: Remove): ChangePlan {
  const member = memberOf(configuration, id)
  if (member === null) return SAME
  if (incarnation !== undefined && member.incarnation !== incarnation) {
    return member.incarnation === ''
      ? refused(`the cluster has not recorded the data directory of ${id} yet; try again`)
      : SAME
  }
  const voters = votersOf(configuration)
  if (voters.length === 1 && voters[0] === id) {
    return refused(`${id} is the only voter, so it cannot be removed: add another voter first`)
  }
  return withMembers(
    configuration,
    configuration.members.filter(member => member.id !== id),
  )
}

function planPromote(configuration: Configuration, id: NodeId): ChangePlan {
  const member = memberOf(configuration, id)
  if (member?.role === 'voter') return SAME
  return refusalToVote(member, id) ?? withMember(configuration, id, { role: 'voter' })
}

function planIdentify(configuration: Configuration, change: Identify): ChangePlan {
  const { id, incarnation, address, raftBind, gateway } = change
  const found = { incarnation, address, raftBind, gateway }
  const member = memberOf(configuration, id)
  if (member === null) return refused(`${id} is not a member`)
  // A node with a new data directory has forgotten its votes: it has to be removed and added again.
  if (member.incarnation !== '' && member.incarnation !== found.incarnation) {
    return refused(`${id} is recorded with another data directory; remove it and add it again`)
  }
  const isRecorded =
    member.incarnation === found.incarnation &&
    member.address === found.address &&
    member.raftBind === found.raftBind &&
    member.gateway === found.gateway
  return isRecorded ? SAME : withMember(configuration, id, found)
}

function planReconfigure(configuration: Configuration, change: Reconfigure): ChangePlan {
  const wanted = new Set(change.voters)
  if (wanted.size === 0) return refused('a cluster needs at least one voter')
  const before = votersOf(configuration)
  const added = [...wanted].filter(id => !before.includes(id))
  for (const id of added) {
    const refusal = refusalToVote(memberOf(configuration, id), id)
    if (refusal !== null) return refusal
  }
  const removed = before.filter(id => !wanted.has(id))
  const changes = added.length + removed.length
  if (changes === 0) return SAME
  const members = configuration.members.map(member => ({
    ...member,
    role: wanted.has(member.id) ? 'voter' : removed.includes(member.id) ? 'leaving' : member.role,
  }))
  if (changes > 1)
    return { kind: 'changed', configuration: { ...configuration, members, outgoing: before } }
  return withMembers(
    configuration,
    members.filter(({ role }) => role !== 'leaving'),
  )
}

function planLeaveJoint(configuration: Configuration): ChangePlan {
  if (!isJoint(configuration)) return SAME
  const members = configuration.members.filter(({ role }) => role !== 'leaving')
  return { kind: 'changed', configuration: { ...configuration, members, outgoing: [] } }
}

/**
 * Why a member cannot become a voter; null if it can. Its incarnation must be recorded: otherwise
 * it could come back with an empty disk, without its votes, and nobody would notice.
 */
function refusalToVote(member: Member | null, id: NodeId): ChangePlan | null {
  if (member === null) return refused(`${id} is not a member`)
  if (member.role === 'edge') return refused(`${id} is a replica: it never votes`)
  if (member.role === 'leaving') return refused(`${id} is being removed from the voters`)
  if (member.role === 'learner' && member.incarnation === '') {
    return refused(`${id} has not connected yet: check that its agent runs`)
  }
  return null
}

function withMember(configuration: Configuration, id: NodeId, change: Partial<Member>): ChangePlan {
  return withMembers(
    configuration,
    configuration.members.map(member => (member.id === id ? { ...member, ...change } : member)),
  )
}

function withMembers(configuration: Configuration, members: readonly Member[]): ChangePlan {
  return { kind: 'changed', configuration: { ...configuration, members: [...members].sort(byId) } }
}
