/**
 * The source of the feed, on a voter. It reads applied entries from the Raft log, signs them as batches, and hands them to its
 * `Feeder`. It holds nothing back in Raft: a child whose entries were compacted gets a snapshot. Without children it reads and
 * signs nothing.
 */
import { type KeyObject, randomInt } from 'node:crypto'
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { publicKeyText } from '../../../lib/os/key-pairs.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import { Prng } from '../../../lib/pure/prng.ts'
import type { Ledger } from '../../../platform/ledger.ts'
import type { Applied } from '../../../sdk/engine/state-machine.ts'
import type { LogTap } from '../../../store/node/log-tap.ts'
import type { FeedLinks } from '../links/link-api.ts'
import { type BatchHead, signBatch, signClock, signSnapshot } from './batch.ts'
import { type CoreFacts, coreFactsOf, NO_FACTS } from './core-facts.ts'
import type { FeedDirectory, OpenSnapshot, SignedBatch } from './feed-api.ts'
import { Feeder, type Standing, TICK_MS } from './feeder.ts'
import { handoverEdits } from './handovers.ts'
import { Probes } from './probes.ts'
import type { Signer } from './signatures.ts'
import { FRESH_MS } from './staleness.ts'

const BATCH_BYTES = 256 * 1024
const RECENT_BYTES = 8 * 1024 * 1024
const HEARTBEAT_MS = 1_000
/** Each edge verifies each batch. So the time between two batches grows with the number of edges, within these bounds. */
const SPACING_MS = { least: 20, most: 250, perEdge: 0.25 }
/** After it has built a snapshot, the voter builds none for so many times as long, whatever edges ask for. */
const BUILD_PAUSE = { factor: 4, leastMs: 2_000 }
const NO_HASH = new Uint8Array(0)

export interface VoterFeedOptions {
  readonly cluster: string
  readonly name: string
  /** Its private feed key. */
  readonly key: KeyObject
  /** `RaftNode.tap()` */
  readonly node: LogTap
  readonly ledger: Pick<Ledger, 'change' | 'onChange'>
  readonly directory: Pick<FeedDirectory, 'edge' | 'labels'>
  edgeCount(): number
  readonly links: Pick<FeedLinks, 'onChild'>
  readonly childrenMax: number
  readonly clock: Clock
  readonly logger: Logger
  readonly seed: number
}

export class VoterFeed {
  readonly #options: VoterFeedOptions
  readonly #publicKey: string
  readonly #run = randomInt(2 ** 47)
  readonly #feeder: Feeder
  readonly #probes: Probes
  readonly #cancels: Cancel[]
  #facts: CoreFacts = NO_FACTS
  /** the next call of `#emit` */
  #next: { readonly at: number; readonly cancel: Cancel } | null = null
  #emittedAt = Number.NEGATIVE_INFINITY
  /** at the last `#emit` */
  #leader: string | null = null
  #buildsPausedUntil = 0
  #isEmitting = false
  #isHandingOver = false
  #isStopped = false

