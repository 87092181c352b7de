import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { readIfExists, replaceDurably } from '../../lib/os/files.ts'
import type { NodeId } from '../../raft/types.ts'
import type { Membership, TransportMember, VouchedLeader } from './transport.ts'

/**
 * Remembers the incarnation of each peer: trust on first use. A peer that comes back with another incarnation has lost its
 * log and its votes, and must not take part again under its id (B17, etcd#16220; `tcp-transport.ts` shows what could happen).
 */
export interface PeerIdentities {
  /**
   * Checks the incarnation of a peer, and records it if the peer is new, as durably as the node's own votes. No message of
   * the peer is processed before.
   * @returns null if it is accepted; else the reason, which is sent to the peer and therefore does not contain the
   * recorded incarnation
   * Rejects if the incarnation cannot be written; it is then not remembered, and the call can be repeated.
   */
  verify(peer: NodeId, incarnation: string): Promise<string | null>
  /** Records the incarnation that the cluster's configuration has, in place of any earlier one. Rejects like `verify`. */
  record(peer: NodeId, incarnation: string): Promise<void>
  /**
   * Forgets all other peers: a removed node may come back with a new data directory. Rejects if that cannot be written.
   */
  keepOnly(peers: ReadonlySet<NodeId>): Promise<void>
  /** Why a peer is refused whose incarnation is not the recorded one. */
  mismatchReason(peer: NodeId, incarnation: string): string
}

/**
 * For clusters that keep everything in memory. A node that restarts has a new incarnation and is refused as long as the
 * others run. Only when all nodes have stopped, which loses the data anyway, does the cluster start anew.
 */
export class MemoryPeerIdentities implements PeerIdentities {
  readonly #known = new Map<NodeId, string>()

  async verify(peer: NodeId, incarnation: string): Promise<string | null> {
    const known = this.#known.get(peer)
    if (known === undefined) this.#known.set(peer, incarnation)
    if (known === undefined || known === incarnation) return null
    return this.mismatchReason(peer, incarnation)
  }

  async record(peer: NodeId, incarnation: string): Promise<void> {
    this.#known.set(peer, incarnation)
  }

  async keepOnly(peers: ReadonlySet<NodeId>): Promise<void> {
    for (const peer of this.#known.keys()) if (!peers.has(peer)) this.#known.delete(peer)
  }

  mismatchReason(peer: NodeId, incarnation: string): string {
    return `${peer} has restarted (incarnation now ${incarnation}). It kept its votes and log in memory and lost them, so it may not vote. Remove it from the cluster and let it join again, or stop all nodes to start an empty cluster.`
  }
}

const FILE_NAME = 'peers.json'

/** Keeps the incarnations in `peers.json` in the data directory: `{ "node1": "<incarnation>" }`. */
export class FilePeerIdentities implements PeerIdentities {
  readonly #file: string
  #known: ReadonlyMap<NodeId, string>
  /** resolves after the last queued write; writes run one after the other */
  #lastWrite: Promise<unknown> = Promise.resolve()

  private constructor(file: string, known: ReadonlyMap<NodeId, string>) {
    this.#file = file
    this.#known = known
  }

  /**
   * Creates the directory if it does not exist.
   * @throws Error if the file cannot be read or is damaged; the node must not start then
   */
  static async open(directory: string): Promise<FilePeerIdentities> {
    await mkdir(directory, { recursive: true })
    const file = join(directory, FILE_NAME)
    return new FilePeerIdentities(file, parse(file, await read(file)))
  }

  /** Whether a node with this data directory has ever connected to a peer. */
  get hasKnownPeers(): boolean {
    return this.#known.size > 0
  }

  hasMet(peer: NodeId): boolean {
    return this.#known.has(peer)
  }

  async verify(peer: NodeId, incarnation: string): Promise<string | null> {
    if (this.#known.get(peer) === incarnation) return null
    return this.#inOrder(async () => {
      const known = this.#known.get(peer)
      if (known !== undefined && known !== incarnation)
        return this.mismatchReason(peer, incarnation)
      await this.#write(new Map(this.#known).set(peer, incarnation), `the identity of ${peer}`)
      return null
    })
  }

  async record(peer: NodeId, incarnation: string): Promise<void> {
    if (this.#known.get(peer) === incarnation) return
    await this.#inOrder(() =>
      this.#write(new Map(this.#known).set(peer, incarnation), `the identity of ${peer}`),
    )
  }

  async keepOnly(peers: ReadonlySet<NodeId>): Promise<void> {
    const removed = () => [...this.#known.keys()].filter(peer => !peers.has(peer))
    if (removed().length === 0) return
    await this.#inOrder(async () => {
      const kept = [...this.#known].filter(([peer]) => peers.has(peer))
      await this.#write(new Map(kept), `the removal of ${removed().join(', ')}`)
    })
  }

  mismatchReason(peer: NodeId, incarnation: string): string {
    return `${peer} was known with another data directory (incarnation now ${incarnation}). Its votes and log are lost, so it may not vote. Restore its data directory, or check that no other agent runs under its id, or remove it from the cluster and let it join again.`
  }

