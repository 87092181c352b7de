import type { Cancel } from '../../lib/os/clock.ts'
import { ByteReader, ByteWriter, decodeOrNull } from '../../lib/pure/bytes.ts'
import {
  type Configuration,
  EMPTY_CONFIGURATION,
  isVoter,
  type Member,
  type MembershipChange,
  memberOf,
} from '../../raft/configuration.ts'
import { WITHOUT_NGINX } from '../../raft/ledger.ts'
import type { Identity, NodeId } from '../../raft/types.ts'
import type { MemberAddress, MemberStatus } from '../api/node-api.ts'
import { NOTICE, NOTICE_BYTES_MAX } from '../api/notices.ts'
import { keysOf } from '../peers/member-keys.ts'
import type {
  KnownPeer,
  NodeAddresses,
  Membership as PeerList,
  Transport,
  TransportMember,
  VouchedLeader,
} from '../peers/transport.ts'

// What a voter tells its peers, so that one that has missed changes of the membership accepts the leader.

/** Null if no key is recorded. Voters that do not fit into a notice are left out. */
function encodeVoterKeys({ members, ledger }: Configuration): Uint8Array | null {
  if (ledger === undefined) return null
  const writer = new ByteWriter().u8(NOTICE.voterKeys)
  for (const { id } of members.filter(({ role }) => role !== 'edge')) {
    for (const key of keysOf(ledger, id)) {
      if (writer.length + id.length + key.length + 2 <= NOTICE_BYTES_MAX)
        writer.ascii(id).ascii(key)
    }
  }
  return writer.length > 1 ? writer.view() : null
}

/** @throws DecodeError */
function decodeVoterKeys(notice: Uint8Array): Map<string, NodeId> {
  const reader = new ByteReader(notice.subarray(1))
  const voters = new Map<string, NodeId>()
  while (reader.remaining > 0) {
    const id = reader.ascii() as NodeId
    voters.set(reader.ascii(), id)
  }
  return voters
}

/**
 * Only the leader's incarnation is vouched for. A leader has every committed entry. Any other member that was added again
 * may still have an empty log, and would vote for the node that lags.
 * @returns null if it is not recorded
 */
function encodeLeader(configuration: Configuration, leader: NodeId): Uint8Array | null {
  const incarnation = memberOf(configuration, leader)?.incarnation ?? ''
  if (incarnation === '') return null
  return new ByteWriter().u8(NOTICE.leaderIncarnation).ascii(leader).ascii(incarnation).view()
}

/** @throws DecodeError */
function decodeLeader(notice: Uint8Array): VouchedLeader {
  const reader = new ByteReader(notice.subarray(1))
  return { id: reader.ascii() as NodeId, incarnation: reader.ascii() }
}

interface MembershipOptions {
  readonly identity: Identity
  /** null: this node joins an existing cluster */
  readonly initialMembers: readonly MemberAddress[] | null
  /** addresses under which other nodes reach this one */
  readonly addresses: NodeAddresses
  readonly transport: Transport
  /** see `NodeOptions.hasMet` */
  readonly hasMet?: ((peer: NodeId) => boolean) | undefined
}

/** Pause between two notices about the same address: one can be lost with its connection. */
const NOTICE_PAUSE_MS = 1_000

/** A member that a joining node contacts before it knows the membership. */
export type JoinPeer = Pick<TransportMember, 'id' | 'raftBind' | 'role'>

/**
 * Connects the replicated membership with the network: tells the transport which peers to accept,
 * and reports identity and addresses of connected members to the cluster.
 *
 * A member whose host has a new address comes back like this. n2 has moved, n0 leads:
 *
 * 1. n2 connects to n0 and n1, which have not moved, and tells them its new address.
 * 2. n0 connects to n2 there (`TcpTransport` tries all addresses of a peer), so n2 gets the log.
 * 3. n0 writes the new address into the membership (`reportIdentities`). All nodes use it from now on.
 *
 * If n0 has moved too, n2 reaches only n1. So n1 sends the leader a notice where n2 is
 * (`shareAddresses`). An address never decides who takes part: that does the incarnation.
 *
 * A node that was down may know neither the leader nor its key. So voters tell their peers the keys
 * of all present voters and the leader's incarnation (`#vouch`), and such a node believes the voters
 * that it knows.
 */
export class Membership {
  readonly #options: MembershipOptions
  #configuration: Configuration = EMPTY_CONFIGURATION
  #members: readonly MemberStatus[] = []
  /** peers whose handshake succeeded, with the addresses that they sent */
  readonly #connectedPeers = new Map<NodeId, KnownPeer>()
  /** removed since the transport was last updated, even if added again since */
  #removed = new Set<NodeId>()
  readonly #listeners = new Set<() => void>()
  #isCaughtUp = false
  #leader: NodeId | null = null
  #isReporting = false
  #sharedAt = Number.NEGATIVE_INFINITY
  /** another member has reached this node at the address in its configuration file */
  #isOwnAddressProven = false
  /** peers that a joining node was told to contact */
  #joinPeers: readonly TransportMember[] = []
  /** what the transport was told last */
  #told: PeerList = { members: [], mayBeStale: true }

