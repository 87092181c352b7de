/**
 * Keeps the copy of the key-value store in nginx's shared memory up to date, so that nginx can
 * answer reads without the agent. feature.ts starts the filler and has the overview.
 *
 * The filler posts batches (batch.ts): a full copy of all keys, then deltas with the changes of new
 * log entries, and empty deltas as heartbeats. If nginx refuses a batch with 409, it sends its
 * watermark, which says up to which log index its copy is complete.
 */
import { randomUUID } from 'node:crypto'
import type { Clock } from '../../lib/os/clock.ts'
import { type Pause, WakeableTimer } from '../../lib/os/wakeable-timer.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { AcknowledgedWrites } from '../../platform/acknowledged-writes.ts'
import type { CacheResponse } from '../../platform/nginx-memory.ts'
import type { KeyedRow } from '../../store/api/kv/row.ts'
import {
  type AcceptedBatchResponse,
  type Batch,
  type BatchHeader,
  buildDelta,
  CACHE_FORMAT,
  encodeBatch,
  fullCopyBatches,
  isCachedKey,
  PARTIAL_FORMAT,
  parseWatermark,
} from './batch.ts'
import type { LostWrites } from './lost-writes.ts'
import { type MemoryState, Overflow } from './overflow.ts'
import { encodeKey, NOTHING_PUBLIC } from './rows.ts'
import type { CacheSource, EntryChange } from './source.ts'
import type { MemoryReadsState, MemoryReadsStatus } from './status.ts'

export interface FillerOptions {
  readonly header: BatchHeader
  readonly source: CacheSource
  /**
   * Sends a batch to nginx. The function must have a timeout that is longer than an nginx worker
   * needs to write a batch.
   */
  readonly post: (body: string) => Promise<CacheResponse>
  /**
   * nginx must not answer from a copy that lacks an acknowledged write. This object decides when
   * nginx has to read the index of the last such write from the agent's file.
   */
  readonly acknowledged?: AcknowledgedWrites | null | undefined
  /**
   * `raft-nginx takeover`, in which one voter continues alone, can lose an acknowledged write. nginx would then wait
   * for ever for its copy to include that write. This object ends the wait.
   */
  readonly lostWrites?: LostWrites
  readonly clock: Clock
  readonly logger: Logger
  /**
   * The minimum time in ms until the next full copy, after one that did not fit into nginx's
   * memory. The default is 30,000.
   */
  readonly fullRetryMs?: number
}

/**
 * The interval of heartbeats. It is also the precision of the data's age that nginx reports to
 * clients.
 */
const HEARTBEAT_MS = 250
/** The minimum pause between two deltas. Changes that arrive during the pause share one batch. */
const GAP_MS = 5
/**
 * Replaces `GAP_MS` while the store is busy, because each request to nginx costs as much CPU time
 * as dozens of changes.
 */
const BUSY_GAP_MS = 25
/** Replaces `BUSY_GAP_MS` after a delta without keys, as in a flood of a state machine's commands. */
const KEYLESS_GAP_MS = 100
/**
 * The store counts as busy once `BUSY_ENTRIES_MIN` log entries in a row have come at a rate above
 * `BUSY_ENTRIES_PER_MS`.
 */
const BUSY_ENTRIES_MIN = 16
const BUSY_ENTRIES_PER_MS = 0.15
/** nginx counts as stuck after this number of batches in a row without a response. */
const MISSED_MAX = 3
/** A warning is logged if a smaller share of nginx's memory is free. */
const FREE_SHARE_MIN = 0.2

/** What the filler knows about nginx's copy. */
type CopyState =
  | { readonly kind: 'unknown' }
  /** A full copy has to be sent. */
  | { readonly kind: 'unusable' }
  /**
   * The copy holds the state after the log entry `index`. If `next` is greater, nginx has also
   * applied a part of the changes up to `next`.
   */
  | { readonly kind: 'valid'; readonly index: number; readonly next: number }

/**
 * Sends one batch at a time. The next step depends on what is known about nginx's copy:
 *
 * - `unknown`: send a heartbeat. The copy is `valid` if nginx accepts it or responds with a usable
 *   watermark, and otherwise `unusable`.
 * - `unusable`: send a full copy, after which the copy is `valid`.
 * - `valid`: send the next delta. Without a response, the copy is `unknown` again.
 *
 * If not all keys fit, the same steps keep a partial copy of the keys that clients read
 * (overflow.ts).
 */
