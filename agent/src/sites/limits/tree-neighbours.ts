/**
 * Sends and receives the notices that carry the usage of rate limits through the tree of edges;
 * `tree-counts.ts` has the overview. A *notice* is a message that gets no response. A `TreeReport`
 * is a decoded notice, and its `counts` are costs or debts. A host's neighbours are its parent, its
 * children and, for a member, the *hubs*: the members that add up the usage of all edges. Costs
 * (new usage) go up and between hubs. Debts (how full a visitor's counter is) come down. A new hub
 * first gets the *sums*: the debts that another hub has added up so far.
 *
 * A notice is *dated* if its sender knew the receiver's clock, and gave the time by that clock.
 * Only the counts of dated notices are used. So a new child first sends `hello`, and learns the
 * parent's clock from the reply.
 */

import type { Clock } from '../../lib/os/clock.ts'
import { decodeOrNull } from '../../lib/pure/bytes.ts'
import type { Notices, Tree } from '../../platform/gather/tree.ts'
import { asNodeId, type NodeId } from '../../raft/types.ts'
import { type Child, ChildCaps } from './child-caps.ts'
import type { PeerReports } from './report.ts'
import {
  decodeTreeReport,
  encodeCounts,
  encodeTreeReport,
  type TreeCount,
  type TreeHeader,
  type TreeReport,
} from './tree-report.ts'

export interface NeighbourOptions {
  readonly tree: Pick<Tree, 'isEdge' | 'hasEdges' | 'parent' | 'children' | 'notices'>
  /** Returns the other voters, without the leader. */
  followers(): readonly NodeId[]
  notify(to: NodeId, notice: Uint8Array): void
  /**
   * The estimated clocks of other hosts. counts.ts adds the members, and this file the parent and
   * the children.
   */
  readonly clocks: PeerReports
  /**
   * Returns the random id that this host chose when it started counting, or 0 while it counts
   * nothing.
   */
  run(): number
  readonly clock: Clock
}

/**
 * Handles the reports that arrive. In each report, `receiver.at` is the time of sending by this
 * host's clock.
 */
export interface Listener {
  onCosts(report: TreeReport, child: Child | null): void
  onDebts(report: TreeReport): void
  onSums(report: TreeReport): void
  /** Returns the counts for a neighbour that may have missed notices. */
  catchUp(kind: 'debts' | 'sums'): readonly TreeCount[]
}

type Kind = TreeHeader['kind']

/**
 * The interval between keepalives, which are notices without counts. An edge sends them to its
 * parent. A member that has children sends them to the other hubs. They show that the sender is
 * alive, and update the estimate of its clock.
 */
const KEEPALIVE_MS = 5_000
/** A neighbour is forgotten after this time without a notice. */
const SILENCE_MS = 12_000
/**
 * A parent answers a child's `hello` or undated notice with its greatest debts. This is the minimum
 * time between two such answers to one child.
 */
const GREETING_MS = 400
const UNKNOWN_CLOCK = { run: 0, at: 0 }

export class Neighbours {
  /** Limits how many notices and costs this host accepts from each child. */
  readonly caps: ChildCaps
  readonly #options: NeighbourOptions
  readonly #listener: Listener
  readonly #notices: Notices
  /**
   * The parent, or null until it has replied. `share` is the number of costs a second that it
   * accepts, and `heardAt` is the time of its last notice.
   */
  #parent: (Pick<TreeHeader, 'share' | 'isRooted'> & { name: string; heardAt: number }) | null =
    null
  #wasRooted = false
  #nextKeepaliveAt = 0
  /** When each member was last known to have children. */
  readonly #membersWithChildren = new Map<NodeId, number>()
  #hubs: NodeId[] = []
  /** For each known child, the time when it was last sent the greatest debts. */
  readonly #greetedAt = new Map<string, number>()