  constructor(options: MembershipOptions) {
    this.#options = options
  }

  get configuration(): Configuration {
    return this.#configuration
  }

  get members(): readonly MemberStatus[] {
    return this.#members
  }

  /** The voters that were listed together with this one at the cluster's start, and were never connected to it (B17). */
  get unmetVoters(): readonly NodeId[] {
    const { identity, initialMembers, hasMet } = this.#options
    const listed = (initialMembers ?? []).map(({ id }) => id)
    const voters = listed.filter(id => isVoter(this.#configuration, id))
    if (hasMet === undefined || !voters.includes(identity.nodeId)) return []
    return voters.filter(
      id => id !== identity.nodeId && !hasMet(id) && !this.#connectedPeers.has(id),
    )
  }

  /** Calls `listener` after each change of the configuration, outside the node's own step. */
  onChange(listener: () => void): Cancel {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** @param configuration active membership at the start */
  start(configuration: Configuration): void {
    this.#setConfiguration(configuration)
    this.#updateTransport()
  }

  /**
   * Membership changes were applied, in this order. While this node catches up, the transport is
   * not updated: an old membership could lock out the node that leads now.
   */
  onApplied(configurations: readonly Configuration[]): void {
    for (const configuration of configurations) {
      for (const { id } of this.#configuration.members) {
        if (memberOf(configuration, id) === null) this.#removed.add(id)
      }
      this.#setConfiguration(configuration)
    }
    for (const id of this.#removed) this.#connectedPeers.delete(id)
    if (this.#isCaughtUp && configurations.length > 0) this.#updateTransport()
  }

  /** @param isCaughtUp this node has applied everything that the leader had committed */
  setLeader(leader: NodeId | null, isCaughtUp: boolean): void {
    const isOther = leader !== this.#leader
    this.#leader = leader
    if (isCaughtUp !== this.#isCaughtUp) {
      this.#isCaughtUp = isCaughtUp
      this.#updateTransport()
    } else if (isOther) this.#vouch(this.#told.members)
  }

  /** The node contacts these peers until it is a member itself. */
  setJoinPeers(peers: readonly JoinPeer[]): void {
    this.#joinPeers = peers.map(peer => ({ ...peer, incarnation: '' }))
    if (!this.#isMember()) this.#updateTransport()
  }

  /** The handshake with this peer succeeded. */
  onPeerConnected(peer: KnownPeer): void {
    this.#connectedPeers.set(peer.id, peer)
    this.#vouch([peer])
  }

  isReplica(peer: NodeId): boolean {
    return this.#told.members.some(({ id, role }) => id === peer && role === 'edge')
  }

  /**
   * Reports one member whose identity or addresses are missing or outdated in the membership. Call
   * it regularly on the leader.
   */
  reportIdentities(change: (change: MembershipChange) => Promise<unknown>): void {
    const report = this.#isReporting ? null : this.#nextReport()
    if (report === null) return
    this.#isReporting = true
    void change(report).then(() => {
      this.#isReporting = false
    })
  }

  /**
   * Sends the leader the addresses at which this node reaches members, as far as the membership has
   * others. The leader may not have found these members yet, and cannot test its own address. Call
   * it regularly on all other nodes.
   */
  shareAddresses(leader: NodeId, now: number): void {
    if (now - this.#sharedAt < NOTICE_PAUSE_MS) return
    this.#sharedAt = now
    for (const { id, raftBind } of this.#configuration.members) {
      const found = this.#connectedPeers.get(id)
      if (found === undefined || found.raftBind === raftBind) continue
      this.#options.transport.notify(leader, encodeAddress(found))
    }
  }

  /** For notices of voters: a replica could name itself as one, or lead connections through its host. */
  onNotice(from: NodeId, notice: Uint8Array): void {
    if (notice[0] === NOTICE.voterKeys) {
      const vouched = decodeOrNull(decodeVoterKeys, notice)
      this.#onVouched(from, vouched && { vouched })
    } else if (notice[0] === NOTICE.leaderIncarnation) {
      const vouchedLeader = decodeOrNull(decodeLeader, notice)
      this.#onVouched(from, vouchedLeader && { vouchedLeader })
    } else this.#onAddress(notice)
  }

  #onVouched(from: NodeId, news: Pick<PeerList, 'vouched' | 'vouchedLeader'> | null): void {
    const isKnown = this.#told.members.some(({ id, role }) => id === from && role !== 'edge')
    if (news === null || !isKnown) return
    this.#told = { ...this.#told, ...news }
    if (this.#told.mayBeStale) this.#options.transport.setMembership(this.#told)
  }

  /** Takes the address of a member from `shareAddresses` of another node; ignores any other notice. */
  #onAddress(notice: Uint8Array): void {
    const found = decodeOrNull(decodeAddress, notice)
    const member = this.#configuration.members.find(({ id }) => id === found?.id)
    if (found === null || member === undefined) return
    const { identity, addresses, transport } = this.#options
    if (member.id !== identity.nodeId) transport.addAddress(member.id, found.raftBind)
    else if (found.raftBind === addresses.raftBind) this.#isOwnAddressProven = true
  }

  #nextReport(): MembershipChange | null {
    for (const member of this.#configuration.members) {
      const found = this.#identityOf(member)
      if (found === null || !isOutdated(member, found)) continue
      const { incarnation, address, raftBind, gateway } = found
      return { kind: 'identify', id: member.id, incarnation, address, raftBind, gateway }
    }
    return null
  }

  #identityOf({ id, raftBind }: Member): Omit<KnownPeer, 'id'> | null {
    const { identity, addresses } = this.#options
    if (id !== identity.nodeId) return this.#connectedPeers.get(id) ?? null
    const own = { incarnation: identity.incarnation, ...addresses }
    return this.#isOwnAddressProven ? own : { ...own, raftBind }
  }

  #setConfiguration(configuration: Configuration): void {
    this.#configuration = configuration
    for (const listener of this.#listeners) {
      setImmediate(() => this.#listeners.has(listener) && listener())
    }
    this.#members = memberStatuses(configuration)
  }

  #updateTransport(): void {
    const { transport } = this.#options
    const members = this.#peers()
    // A node that is not a member yet must not reject others because of a membership without itself.
    const mayBeStale = !this.#isCaughtUp || !this.#isMember()
    const ledger = this.#isMember() ? this.#configuration.ledger : undefined
    const { vouched, vouchedLeader } = this.#told
    const kept = mayBeStale && {
      ...(vouched && { vouched }),
      ...(vouchedLeader && { vouchedLeader }),
    }
    this.#told = { members, mayBeStale, removed: this.#removed, ...(ledger && { ledger }), ...kept }
    transport.setMembership(this.#told)
    if (mayBeStale) return
    this.#vouch(members)
    this.#removed = new Set()
    // Forget peers that are not members: if such a name is added later, it may be another node.
    for (const id of this.#connectedPeers.keys()) {
      if (memberOf(this.#configuration, id) === null) this.#connectedPeers.delete(id)
    }
  }

  #vouch(peers: readonly { readonly id: NodeId }[]): void {
    const { identity, transport } = this.#options
    if (this.#told.mayBeStale || this.isReplica(identity.nodeId)) return
    const leader = this.#leader
    const configuration = this.#configuration
    const isFollower = leader !== null && leader !== identity.nodeId
    const notices = [
      encodeVoterKeys(configuration),
      isFollower && encodeLeader(configuration, leader),
    ]
    for (const notice of notices)
      if (notice) for (const { id } of peers) transport.notify(id, notice)
  }

  /** The peers to connect to. */
  #peers(): readonly TransportMember[] {
    if (this.#isMember()) return this.#configuration.members
    if (this.#joinPeers.length > 0) return this.#joinPeers
    return this.#options.initialMembers === null ? this.#configuration.members : []
  }

  /**
   * Whether the membership contains this node with its present incarnation. If not, it is from
   * before the node was added, and says nothing about today's members.
   */
  #isMember(): boolean {
    const { identity, initialMembers } = this.#options
    const own = memberOf(this.#configuration, identity.nodeId)?.incarnation ?? null
    return own === '' ? initialMembers !== null : own === identity.incarnation
  }
}

function isOutdated(member: Member, found: Omit<KnownPeer, 'id'>): boolean {
  if (member.incarnation === '') return true
  if (member.incarnation !== found.incarnation) return false
  return (
    member.address !== found.address ||
    member.raftBind !== found.raftBind ||
    member.gateway !== found.gateway
  )
}

function encodeAddress({ id, raftBind }: KnownPeer): Uint8Array {
  return new ByteWriter().u8(NOTICE.address).ascii(id).ascii(raftBind).view()
}

/** Null: a notice of another kind. @throws DecodeError */
function decodeAddress(notice: Uint8Array): { id: string; raftBind: string } | null {
  const reader = new ByteReader(notice)
  if (reader.u8() !== NOTICE.address) return null
  const id = reader.ascii()
  const raftBind = reader.ascii()
  reader.end()
  return { id, raftBind }
}

export function memberStatuses(configuration: Configuration): MemberStatus[] {
  return configuration.members.map(({ id, role, incarnation, address, raftBind, gateway }) => {
    const member = { id, address, raftBind, gateway, role, identified: incarnation !== '' }
    const isMarked = configuration.ledger?.get(WITHOUT_NGINX + id) === incarnation
    return isMarked ? { ...member, withoutNginx: true } : member
  })
}
