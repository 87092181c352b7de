import {
  type Configuration,
  EMPTY_CONFIGURATION,
  memberOf,
} from '../../../src/raft/configuration.ts'
import type { Input } from '../../../src/raft/inputs-and-effects.ts'
import type { Raft } from '../../../src/raft/raft.ts'
import type { LogIndex, NodeId } from '../../../src/raft/types.ts'

/** Identity of a node, valid for as long as it keeps its disk. */
interface Self {
  readonly id: NodeId
  readonly incarnation: string
  /** it was in the cluster's initial configuration */
  readonly isInitialMember: boolean
  /** incarnations of the peers that it knows, by name */
  readonly knownPeers: ReadonlyMap<NodeId, string>
}

/**
 * Model of the admission in peers/: a node exchanges messages with the members of its configuration,
 * identified by the recorded incarnation, or by the first one seen if none is recorded. It accepts other
 * nodes only while its configuration may be out of date.
 */
export class SimulatedAdmission {
  readonly #self: Self
  /** incarnations of known peers; stored on disk */
  readonly #knownPeers: Map<NodeId, string>
  /** removed members: they may come back with another incarnation */
  readonly #left = new Set<NodeId>()
  /** incarnations of connected members, whatever the log records */
  readonly #seen = new Map<NodeId, string>()
  #configuration: Configuration = EMPTY_CONFIGURATION
  /** this node has applied everything that the leader had committed when it was first heard */
  #isCurrent = false
  #follows = true
  #leader: NodeId | null = null
  /** commit index of the present leader when it was first heard; null before */
  #target: LogIndex | null = null

  constructor(self: Self) {
    this.#self = self
    this.#knownPeers = new Map(self.knownPeers)
  }

  /**
   * Why a peer is refused; null: it is accepted. `wiped`: it is known with another incarnation.
   * @param lives false for messages from a disk that was replaced since
   * @param leads whether the message is one that leaders send
   */
  refusalReason(
    peer: NodeId,
    incarnation: string,
    lives: boolean,
    leads: boolean,
  ): 'unknown' | 'wiped' | null {
    const member = this.#memberOf(peer)
    if (member === null) return this.#isCurrent && this.#isNamed() ? 'unknown' : null
    const known = member.incarnation === '' ? this.#knownPeers.get(peer) : member.incarnation
    if (known === undefined ? !lives : known !== incarnation) {
      // The cluster may have recorded another incarnation since, and that node may lead. A follower may
      // accept its messages, since vote requests name the incarnation they mean. The real transport refuses
      // them: a lagging node there waits for another leader.
      const listens = this.#follows && !leads && !this.#isCurrent
      // Only initial voters may lack a recorded incarnation: others get their vote after it is recorded.
      const isGuest = lives && listens && (member.incarnation !== '' || member.role !== 'voter')
      return isGuest ? null : 'wiped'
    }
    this.#knownPeers.set(peer, incarnation)
    this.#seen.set(peer, incarnation)
    return null
  }

  /** Whether the peer is a member that this node knows with another incarnation. */
  knowsAnother(peer: NodeId, incarnation: string): boolean {
    const member = this.#memberOf(peer)
    if (member === null) return false
    return (member.incarnation || (this.#knownPeers.get(peer) ?? incarnation)) !== incarnation
  }

  /** Called after a start. */
  started({ state }: Raft): void {
    this.#configuration = state.configuration
    this.#isCurrent = false
    this.#follows = true
    this.#leader = null
    this.#target = null
    this.#seen.clear()
  }

  /** Called after every step: the configuration may have changed, or may have become current. */
  stepped(input: Input, raft: Raft): void {
    const { configuration } = raft.state
    const wasCurrent = this.#isCurrent
    this.#follow(input, raft)
    if (configuration !== this.#configuration) this.take(configuration)
    else if (wasCurrent === this.#isCurrent) return
    if (this.#isCurrent && this.#isNamed()) this.#forgetOthers()
  }

  /** A member whose incarnation is known to this node and not recorded in the log, or null. */
  nextIdentification(): { readonly id: NodeId; readonly incarnation: string } | null {
    const { id: own, incarnation: ownIncarnation } = this.#self
    for (const { id, incarnation } of this.#configuration.members) {
      const seen = id === own ? ownIncarnation : this.#seen.get(id)
      if (incarnation === '' && seen !== undefined) return { id, incarnation: seen }
    }
    return null
  }

  /** Only AppendEntries carries the leader's full commit index. */
  #follow(input: Input, { state, last }: Raft): void {
    const { leader, role, applied } = state
    if (leader !== this.#leader) this.#target = role.kind === 'leader' ? last.index : null
    this.#leader = leader
    this.#follows = role.kind === 'follower'
    const append = input.kind === 'receive' && input.message.kind === 'append-entries'
    if (append) this.#target ??= input.message.commit
    this.#isCurrent = leader !== null && this.#target !== null && applied >= this.#target
  }

  /** Called for the next configuration. The real transport may skip some of them. */
  take(configuration: Configuration): void {
    for (const { id } of this.#configuration.members) {
      if (memberOf(configuration, id) === null) this.#left.add(id)
    }
    for (const id of this.#left) this.#seen.delete(id)
    this.#configuration = configuration
  }

  #forgetOthers(): void {
    for (const id of this.#knownPeers.keys()) {
      if (this.#left.has(id) || memberOf(this.#configuration, id) === null)
        this.#knownPeers.delete(id)
    }
    this.#left.clear()
  }

  #memberOf(peer: NodeId) {
    return this.#isNamed() ? memberOf(this.#configuration, peer) : null
  }

  /**
   * Whether the configuration names this node with its present incarnation. If not, it is too old
   * to rely on.
   */
  #isNamed(): boolean {
    const { id, incarnation, isInitialMember } = this.#self
    const own = memberOf(this.#configuration, id)?.incarnation ?? null
    return own === '' ? isInitialMember : own === incarnation
  }
}