export class CacheFiller {
  readonly #options: FillerOptions
  readonly #timer: WakeableTimer
  #copy: CopyState = { kind: 'unknown' }
  /**
   * The last `knownAt` that a delta has sent: the latest time, in Unix ms, at which nginx's copy is
   * known to have been up to date.
   */
  #knownAt = 0
  /**
   * The access rules say which keys are public, that is, readable without a token. A batch carries
   * them in `open`. This field is the version of the access rules that nginx has. While it is null,
   * nginx may have no access rules, and then answers no reads itself.
   */
  #accessVersion: number | null = null
  /** The state of the partial copy, or null as long as all keys fit into nginx's memory. */
  #overflow: Overflow | null = null
  #state: MemoryReadsState = 'starting'
  #counts = { batches: 0, copies: 0, free: 0, capacity: 0, missed: 0 }
  /** Only the first failed batch is retried at once. The flag is reset when a batch is accepted. */
  #hasRetriedAtOnce = false
  #hasWarnedOfMemory = false
  #gapMs = GAP_MS
  #busyEntries = 0
  /** The time of the last delta, in monotonic ms. */
  #lastDeltaAt = 0
  #isStopped = false
  #running: Promise<void> | null = null

  constructor(options: FillerOptions) {
    this.#options = options
    this.#timer = new WakeableTimer(options.clock)
  }

  start(): void {
    // A new log entry wakes the filler, unless nginx holds a partial copy without any key.
    const onApplied = () => this.#overflow?.keys.isEmpty === true || this.#timer.wake()
    const stopListening = this.#options.source.onApplied(onApplied)
    this.#running = this.#run().finally(stopListening)
  }

  /** Resolves when the last batch has been answered. nginx keeps its copy, which grows older from then on. */
  async stop(): Promise<void> {
    this.#isStopped = true
    this.#timer.wake()
    await this.#running
  }

