import type { Clock } from '../../lib/os/clock.ts'
import { unreachable } from '../../lib/pure/assert.ts'
import type { Histogram } from '../../lib/pure/histogram.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import type { Configuration } from '../../raft/configuration.ts'
import type { Effect, Persist } from '../../raft/inputs-and-effects.ts'
import type { Message } from '../../raft/messages.ts'
import type { NodeId } from '../../raft/types.ts'
import { LogCompacted } from '../log/log-store.ts'
import { type AppliedBatch, Applier } from './applier.ts'
import type { DiskWatch } from './disk-watch.ts'
import type { EngineGuard } from './engine-guard.ts'
import { LogWriter } from './log-writer.ts'
import type { Membership } from './membership.ts'
import { type NodeCounters, Stopwatch } from './metrics.ts'
import type { CoreHandle, NodeOptions } from './node-options.ts'
import type { OldCopyGuard } from './old-copy.ts'
import type { ClientRequests } from './requests.ts'
import type { InstallEffect } from './snapshot-installer.ts'
import { Snapshots } from './snapshots.ts'
import type { StateHashChecker } from './state-hash-checker.ts'

/** How long a notice waits for the next entries, ms. */
const WAIT_MS = 3
/** Notices wait once so many of a series were followed by entries within `WAIT_MS`. */
const STREAK_MIN = 16
/** A longer pause ends the series. A shorter one only counts against it: on a busy host, a client is often a little late. */
const PAUSE_MS = 50
const LATE_PENALTY = 4

/**
 * Sends the empty AppendEntries that tell idle followers a new commit index. They leave after the responses to clients.
 *
 * While writes follow each other closely, the next entries carry the same news a moment later. A notice then waits for
 * them and is dropped, which saves two of the six messages of a write in a cluster of three.
 */
export class CommitNotices {
  readonly #clock: Clock
  readonly #send: (messages: readonly Message[]) => void
  /** at most one for each follower */
  #waiting: Message[] = []
  /** time of the latest notice; null: entries have followed it */
  #addedAt: number | null = null
  #streak = 0
  #cancelWait: (() => void) | null = null

  constructor(clock: Clock, send: (messages: readonly Message[]) => void) {
    this.#clock = clock
    this.#send = send
  }

