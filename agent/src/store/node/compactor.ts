import type { Logger } from '../../lib/pure/logger.ts'
import type { State } from '../../raft/state.ts'
import { asLogIndex, type LogIndex, type LogPosition, ZERO_POSITION } from '../../raft/types.ts'
import type { StateMachine } from '../../sdk/engine/state-machine.ts'
import { type LogStore, termAt } from '../log/log-store.ts'
import type { SnapshotStore } from '../log/snapshot-store.ts'
import type { Transport } from '../peers/transport.ts'
import type { FaultPointHook } from './fault-points.ts'
import type { CompactionSettings, CoreHandle } from './node-options.ts'
import type { SnapshotBuilder } from './snapshot-builder.ts'

/** How far the leader's log has reached one follower. */
export interface FollowerProgress {
  /** Last entry that the follower is known to hold. */
  readonly match: LogIndex
  /** Connected now. Nothing is kept for a disconnected follower: it will get a snapshot. */
  readonly isLive: boolean
  /** Size of the log entries after `match`. */
  readonly lagBytes: number
}

export interface CompactionInput {
  /** Last entry that was removed already. */
  readonly base: LogIndex
  /** Last entry that a power loss cannot take from the state machine (rule E5). */
  readonly durable: LogIndex
  readonly followers: readonly FollowerProgress[]
  /** The receiver of a snapshot needs the entries after this one; null: there is none. */
  readonly sentSnapshot: LogIndex | null
  /** Size of the log entries after an index. */
  readonly bytesAfter: (index: LogIndex) => number
}

export interface CompactionLimits {
  /**
   * Entries kept although they could be removed, for followers that lag a little
   * (`log.trailing_logs`). Fewer are kept if they are larger than `TRAILING_ENTRY_BYTES` on average.
   */
  readonly trailing: number
  /** A live follower that lags by more than this gets a snapshot instead of the log. */
  readonly followerBytesMax: number
  /**
   * Minimum number of entries removed at once (`snapshot.snapshot_threshold`): each compaction
   * costs a write. Fewer are removed if they fill a segment file.
   */
  readonly threshold: number
}

/** So the 10,240 trailing entries of the default take at most 160 MiB, however large values are. */
const TRAILING_ENTRY_BYTES = 16 * 1024
/** Size of a log segment. */
const SEGMENT_BYTES = 64 * 1024 * 1024

/**
 * Decides up to which entry the log can be removed now; null: too few entries. The result is never
 * above `durable`, whatever the followers and limits are.
 */
export function compactionTarget(
  { base, durable, followers, sentSnapshot, bytesAfter }: CompactionInput,
  { trailing, followerBytesMax, threshold }: CompactionLimits,
): LogIndex | null {
  let unneeded: number = sentSnapshot === null ? durable : Math.min(durable, sentSnapshot)
  for (const { match, isLive, lagBytes } of followers) {
    if (isLive && lagBytes <= followerBytesMax) unneeded = Math.min(unneeded, match)
  }
  if (unneeded <= base) return null
  const bytesMax = bytesAfter(asLogIndex(unneeded)) + trailing * TRAILING_ENTRY_BYTES
  const from = Math.max(base, unneeded - trailing)
  const index = lowestIndex(from, unneeded, at => bytesAfter(at) <= bytesMax)
  if (index === base) return null
  const isEnough =
    index - base >= threshold || bytesAfter(base) - bytesAfter(index) >= SEGMENT_BYTES
  return isEnough ? index : null
}

/**
 * The lowest index in `from`..`end` that meets `condition`.
 * @param condition true for `end`, and for all indexes after the lowest one
 */
function lowestIndex(from: number, end: number, condition: (index: LogIndex) => boolean): LogIndex {
  let low = from
  let high = end
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    if (condition(asLogIndex(middle))) high = middle
    else low = middle + 1
  }
  return asLogIndex(high)
}

export interface CompactorOptions {
  readonly log: LogStore
  readonly machine: StateMachine<never, unknown>
  readonly store: SnapshotStore
  readonly builder: SnapshotBuilder
  readonly transport: Pick<Transport, 'links'>
  readonly settings: CompactionSettings
  readonly logger: Logger
  readonly reach: FaultPointHook
  readonly core: CoreHandle
  /** See `SnapshotSender.neededAfter`. */
  readonly lowestSentSnapshot: () => LogIndex | null
}

/** Maximum lag of a follower that is still served from the log. */
const FOLLOWER_BYTES_MAX = 256 * 1024 * 1024

/** Removes old entries from the log when the state machine holds them durably (rule E5) and no follower needs them. */
export class Compactor {
  readonly #options: CompactorOptions
  /** Monotonic time of the next check; null before the first tick. */
  #dueAt: number | null = null
  /** Bytes of commands applied since the last check. */
  #bytes = 0
  #compactions = 0
  #running: Promise<void> | null = null

