/** The parent's side of the feed, on a voter and on an edge: it admits children, tells them its position, and sends them the log. */

import type { Clock } from '../../../lib/os/clock.ts'
import { oneAtATime } from '../../../lib/os/one-at-a-time.ts'
import { DecodeError } from '../../../lib/pure/bytes.ts'
import type { Prng } from '../../../lib/pure/prng.ts'
import type { CloseReason, Link, TreeHost } from '../links/link-api.ts'
import { type Archive, ChildFeed, type Stream } from './child-feed.ts'
import type { CoreFacts } from './core-facts.ts'
import type { FeedDirectory, SignedBatch } from './feed-api.ts'
import { MemoryBatches } from './memory-batches.ts'
import { type Advertisement, decodeUp, HANDOVERS_MAX, OTHERS_MAX, type Up } from './messages.ts'
import { sharedLabels, shuffled } from './parent-ranking.ts'
import type { Asker, Probes } from './probes.ts'

export const TICK_MS = 1_000
/** How long a link may stay open without a `join`, while the edge compares parents. */
const OFFER_MS = 30_000
/** How long the children of a new leader have to find another parent, before it closes their links. */
const SHED_MS = 10_000
/** Sent in one turn of the event loop, so that Raft and requests get theirs. */
const TURN_BYTES = 1024 * 1024
const TURN_CHILDREN = 128
/** Read from the disk for all children together. */
const CATCH_UP_BYTES_PER_MS = 32 * 1024

/** How this host stands in the tree. */
export interface Standing extends Pick<Advertisement, 'path' | 'isFresh' | 'index' | 'leader'> {
  /** It leads, and a follower can feed. */
  readonly defers: boolean
}

export interface FeederOptions {
  /** Counts children that feed, and those that do not, apart: so feeders always find room near the voters. */
  readonly childrenMax: number
  /** Memory for the newest batches. */
  readonly recentBytes: number
  readonly archive: Archive
  /** A text says why this host cannot feed. */
  standing(): Standing | string
  facts(): CoreFacts
  /** Called before a child is accepted. */
  onJoin?(): void
  /** Called when `hasRoom` may have changed. */
  onRoom?(): void
  readonly directory: Pick<FeedDirectory, 'edge' | 'labels'>
  readonly probes: Probes
  readonly clock: Clock
  readonly chance: Prng
}

interface Child {
  readonly link: Link
  readonly feed: ChildFeed
  readonly asker: Asker
  /** Null: it feeds nobody. */
  readonly host: TreeHost | null
  hasRoom: boolean
  /** What it was last told. */
  told: string
  /** The link is closed at this time. */
  deadline: number | null
  /** It has come to the leader because it reaches no follower. */
  isTolerated: boolean
}

export class Feeder {
  readonly #options: FeederOptions
  readonly #recent: MemoryBatches
  readonly #stream: Stream
  /** with those that have not joined */
  readonly #linked = new Set<Child>()
  readonly #leaves = new Set<Child>()
  readonly #feeders = new Set<Child>()
  /** children that may have something to get, in the order of their turns */
  readonly #due = new Set<Child>()
  readonly #oneRead = oneAtATime()
  #isPumpQueued = false
  #readsPausedUntil = 0
  #head = 0
  #heartbeat: SignedBatch | null = null

