/**
 * The feed brings the committed log from the voters to the edges, down a tree that builds and heals itself.
 *
 *     voter    Raft log ─▶ VoterFeed ─▶ Feeder ─┐           signs batches, heartbeats, snapshots and its clock
 *                                               ▼
 *     edge     ParentKeeper ─▶ ParentSearch ─▶ Uplink ─▶ Intake ─▶ the node applies
 *                                                          └─▶ Feeder ─▶ its children get the same bytes
 *
 * The way of a write: a follower applies it, and voter-feed.ts signs a batch (batch.ts). feeder.ts and child-feed.ts send it to each
 * child whose link has room; the others get it later, from memory or disk. uplink.ts queues it. intake.ts checks signature, order,
 * term and feature level, lets the node apply it, compares the state hash, and notes its age (staleness.ts). Then this edge's own
 * feeder passes it on. A child that needs entries which its parent no longer has gets a snapshot (uplink.ts).
 *
 * What must never happen:
 * - An edge applies what no voter has signed, or skips an entry. Config sync would make one stolen feeder root on all hosts below.
 * - An edge claims younger data than it has. A feeder could then hide a ban or a revoked token for as long as it likes.
 * - An edge delays Raft, compaction or another edge, or writes to the log when it connects.
 * - The tree has a loop: see `#adopt`.
 *
 * Clock, chance, links and storage are given, so agent/test/server/edges/simulation runs this code with 1,000 edges.
 */
import { randomBytes } from 'node:crypto'
import type { Cancel } from '../../../lib/os/clock.ts'
import { oneAtATime } from '../../../lib/os/one-at-a-time.ts'
import { Prng } from '../../../lib/pure/prng.ts'
import { type CloseReason, LinkFailed, type TreeHost } from '../links/link-api.ts'
import type { EdgeFeedOptions, FeedProblem, FeedStatus } from './feed-api.ts'
import { Feeder, type Standing, TICK_MS } from './feeder.ts'
import { Intake, NotBelieved, type Stuck } from './intake.ts'
import { DEPTH_MAX, NONCE_BYTES } from './messages.ts'
import type { Offer } from './offer.ts'
import { ParentKeeper } from './parent-keeper.ts'
import { ParentSearch } from './parent-search.ts'
import { Probes } from './probes.ts'
import { Setbacks } from './setbacks.ts'
import { type IsSignedBy, signatureCheck } from './signatures.ts'
import { FRESH_MS } from './staleness.ts'
import { Uplink, type UplinkOptions } from './uplink.ts'

const RECENT_BYTES = 512 * 1024
const READ_BYTES = 256 * 1024
/** Stands for the voter in the path of an edge that has had no parent since its start. */
const UNKNOWN_VOTER = '?'
/** An edge whose link is displaced this often shares its key with another host. */
const CLONE = { displacements: 3, withinMs: 60_000 }

export class EdgeFeed {
  readonly #options: EdgeFeedOptions
  readonly #intake: Intake
  readonly #setbacks: Setbacks
  readonly #probes: Probes
  readonly #feeder: Feeder
  readonly #search: ParentSearch
  readonly #keeper: ParentKeeper
  readonly #inOrder = oneAtATime()
  readonly #counts = { batches: 0, snapshots: 0, parents: 0, rejected: 0 }
  #uplink: Uplink | null = null
  /** From the voter to the parent. It stays while the edge has no parent. */
  #path: readonly string[] = [UNKNOWN_VOTER]
  #problem: FeedProblem | null = null
  /** For each host, the last logged reason why it did not become the parent. Cleared when the edge has a parent again. */
  readonly #loggedRefusals = new Map<string, string>()
  #cancelTicks: Cancel | null = null
  #isHandling = false
  #isRemoved = false
  /** the last times at which a parent has closed the link for another one under this edge's name */
  #displacedAt: readonly number[] = []
  /** what the parent was last told */
  #hasRoom = false