  constructor(options: CompactorOptions) {
    this.#options = options
  }

  /** Number of compactions since the start. */
  get compactions(): number {
    return this.#compactions
  }

  /** @param bytes size of the commands that were applied */
  onApplied(bytes: number): void {
    this.#bytes += bytes
  }

  /**
   * Starts a check if one is due: at each interval, and at once when a segment was filled.
   * @param now monotonic ms
   */
  tick(now: number): void {
    const { settings, core } = this.#options
    this.#dueAt ??= now + settings.intervalMs
    if (now < this.#dueAt && this.#bytes < SEGMENT_BYTES) return
    if (!settings.enabled || this.#running !== null || mustKeepLog(core.state())) return
    this.#dueAt = now + settings.intervalMs
    this.#bytes = 0
    this.#running = this.#compact().then(
      () => {
        this.#running = null
      },
      // `#running` stays set: after a failure neither log nor state machine is touched again.
      error => core.fail(error),
    )
  }

  /** Resolves when no compaction is running. */
  async drained(): Promise<void> {
    await this.#running
  }

  async #compact(): Promise<void> {
    const { log, reach, core } = this.#options
    const base = this.#baseFor(await this.#makeDurable())
    if (base === null) return
    reach('compact:before')
    // The core must know first: otherwise it could ask for entries that are gone.
    core.post({ kind: 'compacted', base })
    reach('compact:posted')
    await log.compact(base)
    reach('compact:after')
    this.#compactions++
  }

  /** Makes the applied entries durable. @returns the last entry that a crash cannot take back */
  async #makeDurable(): Promise<LogPosition> {
    const { machine, reach } = this.#options
    if (machine.storage === 'memory') return this.#storeSnapshot()
    reach('checkpoint:before')
    const durable = await machine.checkpoint()
    reach('checkpoint:after')
    return durable
  }

  /**
   * A state machine in memory is rebuilt from its newest snapshot and the log after it. If no
   * snapshot can be stored, the log stays as it is.
   */
  async #storeSnapshot(): Promise<LogPosition> {
    const { machine, store, builder, settings, logger } = this.#options
    const stored = store.newest()?.header.position ?? ZERO_POSITION
    if (machine.applied().index - stored.index < settings.threshold) return stored
    try {
      return (await builder.build()).header.position
    } catch (error) {
      logger.warn(
        { err: error },
        'cannot store a snapshot; the log is not compacted and keeps growing. Check the disk of raft_dir',
      )
      return stored
    }
  }

  #baseFor(durable: LogPosition): LogPosition | null {
    const { log, settings, core, lowestSentSnapshot } = this.#options
    const state = core.state()
    if (mustKeepLog(state)) return null
    const found = log.state()
    const { index: base } = found.base
    const index = compactionTarget(
      {
        base,
        // The state machine may be ahead of what the core has been told.
        durable: asLogIndex(Math.min(durable.index, state.applied)),
        followers: [...this.#followers(state, base), ...this.#reader(base)],
        sentSnapshot: lowestSentSnapshot(),
        bytesAfter: index => log.bytesAfter(index),
      },
      { ...settings, followerBytesMax: FOLLOWER_BYTES_MAX },
    )
    const term = index === null ? null : termAt(found, index)
    return index === null || term === null ? null : { index, term }
  }

  /** Whoever reads the log outside of Raft counts like a live follower, so it may lag as far. */
  #reader(base: LogIndex): readonly FollowerProgress[] {
    const { log, settings } = this.#options
    const after = settings.reader?.needsAfter ?? null
    if (after === null) return []
    const match = asLogIndex(Math.min(Math.max(after, base), log.state().last.index))
    return [{ match, isLive: true, lagBytes: log.bytesAfter(match) }]
  }

  #followers({ role }: Readonly<State>, base: LogIndex): readonly FollowerProgress[] {
    if (role.kind !== 'leader') return []
    const { log, transport } = this.#options
    const links = transport.links().filter(({ connected }) => connected)
    const connected = new Set(links.map(({ peer }) => peer))
    return [...role.progress].map(([id, { match, state }]) => {
      const isLive = connected.has(id)
      if (match >= base) return { match, isLive, lagBytes: log.bytesAfter(match) }
      // The follower's position is not known yet, or it gets a snapshot, which `lowestSentSnapshot` accounts for.
      const lagBytes = log.bytesAfter(base)
      return { match: base, isLive: isLive && state !== 'snapshot', lagBytes }
    })
  }
}

/** True while a snapshot replaces the log, or while this node is quarantined and its files are evidence. */
function mustKeepLog({ install, needsSnapshot, quarantined }: Readonly<State>): boolean {
  return install !== null || needsSnapshot || quarantined
}
