import type { Configuration, MembershipChange } from '../../../src/raft/configuration.ts'
import type { Input } from '../../../src/raft/inputs-and-effects.ts'
import type { Raft } from '../../../src/raft/raft.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import { SimulatedAdmission } from './admission.ts'
import type { SimulatedNode } from './node.ts'
import type { NodeMessage } from './node-messages.ts'
import type { NodeParts } from './node-parts.ts'

const SAID_BY_LEADERS: ReadonlySet<NodeMessage['kind']> = new Set([
  'append-entries',
  'heartbeat',
  'install-snapshot',
  'timeout-now',
] as const)

/** Decides with which peers a node exchanges messages. Lives as long as the node's disk. */
export class PeerFilter {
  readonly #parts: NodeParts
  readonly #node: SimulatedNode
  #admission: SimulatedAdmission

  /** @param knownPeers incarnations of known peers, by name */
  constructor(node: SimulatedNode, parts: NodeParts, knownPeers: ReadonlyMap<NodeId, string>) {
    this.#node = node
    this.#parts = parts
    this.#admission = this.#create(knownPeers)
  }

  /** The disk was replaced: no peers are known. */
  forget(): void {
    this.#admission = this.#create(new Map())
  }

  started(raft: Raft): void {
    this.#admission.started(raft)
  }

  stepped(input: Input, raft: Raft): void {
    this.#admission.stepped(input, raft)
  }

  take(configuration: Configuration): void {
    this.#admission.take(configuration)
  }

  /** Whether to accept messages from this peer. */
  acceptsFrom(peer: NodeId, incarnation: string): boolean {
    return this.#allows(peer, incarnation, false)
  }

  /** Whether to send a message to this peer. */
  maySend(message: NodeMessage, incarnation: string): boolean {
    // The first voters of a schedule meet only by messages that arrive.
    if (this.#parts.meetsOnArrival && !this.#admission.knowsAnother(message.to, incarnation))
      return true
    return this.#allows(message.to, incarnation, SAID_BY_LEADERS.has(message.kind))
  }

  #allows(peer: NodeId, incarnation: string, leads: boolean): boolean {
    const { incarnationOf, reached } = this.#parts
    const lives = incarnationOf(peer) === incarnation
    const refusalReason = this.#admission.refusalReason(peer, incarnation, lives, leads)
    if (refusalReason !== null) reached.add(`${refusalReason} node refused`)
    return refusalReason === null
  }

  /** Real nodes dial all members, with or without a message for them, and refuse them in the handshake. */
  refuseWipedMembers(): void {
    const { incarnationOf, reaches, refuse } = this.#parts
    for (const { id } of this.#node.configuration.members)
      if (
        id !== this.#node.id &&
        this.#admission.knowsAnother(id, incarnationOf(id)) &&
        reaches(id)
      )
        refuse(id)
  }

  /** The leader records the incarnations of connected members in the log (B17). */
  identifyMembers(): void {
    const { mix, nextId } = this.#parts
    if (!mix.membership.identify || this.#node.raft.state.role.kind !== 'leader') return
    const found = this.#admission.nextIdentification()
    if (!found) return
    const unknown = { address: '', raftBind: `${found.id}:1`, gateway: null }
    const change: MembershipChange = { kind: 'identify', ...found, ...unknown }
    this.#node.step({ kind: 'change', id: nextId(), change })
  }

  #create(knownPeers: ReadonlyMap<NodeId, string>): SimulatedAdmission {
    const { id, incarnation, isInitialMember } = this.#node
    return new SimulatedAdmission({ id, incarnation, isInitialMember, knownPeers })
  }
}