  constructor(options: VoterFeedOptions) {
    const { node, clock, directory, childrenMax } = options
    this.#options = options
    this.#publicKey = publicKeyText(options.key)
    this.#probes = new Probes(clock, nonce => {
      const time = { run: this.#run, ms: Math.ceil(clock.now()) }
      const clusterMs = clusterClock.isMeasured ? clusterClock.ms() : undefined
      const signed = signClock(this.#signer, { nonce, time, clusterMs })
      this.#probes.onAnswer({ nonce, lists: [], signed })
    })
    this.#feeder = new Feeder({
      childrenMax,
      directory,
      clock,
      recentBytes: RECENT_BYTES,
      probes: this.#probes,
      chance: new Prng(options.seed),
      archive: {
        oldest: () => node.compacted(),
        read: async after => {
          const batch = await this.#batchAfter(after, this.#feeder.head, null)
          return batch === null ? [] : [batch]
        },
        snapshot: atLeast => this.#snapshot(atLeast),
      },
      standing: () => this.#standing(),
      facts: () => this.#facts,
      onJoin: () => this.#onJoin(),
    })
    options.links.onChild(link => this.#feeder.onLink(link))
    this.#cancels = [
      node.onApplied(() => this.#onApplied()),
      options.ledger.onChange(() => clock.immediate(() => this.#handOver())),
      clock.every(TICK_MS, () => {
        this.#feeder.tick()
        this.#handOver()
      }),
    ]
  }

  get children(): number {
    return this.#feeder.size
  }

  stop(): void {
    this.#isStopped = true
    for (const cancel of this.#cancels) cancel()
    this.#next?.cancel()
    this.#probes.stop()
    this.#feeder.shed({ code: 'stopping', message: 'it stops feeding' })
  }

  get #signer(): Signer {
    const { cluster, name, key } = this.#options
    return { cluster, name, key, restored: this.#facts.restored ?? 0 }
  }

  /** The applied state, or why edges must not get it. */
  #state(): Applied | string {
    if (this.#isStopped) return 'it stops feeding'
    const applied = this.#options.node.applied()
    if (applied === null) return 'its own data is incomplete or quarantined'
    this.#facts = coreFactsOf(applied.configuration, this.#facts)
    const isVoter = this.#facts.voters.some(({ key }) => key === this.#publicKey)
    return isVoter ? applied : 'it is not a voter, or the cluster has not recorded its feed key yet'
  }

  #standing(): Standing | string {
    const applied = this.#state()
    if (typeof applied === 'string') return applied
    const { name, node } = this.#options
    const status = node.status()
    const canFeed = (voter: { readonly name: string }) =>
      status.links.some(({ peer, connected }) => connected && peer === voter.name)
    return {
      path: [name],
      isFresh: (status.stalenessMs ?? FRESH_MS) < FRESH_MS,
      index: applied.index,
      leader: status.leader ?? '',
      defers: status.role === 'leader' && this.#facts.voters.some(canFeed),
    }
  }

  #onJoin(): void {
    const applied = this.#options.node.applied()
    if (this.#feeder.size > 0 || this.#isEmitting || applied === null) return
    this.#feeder.skipTo(applied.index)
    this.#emitAt(0)
  }

  #onApplied(): void {
    if (this.#feeder.size === 0 || this.#isEmitting) return
    const { least, most, perEdge } = SPACING_MS
    const spacingMs = Math.min(most, Math.max(least, this.#options.edgeCount() * perEdge))
    this.#emitAt(this.#emittedAt + spacingMs)
  }

  #emitAt(at: number): void {
    if (this.#isStopped || (this.#next !== null && this.#next.at <= at)) return
    const { clock } = this.#options
    this.#next?.cancel()
    const cancel = clock.after(Math.max(0, at - clock.now()), () => void this.#emitAndPlan())
    this.#next = { at, cancel }
  }

  async #emitAndPlan(): Promise<void> {
    const { node, clock, logger } = this.#options
    this.#next = null
    this.#isEmitting = true
    await this.#emit().catch(error =>
      logger.warn(
        { err: error },
        'cannot read the Raft log to send changes to the edges, so they may fall behind; this voter will try again',
      ),
    )
    this.#isEmitting = false
    if (this.#feeder.size > 0) this.#emitAt(clock.now() + HEARTBEAT_MS)
    if ((node.applied()?.index ?? 0) > this.#feeder.head) this.#onApplied()
  }

  /** Publishes what was applied since the last call, or else a heartbeat. */
  async #emit(): Promise<void> {
    const { node, clock } = this.#options
    const feeder = this.#feeder
    const now = clock.now()
    const applied = this.#state()
    // A heartbeat does not make the next write wait.
    if (typeof applied === 'string' || feeder.head < applied.index) this.#emittedAt = now
    if (typeof applied === 'string') return
    const { stalenessMs, leader } = node.status()
    if (leader !== this.#leader) feeder.announce()
    this.#leader = leader
    // The staleness is rounded, so it may be half a millisecond more.
    const ms = stalenessMs === null ? -1 : Math.floor(now - stalenessMs - 1)
    const proof = {
      stateHash: applied.chainHash,
      currentAt: ms < 0 ? null : { run: this.#run, ms },
    }
    if (feeder.head === applied.index) {
      feeder.publish(signBatch(this.#signer, { after: applied, last: applied, ...proof }, []))
    }
    while (feeder.head < applied.index && !this.#isStopped) {
      const batch = await this.#batchAfter(feeder.head, applied.index, proof)
      if (batch === null) feeder.skipTo(applied.index)
      else feeder.publish(batch)
    }
  }

  /** Null: the entries were compacted. @param proof of the state at `upTo` */
  async #batchAfter(
    index: number,
    upTo: number,
    proof: Pick<BatchHead, 'stateHash' | 'currentAt'> | null,
  ): Promise<SignedBatch | null> {
    const read = await this.#options.node.read(index, upTo, BATCH_BYTES)
    const last = read?.entries.at(-1)
    if (read === null || last === undefined) return null
    const known = (last.index === upTo && proof) || { stateHash: NO_HASH, currentAt: null }
    return signBatch(this.#signer, { after: read.after, last, ...known }, read.entries)
  }

  async #snapshot(atLeast: number): Promise<OpenSnapshot | null> {
    const { node, clock } = this.#options
    const began = clock.now()
    if (!node.hasSnapshot(atLeast)) {
      if (began < this.#buildsPausedUntil) return null
      await node.buildSnapshot().finally(() => {
        const pauseMs = Math.max(BUILD_PAUSE.leastMs, (clock.now() - began) * BUILD_PAUSE.factor)
        this.#buildsPausedUntil = clock.now() + pauseMs
      })
    }
    const file = await node.openSnapshot(atLeast)
    return file && { ...file, ...signSnapshot(this.#signer, file.header) }
  }

  #handOver(): void {
    const { node, ledger, logger } = this.#options
    if (this.#isStopped || this.#isHandingOver || node.status().role !== 'leader') return
    const applied = this.#state()
    if (typeof applied === 'string') return
    const { handovers, voters } = this.#facts
    const edits = handoverEdits(this.#signer, handovers, { index: applied.index, voters })
    if (edits.length === 0) return
    this.#isHandingOver = true
    void ledger
      .change(edits)
      .catch(error =>
        logger.warn(
          { err: error },
          "cannot store the voters' public signing keys in the cluster, so edges may reject changes from a new voter; the leader will try again",
        ),
      )
      .finally(() => {
        this.#isHandingOver = false
      })
  }
}
