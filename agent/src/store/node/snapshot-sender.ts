import type { Clock } from '../../lib/os/clock.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { Input } from '../../raft/inputs-and-effects.ts'
import type { Progress } from '../../raft/progress.ts'
import type { State } from '../../raft/state.ts'
import type { LogIndex, NodeId, Term } from '../../raft/types.ts'
import { SnapshotDamage, type SnapshotStore, type StoredSnapshot } from '../log/snapshot-store.ts'
import type { Transport } from '../peers/transport.ts'
import type { FaultPointHook } from './fault-points.ts'
import type { SnapshotCounters } from './metrics.ts'
import type { SnapshotBuilder } from './snapshot-builder.ts'
import { SnapshotTransfer, Throttle } from './snapshot-transfer.ts'

/** A follower has this time, and that of its transfer, to install a snapshot. It gets both again whenever its lag has shrunk. */
const PATIENCE_MS = 60_000
/** A follower that lacks fewer committed entries has caught up. Even the largest ones fit the lag that the compactor allows. */
const LAG_MIN = 128

interface CatchingUp {
  readonly isInstalled: boolean
  /** The follower needs the log after this entry. */
  readonly position: LogIndex
}

interface CatchUp {
  /** of the snapshot */
  readonly position: LogIndex
  readonly patienceMs: number
  until: number
  /** when it was first seen disconnected; null: it was connected at the last check */
  lostAt: number | null
  /** the smallest lag since the installation, in entries */
  leastLag: number
}

/**
 * Followers that have received a snapshot and still need the log after it.
 *
 * A snapshot of 20 GB takes minutes, and the log may grow by more than is kept for a slow follower. If that part were
 * removed, the follower would need the next snapshot, and would never catch up while writes go on.
 */
export class CatchUps {
  readonly #followers = new Map<NodeId, CatchUp>()

  /** @param transfer how long the whole snapshot takes to send, and the time of its end; monotonic ms */
  begin(
    follower: NodeId,
    position: LogIndex,
    transfer: { readonly ms: number; readonly now: number },
  ): void {
    const patienceMs = PATIENCE_MS + transfer.ms
    const until = transfer.now + patienceMs
    const leastLag = Number.POSITIVE_INFINITY
    this.#followers.set(follower, {
      position,
      patienceMs,
      until,
      lostAt: null,
      leastLag,
    })
  }

  /** Forgets followers that have caught up, gain no ground, or are gone. */
  current({ role, commit }: Readonly<State>, now: number): CatchingUp[] {
    const current: CatchingUp[] = []
    for (const [id, catchUp] of this.#followers) {
      const peer = role.kind === 'leader' ? role.progress.get(id) : undefined
      if (peer !== undefined && goesOn(catchUp, peer, commit, now)) {
        const isInstalled = peer.match >= catchUp.position
        current.push({ isInstalled, position: isInstalled ? peer.match : catchUp.position })
      } else this.#followers.delete(id)
    }
    return current
  }
}

/** Notes the follower's progress. @returns whether the log is still kept for it */
function goesOn(
  catchUp: CatchUp,
  { match, reachable }: Progress,
  commit: LogIndex,
  now: number,
): boolean {
  catchUp.lostAt = reachable ? null : (catchUp.lostAt ?? now)
  if (match >= catchUp.position && commit - match < catchUp.leastLag) {
    catchUp.leastLag = commit - match
    catchUp.until = now + catchUp.patienceMs
  }
  return (
    catchUp.leastLag >= LAG_MIN &&
    now < Math.min(catchUp.until, (catchUp.lostAt ?? now) + PATIENCE_MS)
  )
}

/** Limit for all transfers together. It leaves almost half of a gigabit link to clients and to the log. */
const BYTES_PER_SECOND = 64 * 1024 * 1024
/** Pause after a failed transfer, since the Raft core asks for the next one at once. */
const FAILURE_PAUSE_MS = 1_000

export interface SenderOptions {
  readonly self: NodeId
  readonly builder: SnapshotBuilder
  readonly store: SnapshotStore
  readonly transport: Pick<Transport, 'send' | 'sendChunk'>
  readonly clock: Clock
  readonly logger: Logger
  readonly counters: SnapshotCounters
  readonly reach: FaultPointHook
  /** state of the Raft core */
  readonly state: () => Readonly<State>
  readonly post: (input: Input) => void
  readonly bytesPerSecond?: number
}

/** A running transfer. */
interface Transfer {
  readonly to: NodeId
  readonly term: Term
  readonly abort: AbortController
  position: LogIndex | null
  done: Promise<void>
}

/**
 * Sends snapshots to followers that need entries which are no longer in the log. One transfer per
 * follower at a time.
 */
export class SnapshotSender {
  readonly #options: SenderOptions
  readonly #throttle: Throttle
  readonly #transfers = new Map<NodeId, Transfer>()
  readonly #catchUps = new CatchUps()
  #stopped = false

  constructor(options: SenderOptions) {
    this.#options = options
    this.#throttle = new Throttle(options.clock, options.bytesPerSecond ?? BYTES_PER_SECOND)
  }