  /**
   * Stops and empties nginx's copy, because this node's data may be wrong. All reads then go to the agent, which
   * refuses them.
   */
  async stopAndClear(): Promise<void> {
    await this.stop()
    this.#overflow = null
    const last = this.#options.source.lastApplied()
    const isCleared = await this.#send({ kind: 'reset', copy: randomUUID(), from: last, to: last })
    if (!isCleared) {
      this.#options.logger.error(
        {},
        "memory reads: the keys in nginx's memory could not be cleared, so nginx may still serve wrong data. Restart nginx",
      )
    }
  }

  /**
   * Called when the agent has answered a `?stale` read that nginx could not answer from its copy.
   * With a partial copy, the key is added to the next batch.
   */
  onStaleRead(row: Pick<KeyedRow, 'key' | 'value'>): void {
    // `header.only` lists the prefixes of the keys that are copied.
    if (this.#overflow === null || !isCachedKey(encodeKey(row.key), this.#options.header.only))
      return
    if (this.#overflow.keys.want(row)) this.#timer.wake()
  }

  status(): MemoryReadsStatus {
    const index = this.#copy.kind === 'valid' && this.#overflow === null ? this.#copy.index : null
    const { only } = this.#options.header
    return { state: this.#state, index, only, ...this.#counts }
  }

  async #run(): Promise<void> {
    while (!this.#isStopped) {
      const pause = await this.#step().catch((error: unknown) => this.#pauseAfterError(error))
      await this.#timer.pause(pause)
    }
  }

  /**
   * Handles an error of a step, and returns the pause before the next attempt. The error must not
   * end the agent, because it does little harm: nginx's copy grows older, and reads go to the
   * agent.
   */
  #pauseAfterError(error: unknown): Pause {
    this.#copy = { kind: 'unknown' }
    // The error may only mean that the node has stopped serving reads, as in a quarantine. The next
    // step then sets the state `withheld`, so do not blame nginx.
    if (this.#options.source.isTrusted()) this.#setState('unreachable', messageOf(error))
    return { minMs: HEARTBEAT_MS, maxMs: HEARTBEAT_MS }
  }

  /** Returns how long to wait before the next step. A newly applied entry ends the wait early. */
  async #step(): Promise<Pause> {
    if (!this.#options.source.isTrusted()) {
      await this.#clearWhileUntrusted()
      return { minMs: HEARTBEAT_MS, maxMs: HEARTBEAT_MS }
    }

    // If nginx holds a partial copy, switch back to a full copy when all keys may fit again. Otherwise, start a new
    // partial copy if the current one is full and old. `unusable` triggers either one below.
    const memory = this.#memoryState()
    if (this.#overflow?.mayFit(memory)) {
      this.#overflow = null
      this.#copy = { kind: 'unusable' }
    } else if (this.#overflow?.isOutdated(memory.now)) this.#copy = { kind: 'unusable' }

    switch (this.#copy.kind) {
      case 'unknown':
        await this.#probe()
        break
      case 'unusable':
        await (this.#overflow ? this.#sendEmptyCopy(this.#overflow) : this.#sendFullCopy())
        break
      default:
        await this.#sendDelta(this.#copy)
    }
    return this.#pauseAfterStep()
  }

  #pauseAfterStep(): Pause {
    switch (this.#state) {
      case 'unreachable':
      case 'stuck':
        return this.#pauseAfterFailure()
      default: {
        const copy = this.#copy
        const isBehind = copy.kind === 'valid' && copy.index < this.#options.source.lastApplied()
        const isIdle = this.#overflow?.keys.isEmpty || (copy.kind === 'valid' && !isBehind)
        return { minMs: this.#gapMs, maxMs: isIdle ? HEARTBEAT_MS : 2 * GAP_MS }
      }
    }
  }

  /**
   * Returns the pause after a failed batch. The usual cause is a reload of nginx, which closes the
   * connection, and a new connection works at once. So the first retry follows almost immediately.
   * Further retries wait for `HEARTBEAT_MS`.
   */
  #pauseAfterFailure(): Pause {
    const ms = this.#hasRetriedAtOnce ? HEARTBEAT_MS : GAP_MS
    this.#hasRetriedAtOnce = true
    return { minMs: ms, maxMs: ms }
  }

  /**
   * Empties nginx's copy while the node serves no reads, so that nginx does not serve them either.
   */
  async #clearWhileUntrusted(): Promise<void> {
    if (this.#state === 'withheld') return
    this.#overflow = null
    const last = this.#options.source.lastApplied()
    const isCleared = await this.#send({ kind: 'reset', from: last, to: last })
    this.#copy = { kind: 'unusable' }
    if (isCleared) this.#setState('withheld', 'this node is quarantined or waits for a snapshot')
  }

  /** Sends a heartbeat. nginx accepts it if its copy is up to date, and answers with its watermark otherwise. */
  async #probe(): Promise<void> {
    const last = this.#options.source.lastApplied()
    const { open } = this.#options.source.publicAccess()
    await this.#send({ kind: 'delta', from: last, to: last, knownAt: this.#lastUpToDateAt(), open })
  }

  /** Sends the changes since `index`, the state that nginx has. */
  async #sendDelta({ index, next }: Extract<CopyState, { kind: 'valid' }>): Promise<void> {
    const { source, header } = this.#options
    // The agent was restarted and has not applied the log up to nginx's state yet.
    if (source.lastApplied() < next) return

    // A partial copy also gets the rows of the keys that clients have newly read.
    const newlyReadRows = (await this.#overflow?.keys.admit(source)) ?? []
    const last = source.lastApplied()
    const entries = this.#changesAfter(index)
    if (entries === null) {
      this.#copy = { kind: 'unusable' }
      return
    }

    // The newly read rows have their current values, which may be newer than `index`. So a delta
    // that includes them must contain all entries up to `last`, and must not end early.
    const all =
      newlyReadRows.length === 0 ? entries : [{ index, changes: newlyReadRows }, ...entries]
    const atLeast = newlyReadRows.length === 0 ? next : last + 1
    const { to, parts } = buildDelta(all, header.only, { last, atLeast })

    const busyGapMs = parts.some(ops => ops.length > 0) ? BUSY_GAP_MS : KEYLESS_GAP_MS
    this.#adjustGap(to - index, to === last ? busyGapMs : GAP_MS)
    if (to === last) this.#knownAt = this.#lastUpToDateAt()
    const knownAt = this.#knownAt

    const access = source.publicAccess()
    // `access` holds the access rules as of `last`, but a delta that reaches the size limit may end at an earlier
    // entry. If the rules have changed in between, they could expose a value that was still private at that entry. So
    // nothing is public until nginx has reached `last`.
    const isAccessValid = to === last || access.version === this.#accessVersion
    const open = isAccessValid ? access.open : NOTHING_PUBLIC
    for (const [position, ops] of parts.entries()) {
      const more = position < parts.length - 1
      if (!(await this.#send({ kind: 'delta', from: index, to, knownAt, open, ops, more }))) return
    }
    this.#accessVersion = isAccessValid ? access.version : null
  }

  /**
   * Lengthens the pause between deltas while log entries come fast.
   * @param busyGapMs the longer pause. It stays short if the delta was full and further entries are waiting
   */
  #adjustGap(entries: number, busyGapMs: number): void {
    const now = this.#options.clock.now()
    const isFast = entries > BUSY_ENTRIES_PER_MS * (now - this.#lastDeltaAt)
    this.#lastDeltaAt = now
    this.#busyEntries = isFast ? this.#busyEntries + entries : 0
    this.#gapMs = this.#busyEntries >= BUSY_ENTRIES_MIN ? busyGapMs : GAP_MS
  }

  /** Returns the changes to send, or null if nginx's copy cannot be continued from this index. */
  #changesAfter(index: number): readonly EntryChange[] | null {
    const keys = this.#overflow?.keys
    // With a partial copy, only the changes of the keys in that copy are sent. `onConfirmed` returns false if a delayed
    // batch has reverted nginx's copy to an index at which it may hold keys that the filler no longer tracks.
    if (keys?.onConfirmed(index) === false) return null
    if (keys?.isEmpty) return []
    const entries = this.#options.source.changesAfter(index)
    return entries && (keys?.filter(entries) ?? entries)
  }

  #memoryState(): MemoryState {
    const { clock, source } = this.#options
    return { now: clock.now(), deletions: source.deletions(), capacity: this.#counts.capacity }
  }

  /** Starts a partial copy, which is empty until clients read keys. */
  async #sendEmptyCopy(overflow: Overflow): Promise<void> {
    const { clock, source } = this.#options
    overflow.renew(clock.now())
    const common = { copy: overflow.epoch, from: source.lastApplied(), to: source.lastApplied() }
    if (await this.#send({ kind: 'reset', ...common }))
      await this.#send({ kind: 'last', ...common, part: 1 })
  }

  async #sendFullCopy(): Promise<void> {
    const { source, header } = this.#options
    const options = { id: randomUUID(), knownAt: () => this.#lastUpToDateAt() }
    for await (const part of fullCopyBatches(source, header.only, options)) {
      if (this.#isStopped || !(await this.#send(part))) return
    }
  }

  /**
   * Returns the latest time, in Unix ms, at which this node's data is known to have been up to
   * date. Returns 0 if no such time is known.
   */
  #lastUpToDateAt(): number {
    const stalenessMs = this.#options.source.stalenessMs()
    return stalenessMs === null ? 0 : Math.floor(this.#options.clock.wallMs() - stalenessMs)
  }

  /** Returns whether nginx has accepted the batch. */
  async #send(given: Partial<Batch> & Pick<Batch, 'kind' | 'from' | 'to'>): Promise<boolean> {
    const defaults = { copy: '', part: 0, more: false, knownAt: 0, open: NOTHING_PUBLIC, ops: [] }
    const { acknowledged, clock, lostWrites, post } = this.#options
    const mustReadFile = acknowledged?.needsFile(clock.now(), given.from) ?? false
    const lostWriteFields = lostWrites?.fieldsFor(given)
    const batch: Batch = {
      ...this.#header(),
      ...defaults,
      ...given,
      ...lostWriteFields,
      noted: mustReadFile,
    }

    const response = await post(encodeBatch(batch))

    if (response.kind !== 'answer' || response.status !== 200) acknowledged?.onResponse(false)
    if (response.kind !== 'answer') {
      this.#onNoAnswer(response)
      return false
    }
    this.#counts.missed = 0
    return this.#onAnswer(batch, response)
  }

  #header(): BatchHeader & Pick<Batch, 'format'> {
    const { header } = this.#options
    if (this.#overflow === null) return { ...header, format: CACHE_FORMAT }
    return { ...header, format: PARTIAL_FORMAT, epoch: this.#overflow.epoch }
  }

  #onNoAnswer(response: Exclude<CacheResponse, { kind: 'answer' }>): void {
    this.#copy = { kind: 'unknown' }
    this.#counts.missed += 1
    const isStuck = response.kind === 'timeout' && this.#counts.missed >= MISSED_MAX
    const why = response.kind === 'timeout' ? 'no response' : response.why
    this.#setState(isStuck ? 'stuck' : 'unreachable', why)
  }

  #onAnswer(batch: Batch, { status, body }: Extract<CacheResponse, { kind: 'answer' }>): boolean {
    if (status === 200) {
      this.#onAccepted(batch, body)
      return true
    }
    if (status === 409 && batch.kind === 'reset') {
      // nginx refuses a reset only if its scripts do not know the batch's format.
      this.#copy = { kind: 'unusable' }
      this.#setState('unreachable', 'nginx runs scripts of another version: reload nginx')
    } else if (status === 409) {
      this.#copy = this.#copyStateFromWatermark(body)
      if (this.#copy.kind === 'valid') this.#hasRetriedAtOnce = false
    } else if (status === 507) {
      // nginx's memory is full, so switch to a partial copy.
      this.#copy = { kind: 'unusable' }
      this.#counts.capacity = (JSON.parse(body) as { capacity?: number }).capacity ?? 0
      this.#overflow ??= new Overflow(
        this.#memoryState(),
        batch.kind !== 'delta',
        this.#options.fullRetryMs,
      )
      this.#setState('full', body)
    } else {
      this.#copy = { kind: 'unknown' }
      this.#setState('unreachable', `status ${status}: ${body}`)
    }
    return false
  }

  #onAccepted(batch: Batch, body: string): void {
    const { kind, from, to, more } = batch
    this.#counts.batches += 1
    const result = JSON.parse(body) as AcceptedBatchResponse
    this.#options.lostWrites?.onAccepted(batch, result.pending ?? 0)
    this.#options.acknowledged?.onResponse(result.noted === true)
    this.#checkMemory(result)
    if (kind === 'reset' && this.#overflow === null) {
      this.#counts.copies += 1
      this.#setState('copying', '')
    }
    // A full copy is valid only after its `last` batch.
    if (kind !== 'delta' && kind !== 'last') return
    this.#copy = { kind: 'valid', index: more ? from : to, next: to }
    this.#hasRetriedAtOnce = false
    this.#setState(this.#overflow === null ? 'following' : 'full', '')
  }

  #checkMemory({ free, capacity }: { readonly free: number; readonly capacity: number }): void {
    this.#counts.free = free
    this.#counts.capacity = capacity
    const isLow = free < capacity * FREE_SHARE_MIN
    if (isLow && !this.#hasWarnedOfMemory) {
      this.#options.logger.warn(
        { free, capacity },
        'memory reads: less than 20 % of nginx’s memory is free. Generate nginx’s configuration again with a larger --edge-reads size',
      )
    }
    this.#hasWarnedOfMemory = isLow
  }

  /**
   * Decides from the watermark in a 409 answer whether nginx's copy can be continued. The copy must be of the same
   * store (`epoch`) and complete (`whole`), and this node must still have all changes after the watermark's index
   * (`feedStart`).
   */
  #copyStateFromWatermark(body: string): CopyState {
    const watermark = parseWatermark(body)
    const { source } = this.#options
    if (
      watermark?.epoch !== this.#header().epoch ||
      !watermark.whole ||
      watermark.index < source.feedStart()
    ) {
      return { kind: 'unusable' }
    }
    if (this.#options.lostWrites?.isBeyondLog(watermark.next)) return { kind: 'unusable' }
    return { kind: 'valid', index: watermark.index, next: watermark.next }
  }

  #setState(state: MemoryReadsState, why: string): void {
    if (state === this.#state) return
    this.#state = state
    const { logger } = this.#options
    const fields = { state, why, ...this.#counts }
    const isWorking = state === 'following' || state === 'copying'
    logger[isWorking ? 'info' : 'warn'](fields, `memory reads: ${state}`)
  }
}