  /** @param isSignedBy verifies signatures; only the simulator and the benchmark replace the default */
  constructor(options: EdgeFeedOptions, isSignedBy: IsSignedBy = signatureCheck(options.cluster)) {
    const { clock, sink, childrenMax, directory } = options
    const chance = new Prng(options.seed)
    this.#options = options
    this.#intake = new Intake(options, isSignedBy)
    this.#setbacks = new Setbacks(clock)
    this.#probes = new Probes(clock, nonce => this.#uplink?.send({ kind: 'probe', nonce }))
    this.#feeder = new Feeder({
      childrenMax,
      directory,
      clock,
      chance,
      recentBytes: RECENT_BYTES,
      probes: this.#probes,
      archive: {
        oldest: () => sink.batches.oldest() ?? this.#feeder.head,
        read: after => sink.batches.read(after, READ_BYTES),
        snapshot: async atLeast => {
          const kept = await sink.snapshots.open()
          if (kept !== null && kept.header.position.index >= atLeast) return kept
          kept?.close()
          this.#uplink?.fetch(atLeast)
          return null
        },
      },
      standing: () => this.#standing(),
      facts: () => this.#intake.facts,
      onRoom: () => this.#reportRoom(),
    })
    const appliedIndex = () => this.#feeder.head
    const voters = () => this.#voterAddresses()
    this.#search = new ParentSearch({ ...options, voters, appliedIndex, chance })
    this.#keeper = new ParentKeeper({
      clock,
      chance,
      search: this.#search,
      uplink: () => this.#uplink,
      stalenessMs: () => this.stalenessMs(),
      isOccupied: () => this.#isHandling || this.#setbacks.isWaiting,
      adopt: offer => this.#adopt(offer),
      onNotFound: () => this.#onChange(),
      onError: error =>
        options.logger.warn(
          { err: error },
          'this edge could not look for a node to receive changes from (its parent), and will try again',
        ),
    })
    options.links.onChild(link => this.#feeder.onLink(link))
  }

  /** Call it when the node has replayed its own batches. */
  start(): void {
    const { clock, sink } = this.#options
    this.#intake.refresh()
    this.#feeder.skipTo(sink.applied().index)
    this.#cancelTicks = clock.every(TICK_MS, () => this.#tick())
    this.#keeper.start()
    this.#problem = this.#problemNow()
  }

  /** Closes the links. Resolves when no call of the sink is running. */
  async stop(): Promise<void> {
    const reason = { code: 'stopping', message: 'the edge stops' }
    this.#cancelTicks?.()
    this.#cancelTicks = null
    this.#keeper.stop()
    this.#probes.stop()
    this.#feeder.shed(reason)
    this.#uplink?.close(reason)
    this.#uplink = null
    await this.#inOrder(async () => {})
  }

  /** As `NodeStatus.stalenessMs`; null until the first proof after the start. Cheap. */
  stalenessMs(): number | null {
    return this.#intake.staleness.ms(this.#options.clock.now())
  }

  /** As its parent says; null while the parent is cut off. Cheap. */
  leader(): string | null {
    const advert = this.#uplink?.advert
    if (!advert?.isFresh) return null
    return this.#intake.voters.some(({ name }) => name === advert.leader) ? advert.leader : null
  }

  /** The voters that this edge believes now. */
  voters(): readonly TreeHost[] {
    return this.#intake.voters
  }

  status(): FeedStatus {
    return {
      parent: this.#uplink?.host.name ?? null,
      voter: this.#intake.voter,
      depth: this.#uplink === null ? 0 : this.#path.length,
      children: this.#feeder.size,
      problem: this.#problem,
      hasClone: this.#hasClone(),
      counts: { ...this.#counts },
    }
  }

  #hasClone(): boolean {
    const since = this.#options.clock.now() - CLONE.withinMs
    return this.#displacedAt.filter(at => at > since).length === CLONE.displacements
  }

  /** The addresses that `join` has found stay in use: the ledger may have one that only the core reaches. */
  #voterAddresses(): readonly TreeHost[] {
    const { voters } = this.#intake
    const { firstVoters } = this.#options
    if (voters === firstVoters) return voters
    const others = firstVoters.flatMap(({ name, address }) => {
      const same = voters.find(voter => voter.name === name)
      return same === undefined || same.address === address ? [] : [{ ...same, address }]
    })
    return [...voters, ...others]
  }

  #standing(): Standing | string {
    const { name, childrenMax } = this.#options
    if (this.#cancelTicks === null) return 'it is starting or stopping'
    if (childrenMax === 0 || this.#path.length >= DEPTH_MAX) return 'it feeds nobody'
    if (this.#isRemoved) return 'it was removed from the cluster'
    if (this.#setbacks.stuck !== null) return 'it is not receiving the log itself'
    const above = this.#uplink?.advert
    return {
      path: [...this.#path, name],
      isFresh: above?.isFresh === true && (this.stalenessMs() ?? FRESH_MS) < FRESH_MS,
      index: this.#feeder.head,
      leader: above?.leader ?? '',
      defers: false,
    }
  }

  /**
   * Joins the parent of the offer, and only then leaves the former one.
   *
   * An edge that goes deeper first closes the links of its children. So an edge's depth never grows while it has a child, each
   * child is deeper than its parent, and there is no loop.
   */
  async #adopt(offer: Offer): Promise<void> {
    const { links, logger } = this.#options
    const handovers = await offer.join(this.#feeder.head)
    if (this.#cancelTicks === null) {
      offer.decline()
      throw new LinkFailed({ code: 'stopping', message: 'the edge stops' })
    }
    const { path } = offer.advert
    if (path.length > this.#path.length) {
      this.#feeder.shed({ code: 'moved', message: 'it has moved down the tree' })
    }
    const former = this.#uplink
    const uplink = new Uplink(offer, handovers, this.#uplinkOptions())
    links.useAsParent(offer.link)
    former?.close({ code: 'moved', message: 'the edge has found another parent' })
    this.#uplink = uplink
    this.#path = path
    this.#isRemoved = false
    this.#hasRoom = false
    this.#counts.parents++
    logger.info({ parent: offer.host.name, depth: path.length }, 'following a parent')
    this.#follow(uplink)
    this.#probe()
    this.#onChange()
  }

  #follow(uplink: Uplink): void {
    const plan = this.#setbacks.plan(this.#feeder.head, uplink.advert.index)
    if (plan !== null) uplink.follow(plan.snapshotAt)
  }

  #uplinkOptions(): UplinkOptions {
    const { sink, clock, onStatus } = this.#options
    return {
      sink,
      clock,
      intake: this.#intake,
      inOrder: task =>
        this.#inOrder(async () => {
          this.#isHandling = true
          await task()
          this.#isHandling = false
        }),
      onBatch: batch => {
        if (batch.last > batch.after) this.#counts.batches++
        this.#feeder.publish(batch)
        if (this.#intake.staleness.isProbeDue(clock.now())) this.#probe()
        if (this.#setbacks.onProgress()) this.#onChange()
        else onStatus?.()
      },
      onSnapshot: isInstalled => {
        if (isInstalled) {
          this.#counts.snapshots++
          this.#feeder.skipTo(sink.applied().index)
          this.#setbacks.onProgress()
          this.#onChange()
        }
        this.#feeder.onSnapshot()
      },
      onClock: answer => this.#probes.onAnswer(answer),
      onAdvert: () => {
        this.#path = this.#uplink?.advert.path ?? this.#path
        this.#keeper.check()
        this.#onChange()
      },
      onStuck: stuck => this.#onStuck(stuck),
      onClose: (reason, rejected) => this.#onParentGone(reason, rejected),
    }
  }

  #probe(): void {
    const askedAt = this.#options.clock.now()
    this.#intake.staleness.onAsked(askedAt)
    this.#probes.ask(answer => {
      this.#intake.takeClock(answer, askedAt, this.#uplink?.handovers ?? [])
      this.#onChange()
    }, randomBytes(NONCE_BYTES))
  }

  #onStuck(stuck: Stuck): void {
    this.#setbacks.onStuck(stuck)
    this.#onChange()
    try {
      this.#intake.refresh()
      this.#feeder.skipTo(this.#options.sink.applied().index)
    } catch (error) {
      this.#options.logger.error(
        { err: error },
        "cannot read this edge's own copy of the cluster's data, so the edge may fall behind; check the disk of raft_dir",
      )
    }
  }

  #onParentGone(reason: CloseReason, rejected: Error | null): void {
    const uplink = this.#uplink
    if (uplink === null) return
    const parent = uplink.host.name
    this.#uplink = null
    this.#isRemoved = reason.code === 'removed'
    if (reason.code === 'replaced')
      this.#displacedAt = [...this.#displacedAt, this.#options.clock.now()].slice(
        -CLONE.displacements,
      )
    this.#search.refusals.clear()
    this.#search.refusals.set(parent, reason)
    if (rejected !== null) this.#counts.rejected++
    if (rejected instanceof NotBelieved) this.#setbacks.onNotBelieved()
    this.#options.logger.warn(
      { parent, code: reason.code },
      `lost the parent: ${reason.message}; this edge looks for another node to receive changes from`,
    )
    this.#keeper.onParentGone(uplink, rejected !== null || reason.code === 'malformed')
    this.#onChange()
  }

  #tick(): void {
    if (this.#uplink !== null && this.#setbacks.isRetryDue) this.#follow(this.#uplink)
    this.#keeper.check()
    this.#feeder.tick()
    this.#reportRoom()
    if (this.#keeper.isOld !== (this.#problem?.kind === 'old')) this.#onChange()
  }

  #reportRoom(): void {
    const hasRoom = this.#feeder.hasRoom && typeof this.#standing() !== 'string'
    if (hasRoom !== this.#hasRoom) this.#uplink?.send({ kind: 'room', hasRoom })
    this.#hasRoom = hasRoom
  }

  #onChange(): void {
    const { logger, onStatus } = this.#options
    if (this.#cancelTicks === null) return
    const before = this.#problem
    const problem = this.#problemNow()
    this.#problem = problem
    if (problem?.kind !== 'no-parent') this.#loggedRefusals.clear()
    if (problem !== null && this.#isNews(problem, before)) {
      const level = this.#setbacks.stuck === null ? 'warn' : 'error'
      logger[level](
        { problem: problem.kind },
        `this edge does not follow the log: ${problem.message}`,
      )
    }
    this.#feeder.announce()
    this.#reportRoom()
    onStatus?.()
  }

  /** Whether to log the problem. Without a parent its message changes at every search, so only a new reason of a host counts. */
  #isNews(problem: FeedProblem, before: FeedProblem | null): boolean {
    if (problem.kind !== 'no-parent') return problem.message !== before?.message
    const news = this.#refusals().filter(([name, why]) => this.#loggedRefusals.get(name) !== why)
    for (const [name, why] of news) this.#loggedRefusals.set(name, why)
    return before?.kind !== problem.kind || news.length > 0
  }

  #refusals(): (readonly [name: string, why: string])[] {
    const refusals = [...this.#search.refusals].sort(([a], [b]) => (a < b ? -1 : 1))
    return refusals.slice(0, 6).map(([name, { message }]) => [name, message])
  }

  #problemNow(): FeedProblem | null {
    const found = this.#setbacks.stuck ?? this.#parentProblem()
    if (found === null) return null
    const { kind, message } = found
    const before = this.#problem
    return {
      kind,
      message,
      since: before?.kind === kind ? before.since : this.#options.clock.wallMs(),
    }
  }

  #parentProblem(): Omit<FeedProblem, 'since'> | null {
    if (this.#uplink === null) {
      const reasons = this.#refusals().map(([name, why]) => `${name}: ${why}`)
      const why = reasons.length > 0 ? ` (${reasons.join('; ')})` : ' yet'
      return { kind: 'no-parent', message: `it has no parent${why}` }
    }
    if (!this.#keeper.isOld) return null
    const { host, advert } = this.#uplink
    const why = advert.isFresh ? 'sends nothing new' : 'has no contact with a leader'
    return {
      kind: 'old',
      message: `its parent ${host.name} ${why}, and the edge has found no better parent`,
    }
  }
}