  constructor(options: FeederOptions) {
    this.#options = options
    this.#recent = new MemoryBatches(options.recentBytes)
    this.#stream = {
      archive: options.archive,
      head: () => this.#head,
      recent: after => this.#recent.find(after),
      heartbeat: () => this.#heartbeat,
      inTurn: read => this.#oneRead(() => this.#readInTurn(read)),
    }
  }

  get size(): number {
    return this.#leaves.size + this.#feeders.size
  }

  get head(): number {
    return this.#head
  }

  get hasRoom(): boolean {
    return this.#leaves.size < this.#options.childrenMax
  }

  /** Passes on a verified batch or heartbeat. */
  publish(batch: SignedBatch): void {
    const isHeartbeat = batch.after === batch.last
    this.#heartbeat = isHeartbeat ? batch : null
    if (!isHeartbeat) {
      this.#head = batch.last
      if (this.size > 0) this.#recent.add(batch)
      else this.#recent.clear()
    }
    this.#pump(this.#children())
  }

  /** This host has got to `head` without batches. */
  skipTo(head: number): void {
    this.#head = head
    this.#heartbeat = null
    this.#recent.clear()
    this.#pump(this.#children())
  }

  /** The archive has a new snapshot. */
  onSnapshot(): void {
    for (const { feed } of this.#children()) feed.openSnapshot()
  }

  onLink(link: Link): void {
    const { standing, directory, clock } = this.#options
    const own = standing()
    if (typeof own === 'string') {
      link.close({ code: 'unable', message: own })
      return
    }
    const feed = new ChildFeed(link, this.#stream, () => this.#pump([child]))
    const edge = directory.edge(link.peer)
    const child: Child = {
      link,
      feed,
      asker: answer => void (feed.isBlocked || feed.send({ kind: 'clock', ...answer })),
      host: edge?.address ? edge : null,
      hasRoom: false,
      told: '',
      deadline: clock.now() + OFFER_MS,
      isTolerated: false,
    }
    this.#linked.add(child)
    link.listen({
      onMessage: bytes => this.#onMessage(child, decodeUp(bytes)),
      onDrain: () => {
        feed.onDrain()
        this.#pump([child])
      },
      onClose: () => this.#forget(child),
    })
    const advert = this.#advertFor(child, own)
    const isWelcome = advert.stance === 'open' && advert.isFresh
    feed.send({
      kind: 'advert',
      advert: { ...advert, others: isWelcome ? [] : this.#others(child) },
    })
  }

  /** Call it every `TICK_MS`. */
  tick(): void {
    if (this.#linked.size === 0) return
    this.announce()
    const now = this.#options.clock.now()
    for (const child of this.#linked) {
      if (now < (child.deadline ?? Number.POSITIVE_INFINITY)) child.feed.tick()
      else if (!this.#kindOf(child).has(child)) this.#close(child, NOT_JOINED)
      else this.#close(child, LEADS)
    }
  }

  /** Tells the children what has changed in this host's standing. */
  announce(): void {
    const own = this.#options.standing()
    if (typeof own === 'string') {
      this.shed({ code: 'unable', message: own })
      return
    }
    const shedAt = this.#options.clock.now() + SHED_MS
    for (const child of this.#children()) {
      child.deadline = own.defers && !child.isTolerated ? (child.deadline ?? shedAt) : null
      if (child.feed.isBlocked) continue
      const advert = this.#advertFor(child, own)
      if (child.told !== summaryOf(advert)) child.feed.send({ kind: 'advert', advert })
      child.told = summaryOf(advert)
    }
  }

  /** Closes the links of all children. */
  shed(reason: CloseReason): void {
    for (const child of this.#linked) this.#close(child, reason)
  }

  #onMessage(child: Child, message: Up | null): void {
    if (message === null || !this.#linked.has(child)) return
    if (this.#kindOf(child).has(child) === (message.kind === 'join')) {
      throw new DecodeError('the first message of a child must be its only join')
    }
    const { feed } = child
    if (message.kind === 'join') this.#admit(child, message)
    else if (message.kind === 'from') feed.follow(message.index)
    else if (message.kind === 'halt') feed.follow(null)
    else if (message.kind === 'want-snapshot') feed.wantSnapshot(message.index)
    else if (message.kind === 'read') feed.readChunk(message.index)
    else if (message.kind === 'room') child.hasRoom = message.hasRoom
    else if (message.kind === 'probe') this.#options.probes.ask(child.asker, message.nonce)
    this.#pump([child])
  }

  #admit(child: Child, { insists, index }: Extract<Up, { kind: 'join' }>): void {
    const { standing, facts, onJoin, onRoom } = this.#options
    const own = standing()
    if (typeof own === 'string') {
      this.#close(child, { code: 'unable', message: own })
      return
    }
    const advert = this.#advertFor(child, own)
    // A full parent refuses nobody: the edge has looked elsewhere, or will when it hears that the parent has filled up.
    if (own.defers && !insists) {
      this.#close(child, LEADS)
      return
    }
    onJoin?.()
    this.#kindOf(child).add(child)
    child.deadline = null
    child.isTolerated = own.defers
    child.told = summaryOf(advert)
    const ahead = facts().handovers.filter(handover => handover.index > index)
    const handovers = ahead.slice(0, HANDOVERS_MAX).map(({ bytes }) => bytes)
    child.feed.send({ kind: 'accepted', advert, handovers })
    onRoom?.()
  }

  #advertFor(child: Child, { defers, ...own }: Standing): Advertisement {
    const kind = this.#kindOf(child)
    const isFull = kind.size - Number(kind.has(child)) >= this.#options.childrenMax
    const stance = defers ? 'leader' : isFull ? 'full' : 'open'
    return { ...own, stance, children: this.size, others: [] }
  }

  /** Feeders below this host that have room, those of the child's group first; then the other voters. */
  #others({ link }: Child): TreeHost[] {
    const { directory, facts, chance } = this.#options
    const labels = directory.labels(link.peer)
    const withRoom = [...this.#feeders].flatMap(({ hasRoom, host }) => (hasRoom && host) || [])
    const feeders = shuffled(withRoom, chance)
      .map(host => ({ host, shared: sharedLabels(labels, directory.labels(host.name)) }))
      .sort((a, b) => b.shared - a.shared)
      .slice(0, OTHERS_MAX / 2)
    const voters = shuffled(facts().voters, chance)
    return [...feeders.map(({ host }) => host), ...voters].slice(0, OTHERS_MAX)
  }

  #pump(children: Iterable<Child>): void {
    for (const child of children) this.#due.add(child)
    if (this.#isPumpQueued) return
    let bytes = 0
    let served = 0
    for (const child of this.#due) {
      bytes += child.feed.pump(TURN_BYTES - bytes)
      this.#due.delete(child)
      if (bytes >= TURN_BYTES) this.#due.add(child)
      if (bytes >= TURN_BYTES || ++served >= TURN_CHILDREN) break
    }
    if (this.#due.size === 0) return
    this.#isPumpQueued = true
    this.#options.clock.immediate(() => {
      this.#isPumpQueued = false
      this.#pump([])
    })
  }

  async #readInTurn(read: () => Promise<number>): Promise<void> {
    const { clock } = this.#options
    const pauseMs = this.#readsPausedUntil - clock.now()
    await new Promise<void>(go => (pauseMs >= 1 ? clock.after(pauseMs, go) : clock.immediate(go)))
    const began = Math.max(clock.now(), this.#readsPausedUntil)
    this.#readsPausedUntil = began + (await read()) / CATCH_UP_BYTES_PER_MS
  }

  #children(): Child[] {
    return [...this.#feeders, ...this.#leaves]
  }

  #kindOf({ host }: Child): Set<Child> {
    return host === null ? this.#leaves : this.#feeders
  }

  #close(child: Child, reason: CloseReason): void {
    child.link.close(reason)
    this.#forget(child)
  }

  #forget(child: Child): void {
    child.feed.onClose()
    this.#linked.delete(child)
    this.#due.delete(child)
    if (this.#kindOf(child).delete(child)) this.#options.onRoom?.()
  }
}

const LEADS: CloseReason = {
  code: 'leader',
  message: 'it is the leader, and leaves feeding edges to the followers',
}
const NOT_JOINED: CloseReason = { code: 'unused', message: 'the edge did not join in time' }

/** A child is told of a change in these. */
function summaryOf({ path, stance, isFresh, leader }: Advertisement): string {
  return `${path} ${stance} ${isFresh} ${leader}`
}