  /**
   * Sends a snapshot at `atLeast` or later, then the core's `install-snapshot` message, and reports
   * the end to the core. Replaces a running transfer to the same follower, whose end is not
   * reported.
   */
  send(to: NodeId, atLeast: LogIndex): void {
    if (this.#stopped) return
    const before = this.#transfers.get(to)
    before?.abort.abort(
      new Error('a newer snapshot transfer to the same follower has replaced this transfer'),
    )
    const { term } = this.#options.state()
    const abort = new AbortController()
    const transfer: Transfer = { to, term, abort, position: null, done: Promise.resolve() }
    this.#transfers.set(to, transfer)
    transfer.done = (before?.done ?? Promise.resolve())
      .then(() => this.#run(transfer, atLeast))
      .finally(() => {
        if (this.#transfers.get(to) === transfer) this.#transfers.delete(to)
      })
  }

  /** Lowest position of a snapshot that is being built, sent or installed. Null: none. */
  lowestPosition(): LogIndex | null {
    return this.#lowest(({ isInstalled }) => !isInstalled)
  }

  /** The receivers of snapshots need the log after this entry, until they have caught up. Null: there are none. */
  neededAfter(): LogIndex | null {
    return this.#lowest(() => true)
  }

  #lowest(counts: (follower: CatchingUp) => boolean): LogIndex | null {
    const { clock, builder, state } = this.#options
    const arrived = this.#catchUps.current(state(), clock.now()).filter(counts)
    const positions = [builder.buildingPosition(), ...arrived.map(({ position }) => position)]
    for (const { position } of this.#transfers.values()) positions.push(position)
    const known = positions.filter(position => position !== null)
    return known.sort((a, b) => a - b)[0] ?? null
  }

  /** Aborts all transfers. Followers keep what they have received. */
  async stop(): Promise<void> {
    this.#stopped = true
    const running = [...this.#transfers.values()]
    for (const { abort } of running) abort.abort(new Error('the node is stopping'))
    await Promise.all([this.#options.builder.stop(), ...running.map(({ done }) => done)])
  }

  async #run(transfer: Transfer, atLeast: LogIndex): Promise<void> {
    const { to, abort } = transfer
    const { counters, logger, post } = this.#options
    let ok = true
    try {
      abort.signal.throwIfAborted()
      await this.#transfer(transfer, atLeast)
    } catch (error) {
      if (abort.signal.aborted) return
      ok = false
      counters.failed++
      logger.warn(
        { err: error, peer: to },
        'snapshot not sent, so that node stays behind until a later attempt succeeds',
      )
      await this.#pause(abort.signal)
    }
    if (!abort.signal.aborted) post({ kind: 'snapshot-sent', to, ok })
  }

  async #transfer(transfer: Transfer, atLeast: LogIndex): Promise<void> {
    const { self, store, transport, clock, counters, logger } = this.#options
    const { to, term, abort } = transfer
    const began = clock.now()
    const snapshot = await this.#choose(atLeast, abort.signal)
    const { position, bytes } = snapshot.header
    transfer.position = position.index
    const release = store.pin(snapshot.header.id)
    try {
      const isWanted = () => this.#isWanted(transfer, position.index)
      const { signal } = abort
      const parts = { to, snapshot, isWanted, signal, throttle: this.#throttle }
      await new SnapshotTransfer({ ...this.#options, ...parts }).run()
      if (!isWanted()) throw new Error('the follower no longer needs a snapshot from this node')
    } catch (error) {
      if (error instanceof SnapshotDamage) await store.drop(snapshot)
      throw error
    } finally {
      release()
    }
    counters.sent++
    const ms = Math.round(clock.now() - began)
    // This transfer may only have finished an earlier one.
    const wholeMs = Math.max(ms, (1000 * bytes) / BYTES_PER_SECOND)
    this.#catchUps.begin(to, position.index, { ms: wholeMs, now: clock.now() })
    transport.send([{ kind: 'install-snapshot', from: self, to, term, header: snapshot.header }])
    logger.info({ peer: to, position, bytes, ms }, 'snapshot sent')
  }

  async #choose(atLeast: LogIndex, signal: AbortSignal): Promise<StoredSnapshot> {
    const { store, builder } = this.#options
    const isEnough = (stored: StoredSnapshot | null): stored is StoredSnapshot =>
      stored !== null && stored.header.position.index >= atLeast
    // A build that was already running may be too old, so there can be a second one.
    for (let builds = 0; ; builds++) {
      signal.throwIfAborted()
      const newest = store.newest()
      if (isEnough(newest)) return newest
      if (builds === 2) throw new Error(`the state machine has not reached entry ${atLeast} yet`)
      await builder.build()
    }
  }

  /** Whether this node still leads in the same term, and the follower has not caught up from the log. */
  #isWanted({ to, term }: Transfer, position: LogIndex): boolean {
    const state = this.#options.state()
    if (state.role.kind !== 'leader' || state.term !== term) return false
    const peer = state.role.progress.get(to)
    if (peer === undefined) return false
    return peer.match < position || peer.neededSnapshot > 0 || peer.state === 'snapshot'
  }

  #pause(signal: AbortSignal): Promise<void> {
    return new Promise(resolve => {
      const end = () => {
        cancel()
        resolve()
      }
      const cancel = this.#options.clock.after(FAILURE_PAUSE_MS, end)
      signal.addEventListener('abort', end, { once: true })
    })
  }
}