  #inOrder<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#lastWrite.then(task)
    this.#lastWrite = result.catch(() => {})
    return result
  }

  async #write(next: ReadonlyMap<NodeId, string>, what: string): Promise<void> {
    if (sameMap(next, this.#known)) return
    try {
      await replaceDurably(this.#file, `${JSON.stringify(Object.fromEntries(next), null, 2)}\n`)
    } catch (cause) {
      throw new Error(`cannot record ${what} in ${this.#file}`, { cause })
    }
    this.#known = next
  }
}

function sameMap(a: ReadonlyMap<NodeId, string>, b: ReadonlyMap<NodeId, string>): boolean {
  return a.size === b.size && [...a].every(([key, value]) => b.get(key) === value)
}

async function read(file: string): Promise<string> {
  try {
    const bytes = await readIfExists(file)
    return bytes === null ? '{}' : Buffer.from(bytes).toString()
  } catch (cause) {
    throw new Error(`cannot read the identities of known peers from ${file}`, { cause })
  }
}

function parse(file: string, text: string): ReadonlyMap<NodeId, string> {
  try {
    const known: unknown = JSON.parse(text)
    if (typeof known !== 'object' || known === null || Array.isArray(known)) {
      throw new Error('not a JSON object')
    }
    const pairs = Object.entries(known)
    if (pairs.some(([, incarnation]) => typeof incarnation !== 'string')) {
      throw new Error('a value is not a string')
    }
    return new Map(pairs as [NodeId, string][])
  } catch (cause) {
    throw new Error(
      `${file} is damaged. It records the peers that this node accepts. Restore the file, or remove the node from the cluster and let it join again with an empty data directory`,
      { cause },
    )
  }
}

/** More than one new leader and a few candidates are never needed. */
const PROVISIONAL_MEMBERS_MAX = 16

/** Decides which peers are accepted: by membership, then by incarnation. */
export class Admission {
  readonly #self: NodeId
  readonly #identities: PeerIdentities
  #members: ReadonlyMap<NodeId, TransportMember> = new Map()
  #mayBeStale = false
  /** why every peer is refused; null: this node takes part */
  #withdrawal: string | null = null
  #vouchedLeader: VouchedLeader | undefined
  /** Raft address at which each name was last identified, also after its removal */
  readonly #lastAddresses = new Map<NodeId, string>()

  constructor(self: NodeId, identities: PeerIdentities) {
    this.#self = self
    this.#identities = identities
  }

  /** All members but this node. */
  get members(): ReadonlyMap<NodeId, TransportMember> {
    return this.#members
  }

  /** @param onError called if removed members could not be forgotten on disk; the next change tries again */
  setMembership(
    { members, mayBeStale, removed, vouchedLeader }: Membership,
    onError: (error: unknown) => void,
  ): void {
    const peers = members.filter(member => member.id !== this.#self)
    this.#members = new Map(peers.map(member => [member.id, member]))
    this.#mayBeStale = mayBeStale
    this.#vouchedLeader = mayBeStale ? vouchedLeader : undefined
    for (const { id, incarnation, raftBind } of peers) {
      if (incarnation !== '') this.#lastAddresses.set(id, raftBind)
    }
    // A list that may be out of date does not show that a node was removed.
    if (mayBeStale) return
    const stayed = [...this.#members.keys()].filter(id => removed?.has(id) !== true)
    this.#identities.keepOnly(new Set(stayed)).catch(onError)
  }

  get hasWithdrawn(): boolean {
    return this.#withdrawal !== null
  }

  /** From now on every peer is refused with this reason. */
  withdraw(reason: string): void {
    this.#withdrawal = reason
  }

  isMember(id: NodeId): boolean {
    return this.#members.has(id)
  }

  /**
   * Why a node with this id is refused, whatever its incarnation; null if that depends on `verify`.
   * @param provisionalMembers how many are connected already
   * @param raftBind the address that the node announces, if it has just connected
   */
  rejectionReason(id: NodeId, provisionalMembers: number, raftBind = ''): string | null {
    if (this.#withdrawal !== null) return this.#withdrawal
    const member = this.#members.get(id)
    if (member !== undefined) {
      // A removed node that still runs would connect first, and take the place of a new one with its name.
      const awaitsAnother = member.incarnation === '' && member.raftBind !== raftBind
      if (!awaitsAnother || this.#lastAddresses.get(id) !== raftBind) return null
      return `${id} at ${raftBind} was removed; the name now belongs to the node at ${member.raftBind}`
    }
    if (!this.#mayBeStale) return `${id} is not a member in the configuration of ${this.#self}`
    if (provisionalMembers < PROVISIONAL_MEMBERS_MAX) return null
    return `${this.#self} does not know ${id} and has accepted too many other unknown nodes`
  }

  /** Checks the incarnation of a peer. @returns null if it is accepted, else the reason. Rejects like `PeerIdentities.verify`. */
  async verify(id: NodeId, incarnation: string): Promise<string | null> {
    const member = this.#members.get(id)
    // A provisional member: nothing is recorded about it.
    if (member === undefined) return null
    if (this.#vouchedLeader?.id === id && this.#vouchedLeader.incarnation === incarnation)
      return null
    if (member.incarnation === '') return this.#identities.verify(id, incarnation)
    if (member.incarnation !== incarnation) {
      return this.#identities.mismatchReason(id, incarnation)
    }
    await this.#identities.record(id, incarnation)
    return null
  }
}