  constructor(options: NeighbourOptions, listener: Listener) {
    this.#options = options
    this.#listener = listener
    this.caps = new ChildCaps(options.clock)
    this.#notices = options.tree.notices('limits', {
      fromParent: notice => this.#fromParent(notice),
      fromChild: (notice, child) => this.#fromChild(notice, child),
    })
  }

  /** Whether this host is a member, or has a chain of parents that reaches one. */
  get isRooted(): boolean {
    return !this.#options.tree.isEdge || (this.#linkedParent()?.isRooted ?? false)
  }

  get hasChildren(): boolean {
    return this.#greetedAt.size > 0
  }

  /** Whether costs of edges reach this host, from its own children or from another member. */
  get receivesEdgeCosts(): boolean {
    return this.hasChildren || this.#membersWithChildren.size > 0
  }

  /** The number of costs a second that the parent accepts, or null if there is no parent. */
  get costsPerSecond(): number | null {
    return this.#linkedParent()?.share ?? null
  }

  isHub(member: NodeId): boolean {
    return this.#hubs.includes(member)
  }

  /** Updates the neighbours and sends keepalives. It is called twice a second. */
  tick(): void {
    const { tree, clock } = this.#options
    const now = clock.now()
    this.#forgetFormerChildren()
    for (const [member, seenAt] of this.#membersWithChildren)
      if (now - seenAt > SILENCE_MS) this.#membersWithChildren.delete(member)
    if (tree.isEdge) this.#greetParent()
    else this.#findHubs()

    if (now < this.#nextKeepaliveAt || (!tree.isEdge && !this.hasChildren)) return
    this.#nextKeepaliveAt = now + KEEPALIVE_MS
    this.sendCosts([])
  }

  /**
   * Call this when a member has restarted, or has sent nothing for a while. The member is removed
   * from the hubs, so that the next tick adds it anew and sends it the sums.
   */
  onMemberBack(member: NodeId): void {
    this.#hubs = this.#hubs.filter(hub => hub !== member)
  }

  /** Handles a notice from another member. Only a member with children sends costs. */
  onMemberNotice(from: NodeId, notice: Uint8Array): void {
    const report = this.#read(from, notice)
    if (report === null || !this.#isDated(report)) return
    if (report.kind === 'costs') {
      this.#membersWithChildren.set(from, this.#options.clock.now())
      this.#listener.onCosts(report, null)
    } else if (report.kind === 'sums') this.#listener.onSums(report)
    else this.#listener.onDebts(report)
  }

  /** Sends costs to the parent, or from a member to the other hubs. */
  sendCosts(counts: readonly TreeCount[]): void {
    const parent = this.#linkedParent()
    if (parent === null) this.sendToMembers(this.#hubs, 'costs', counts)
    else this.#send([parent.name], 'costs', counts, (_, notice) => this.#notices.toParent(notice))
  }

  sendToChildren(
    debts: readonly TreeCount[],
    names: Iterable<string> = this.#greetedAt.keys(),
  ): void {
    this.#send(names, 'debts', debts, (name, notice) => this.#notices.toChild(name, notice))
  }

  sendToMembers(members: readonly NodeId[], kind: Kind, counts: readonly TreeCount[]): void {
    this.#send(members, kind, counts, (id, notice) => this.#options.notify(asNodeId(id), notice))
  }

  /**
   * Returns the parent if it is still the current one and not silent. Otherwise it forgets the
   * parent.
   */
  #linkedParent(): (Pick<TreeHeader, 'share' | 'isRooted'> & { name: string }) | null {
    const { tree, clock } = this.#options
    const parent = this.#parent
    if (parent === null) return null
    if (parent.name === tree.parent() && clock.now() - parent.heardAt < SILENCE_MS) return parent
    this.#options.clocks.forget(parent.name)
    this.#parent = null
    return null
  }

  /** Sends `hello` to a parent that has not replied yet. */
  #greetParent(): void {
    const name = this.#options.tree.parent()
    if (this.#linkedParent() === null && name !== null)
      this.#send([name], 'hello', [], (_, notice) => this.#notices.toParent(notice))
    this.#announceRootedChange()
  }

  /**
   * Sends the children an empty notice when `isRooted` changes. The children read the new value
   * from the notice's header.
   */
  #announceRootedChange(): void {
    if (this.isRooted === this.#wasRooted) return
    this.#wasRooted = this.isRooted
    this.sendToChildren([])
  }

  /**
   * Updates the hubs, and sends the current sums to each new hub. Every follower is a hub, because
   * edges may switch to that follower at any time, and it must then know the sums. The leader is a
   * hub only while it feeds edges.
   */
  #findHubs(): void {
    const { followers, clocks, clock } = this.#options
    const candidates = this.receivesEdgeCosts
      ? new Set([...followers(), ...this.#membersWithChildren.keys()])
      : []
    const hubs = [...candidates].filter(member => !clocks.isSilent(member, clock.now()))
    const added = hubs.filter(member => !this.isHub(member))
    this.#hubs = hubs
    if (added.length === 0) return
    if (this.hasChildren) this.sendToMembers(added, 'costs', [])
    this.sendToMembers(added, 'sums', this.#listener.catchUp('sums'))
  }

  #forgetFormerChildren(): void {
    const known = this.caps.names()
    const children = new Set(known.length > 0 ? this.#options.tree.children() : [])
    for (const name of known.filter(child => !children.has(child))) {
      this.caps.forget(name)
      this.#greetedAt.delete(name)
      this.#options.clocks.forget(name)
    }
  }

  #fromParent(notice: Uint8Array): void {
    const { tree, clock } = this.#options
    const name = tree.parent()
    const report = name === null ? null : this.#read(name, notice)
    if (name === null || report?.kind !== 'debts' || !this.#isDated(report)) return

    // If the parent has changed, this call forgets the clock of the previous parent.
    this.#linkedParent()
    this.#parent = { name, share: report.share, isRooted: report.isRooted, heardAt: clock.now() }
    this.#announceRootedChange()
    this.#listener.onDebts(report)
  }

  #fromChild(notice: Uint8Array, child: Child): void {
    const now = this.#options.clock.now()
    const report = this.caps.tryAdmitNotice(child) ? this.#read(child.name, notice) : null
    if (report === null) return

    // A new child, or one that does not know this host's clock, gets the greatest debts. A
    // keepalive gets an empty reply.
    const greetedAt = this.#greetedAt.get(child.name)
    const isDated = report.kind === 'costs' && this.#isDated(report)
    if (greetedAt === undefined || (!isDated && now - greetedAt > GREETING_MS)) {
      this.#greetedAt.set(child.name, now)
      this.sendToChildren(this.#listener.catchUp('debts'), [child.name])
    } else if (isDated && report.counts.length === 0) this.sendToChildren([], [child.name])

    if (!isDated) return
    // Costs beyond the child's cap are dropped.
    const counts = report.counts.slice(0, this.caps.takeCostAllowance(child, report.counts.length))
    this.#listener.onCosts({ ...report, counts }, child)
  }

  /**
   * Decodes a notice, and updates the estimate of the sender's clock. If the notice claims to be
   * sent in the future, its time is set to now.
   */
  #read(from: string, notice: Uint8Array): TreeReport | null {
    const { run, clocks, clock } = this.#options
    const report = run() === 0 ? null : decodeOrNull(decodeTreeReport, notice)
    if (report === null) return null
    const now = clock.now()
    clocks.updateClockOffset(from, report, now)
    return { ...report, receiver: { ...report.receiver, at: Math.min(report.receiver.at, now) } }
  }

  /**
   * Whether the sender has used this host's current clock. `receiver.run` is this host's id as the
   * sender knew it, and a restart changes both the id and the clock.
   */
  #isDated({ receiver }: TreeReport): boolean {
    return receiver.run === this.#options.run()
  }

  #send(
    names: Iterable<string>,
    kind: Kind,
    counts: readonly TreeCount[],
    deliver: (name: string, notice: Uint8Array) => void,
  ): void {
    const { run, clocks, clock } = this.#options
    const common = { kind, run: run(), sentAt: clock.now(), isRooted: this.isRooted }
    const bodies = encodeCounts(counts)
    for (const name of names) {
      const receiver = clocks.clockOf(name, common.sentAt) ?? UNKNOWN_CLOCK
      const header = { ...common, receiver, share: this.caps.costsPerSecondOf(name) }
      for (const body of bodies) deliver(name, encodeTreeReport(header, body))
    }
  }
}