  add(notice: Message): void {
    this.#drop(notice.to)
    this.#addedAt = this.#clock.now()
    if (this.#waiting.push(notice) > 1) return
    if (this.#streak < STREAK_MIN) this.#clock.immediate(this.#flush)
    // Timers count whole milliseconds, so they may fire up to 1 ms early.
    else this.#cancelWait = this.#clock.after(WAIT_MS + 1, this.#flush)
  }

  /** To be called for every other message of the Raft core. */
  onMessage(message: Message): void {
    if (message.kind !== 'append-entries' || message.entries.length === 0) return
    this.#drop(message.to)
    if (this.#addedAt === null) return
    this.#streak = streakAfter(this.#streak, this.#clock.now() - this.#addedAt)
    this.#addedAt = null
  }

  #drop(follower: NodeId): void {
    if (this.#waiting.length === 0) return
    this.#waiting = this.#waiting.filter(({ to }) => to !== follower)
    if (this.#waiting.length === 0) this.#cancelWait?.()
  }

  readonly #flush = (): void => {
    const notices = this.#waiting
    this.#waiting = []
    if (notices.length > 0) this.#send(notices)
  }
}

function streakAfter(streak: number, gapMs: number): number {
  if (gapMs <= WAIT_MS) return Math.min(streak + 1, 2 * STREAK_MIN)
  return gapMs < PAUSE_MS ? Math.max(0, streak - LATE_PENALTY) : 0
}

/** Parts of the node that are informed about completed effects. */
export interface NodeParts {
  readonly requests: ClientRequests
  readonly membership: Membership
  readonly counters: NodeCounters
  readonly disk: DiskWatch
  readonly stateHashes: StateHashChecker
  readonly oldCopy: OldCopyGuard
  readonly engineGuard?: EngineGuard | undefined
}

/**
 * Carries out the effects that the Raft core returns, and posts their completion back to it. The
 * effects of one event-loop tick are collected and started together by `flush`: one send, one write
 * to the log, one batch for the state machine.
 */
export class EffectRunner {
  readonly #options: NodeOptions<never, unknown>
  readonly #parts: NodeParts
  readonly #core: CoreHandle
  readonly #logWriter: LogWriter
  readonly #applier: Applier
  readonly snapshots: Snapshots
  #outgoing: Message[] = []
  readonly #commitNotices: CommitNotices
  readonly #appliedListeners = new Set<() => void>()

  constructor(options: NodeOptions<never, unknown>, parts: NodeParts, core: CoreHandle) {
    this.#options = options
    this.#parts = parts
    this.#core = core
    const { log, machine, clock, reach = () => {} } = options
    const stopwatch = (into: Histogram) => new Stopwatch(() => clock.now(), into)
    const { persistSeconds, applySeconds } = parts.counters
    const events = {
      onError: core.fail,
      onDurable: (persists: readonly Persist[]) => this.#onDurable(persists),
      onApplied: (batch: AppliedBatch) => this.#onApplied(batch),
      commitStored: () => this.#logWriter.written(),
      engineGuard: parts.engineGuard,
      disk: parts.disk,
      reach,
    }
    this.snapshots = new Snapshots(options, core, install => this.#onInstalled(install))
    this.#commitNotices = new CommitNotices(clock, notices => options.transport.send(notices))
    this.#logWriter = new LogWriter(log, events, stopwatch(persistSeconds))
    this.#applier = new Applier(log, machine, events, stopwatch(applySeconds))
  }

  /** Writes to the log that wait for the running one. */
  get queuedPersists(): number {
    return this.#logWriter.queued
  }

  /** @param configuration active membership before the next entry that is applied */
  start(configuration: Configuration): void {
    this.#applier.start(configuration, this.#options.skippedEntries)
  }

  /** Calls `listener` after each applied batch. @returns removes it */
  onApplied(listener: () => void): () => void {
    this.#appliedListeners.add(listener)
    return () => void this.#appliedListeners.delete(listener)
  }

  perform(effect: Effect): void {
    const { requests } = this.#parts
    switch (effect.kind) {
      case 'send':
        if (effect.lowPriority === true) this.#commitNotices.add(effect.message)
        else {
          this.#commitNotices.onMessage(effect.message)
          this.#outgoing.push(effect.message)
        }
        break
      case 'persist':
        this.#logWriter.submit(effect)
        break
      case 'apply':
        this.#applier.submit(effect)
        break
      case 'load':
        this.#load(effect)
        break
      case 'accepted':
        requests.accepted(effect, this.#options.clock.now())
        break
      case 'unchanged':
        requests.unchanged(effect.id)
        break
      case 'send-snapshot':
        this.snapshots.send(effect)
        break
      case 'install-snapshot':
        this.snapshots.install(effect)
        break
      case 'old-copy':
        this.#parts.oldCopy.onFound(effect, this.#core.fail)
        break
      case 'read-ready':
        requests.readReady(effect, this.#core.state().applied)
        break
      case 'reject':
        requests.rejected(effect)
        break
      default:
        unreachable(effect)
    }
  }

  /** Starts everything that this tick has collected. */
  flush(): void {
    if (this.#outgoing.length > 0) {
      const messages = this.#outgoing
      this.#outgoing = []
      this.#options.transport.send(messages)
    }
    this.#logWriter.writeQueued(this.#core.state().applied)
    // Applying may block this thread, so messages and the write to the log are started first.
    if (this.#applier.hasQueued) queueMicrotask(() => this.#applier.applyQueued())
  }

  /** A resting leader makes a heartbeat and begins a read round at the same moment. The later message does for both. */
  dropRepeatedHeartbeats(): void {
    const last = new Map<string, Message>()
    for (const message of this.#outgoing)
      if (message.kind === 'heartbeat') last.set(message.to, message)
    this.#outgoing = this.#outgoing.filter(
      each => each.kind !== 'heartbeat' || last.get(each.to) === each,
    )
  }

  /** Waits for running work. Queued work is dropped. */
  async drained(): Promise<void> {
    await this.#logWriter.drained()
    await this.#applier.drained()
    await this.snapshots.stop()
  }

  #load({ to, from, upTo, term, bytesMax }: Extract<Effect, { kind: 'load' }>): void {
    const { post, fail } = this.#core
    this.#options.log.read(from, upTo, bytesMax).then(
      entries => post({ kind: 'loaded', to, term, entries }),
      error => {
        // Compacted after the core asked for it. An empty response makes the core send a snapshot.
        if (error instanceof LogCompacted) post({ kind: 'loaded', to, term, entries: [] })
        else fail(error)
      },
    )
  }

  /** The messages leave at once, not in the next tick: other nodes wait for them. */
  #onDurable(persists: readonly Persist[]): void {
    for (const { whenDurable } of persists) {
      if (whenDurable.length > 0) this.#options.transport.send(whenDurable)
    }
    // A receipt covers all writes before it.
    const receipt = persists.at(-1)?.receipt
    if (receipt !== undefined) this.#core.post({ kind: 'persisted', receipt })
  }

  #onApplied({ entries, results, configurations, check, commandBytes }: AppliedBatch): void {
    const last = entries.at(-1)
    if (last === undefined) return
    const configuration = configurations.at(-1) ?? null
    this.#parts.membership.onApplied(configurations)
    // Before the results: if the state hash is wrong, no client may get a result from this node.
    if (check !== null) this.#parts.stateHashes.onCheckApplied(check)
    this.#parts.requests.settleWrites(entries, results)
    this.snapshots.onApplied(commandBytes)
    this.#core.post({ kind: 'applied', position: last.position, configuration })
    for (const listener of this.#appliedListeners) listener()
  }

  /** The skipped entries have no results on this node; everything else is as after an apply. */
  #onInstalled({ header, whenInstalled }: InstallEffect): void {
    const { position } = header
    const configuration = decodeConfiguration(header.configuration)
    this.#applier.onSnapshotInstalled(header.configuration)
    this.#parts.membership.onApplied([configuration])
    this.#parts.requests.onSnapshotInstalled(position.index)
    this.#outgoing.push(...whenInstalled)
    this.#core.post({ kind: 'snapshot-installed', position, configuration })
  }
}
