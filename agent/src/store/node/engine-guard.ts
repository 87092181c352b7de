/**
 * Guards a node that runs an attached engine (`--machine`). From feature level 7 on, a `check` entry can ask for the engine's
 * state. The leader decides which ones do, so all nodes hash at the same entries.
 *
 *     start ── same code as before ───────────────────────────────────────────────────▶ trusted
 *       └─ changed ── catches up ── no command was applied ───────────────────────────▶ trusted
 *                         └─ withholds its state, and asks the leader for a check ─┬──▶ trusted
 *                                                   (attached/states.ts)     └──▶ quarantine
 *
 * What must never happen: a client has reserved a seat for "batman". n2 is killed, starts with code that writes names in
 * capitals, and applies the entry again. Its results are those of the others, but it tells the client "BATMAN".
 */
import { createHash } from 'node:crypto'
import { votersOf } from '../../raft/configuration.ts'
import type { LogIndex, NodeId } from '../../raft/types.ts'
import type { CommittedEntry } from '../../sdk/engine/state-machine.ts'
import type { EngineStatus } from '../api/node-api.ts'
import { NOTICE } from '../api/notices.ts'
import type { AttachedEngine, CodeRecordStore } from '../engines/attached/attached-engine.ts'
import { type Computed, type EngineState, judgeChangedEngine } from '../engines/attached/states.ts'
import { everyVoter } from './divergence.ts'
import type { CoreHandle, NodeOptions } from './node-options.ts'

/** From this feature level on, members compare their engines' states at `check` entries. Those are also written below the floor. */
const STATES_LEVEL = 7
/** Regular comparisons are at least so many times as far apart as a snapshot takes. */
const REGULAR_GAP = 100
/** The same for those that a changed engine asks for. */
const REQUESTED_GAP = 5
/** Within this time the leader has sent a new commit index: see `CommitNotices` in effects.ts. */
const COMMIT_NOTICE_MS = 5
const ASK_MS = 250
/** Time until a node asks again after a comparison that has decided nothing. */
const ASK_AGAIN_MS = 2_000
/** How long a changed engine waits for the reports of all voters. */
const REPORTS_WAIT_MS = 5_000
/** How long a request waits for the comparison. */
const REQUEST_WAIT_MS = 2_000
/** A changed engine campaigns after so many election timeouts without a leader: all may have changed, and a check needs a leader. */
const CAMPAIGN_AFTER_TIMEOUTS = 3

const NOT_COMPARED =
  'not serving yet: it has applied commands with an engine that is new to it, and its state must first be compared with that of the other nodes'
const RESTORE_DIFFERS =
  "after restore, the state machine's snapshot differs from the restored one, so this node's state is not compared with the others"
const UNSTABLE =
  "the state machine's snapshots have differed after the same commands, so this node's state is not compared with the others. If it is not deterministic, this node may have other data"

export class EngineGuard {
  readonly #engine: AttachedEngine
  readonly #options: NodeOptions<never, unknown>
  readonly #core: CoreHandle
  /** whether the node has applied all that was committed when it found the leader */
  readonly #isCurrent: () => boolean
  readonly #record: CodeRecordStore
  readonly #waiting = new Set<() => void>()
  #isTrusted = false
  /** the record names other code */
  #hasChanged = false
  #hasNewFormat = false
  #restoreDiffers = false
  /** see `CodeRecord` for these two */
  #isInherited = false
  #isUnstable = false
  #hasOnlyCaughtUp = false
  #hasAppliedCommands = false
  #hadUnappliedEntries = false
  #isCheckRequested = false
  /** monotonic ms, as are the following */
  #leaderSeenAt = 0
  #proposedAt = Number.NEGATIVE_INFINITY
  #askAt = 0
  #firstReportAt = Number.POSITIVE_INFINITY

  constructor(
    engine: AttachedEngine,
    options: NodeOptions<never, unknown>,
    core: CoreHandle,
    isCurrent: () => boolean,
  ) {
    this.#engine = engine
    this.#options = options
    this.#core = core
    this.#isCurrent = isCurrent
    this.#record = engine.openRecord(options.logger)
    const logError = engine.openErrorLog(options.logger)
    engine.memory?.supervise({
      // So the earlier code can be put back.
      mayStore: () => this.#isTrusted,
      onRestored: isUnchanged => this.#onRestored(isUnchanged),
      onError: (method, error) => logError(error, `an error in ${method} of the state machine`),
    })
  }

  get status(): EngineStatus {
    const snapshotProblem = this.#engine.memory?.snapshotError ?? this.#whyIncomparable
    return { withheld: this.withheld, snapshotProblem }
  }

  get #whyIncomparable(): string | null {
    if (this.#restoreDiffers && !this.#hasChanged) return RESTORE_DIFFERS
    return this.#isUnstable ? UNSTABLE : null
  }

  /** Why no client may see the state; null if clients may. */
  get withheld(): string | null {
    const restoreError = this.#engine.memory?.restoreError ?? null
    if (restoreError !== null) return `not serving: ${restoreError}. Fix the engine, and restart`
    return !this.#isTrusted && this.#hasAppliedCommands ? NOT_COMPARED : null
  }

  /** Call it after the state machine was opened, and before the Raft core gets its first input. */
  async start(): Promise<void> {
    const { log, checkIntervalMs } = this.#options
    const { applied, configuration } = this.#core.state()
    const record = await this.#record.read()
    const isSame = record?.digest === this.#engine.digest
    this.#hasChanged = record !== null && !isSame
    this.#hasNewFormat ||= record?.hasNewFormat === true
    this.#hasOnlyCaughtUp = record?.isClosed ?? false
    this.#hadUnappliedEntries = log.state().last.index > applied
    const isOfOlderRelease =
      record === null && applied > 0 && configuration.featureLevel < STATES_LEVEL
    this.#isInherited = isOfOlderRelease || (isSame && record.isInherited)
    // Otherwise `restore` could not tell such an engine from one with a new format.
    this.#isUnstable = this.#hasChanged && record?.isUnstable === true
    if (isSame || isOfOlderRelease || checkIntervalMs === 0) this.#trust()
    else if (record !== null) void this.#record.write({ ...record, digest: '' })
    await this.#record.drained()
    this.#leaderSeenAt = this.#now()
    this.#restrainCore()
  }

  /** Call it after the state machine was closed. */
  async stop(): Promise<void> {
    if (this.#isTrusted) this.#save(this.#engine.memory?.isStored ?? false)
    await this.#record.drained()
  }

  /** Resolves when the comparison has ended, or after a moment. */
  async awaitComparison(): Promise<void> {
    if (this.withheld !== NOT_COMPARED || this.#core.state().quarantined) return
    await new Promise<void>(resolve => {
      const end = (): void => {
        this.#waiting.delete(end)
        cancel()
        resolve()
      }
      const cancel = this.#options.clock.after(REQUEST_WAIT_MS, end)
      this.#waiting.add(end)
    })
  }

  beforeApply(entries: readonly CommittedEntry[]): void {
    this.#hasAppliedCommands ||= entries.some(({ command }) => command !== null)
  }

  /** The state at the check that was just applied. Nothing for the old checks that a node meets while it catches up. */
  async stateAt(index: LogIndex): Promise<EngineState | undefined> {
    if (!this.#isCurrent()) return undefined
    const { clock, heartbeatIntervalMs, machine } = this.#options
    const { memory, digest } = this.#engine
    // The followers must first learn of the commit. Nodes that are blocked together start no election.
    const pauseMs = this.#snapshotMs > heartbeatIntervalMs ? heartbeatIntervalMs : COMMIT_NOTICE_MS
    const pause = (): Promise<void> => new Promise(resolve => clock.after(pauseMs, resolve))
    await pause()
    const hash = await (memory === null ? machine.hashContent?.(index) : memory.hash())
    const isFirst = this.#firstReportAt === Number.POSITIVE_INFINITY
    if (hash && memory !== null && isFirst && this.#snapshotMs <= heartbeatIntervalMs) {
      // A snapshot may contain the time, or random bytes.
      await pause()
      this.#isUnstable ||= Buffer.compare(hash, (await memory.hash()) ?? hash) !== 0
    }
    const isUsable = hash && this.status.snapshotProblem === null
    this.#firstReportAt = Math.min(this.#firstReportAt, this.#now())
    this.#askAt = this.#now() + Math.max(ASK_AGAIN_MS, this.#snapshotMs * REGULAR_GAP)
    return {
      hash: isUsable ? createHash('sha256').update(hash).digest('hex') : '',
      digest,
      hasNewFormat: this.#hasNewFormat,
      isTrusted: this.#isTrusted && !this.#core.state().quarantined,
    }
  }

  /**
   * @param ofMembers the reports of the members that have reported a state at the same check as `own`
   * @returns the hash of a trusted voter if this node must be quarantined; else null
   */
  compare(own: Computed, ofMembers: ReadonlyMap<NodeId, Computed>): string | null {
    if (this.#isTrusted) {
      this.#endChangeOfFormat(ofMembers)
      return null
    }
    const { configuration } = this.#core.state()
    const voters = everyVoter(configuration)
    const reports = new Map([...ofMembers].filter(([id]) => voters.includes(id)))
    const hasAll = reports.size === voters.length
    const isComplete = hasAll || this.#now() - this.#firstReportAt >= REPORTS_WAIT_MS
    const hasOnlyCaughtUp = this.#hasOnlyCaughtUp
    const comparison = { own, reports, configuration, isComplete, hasOnlyCaughtUp }
    const judgement = judgeChangedEngine(comparison)
    if (judgement.kind === 'trust') this.#trust()
    return judgement.kind === 'differs' ? judgement.hash : null
  }

  /**
   * A majority has the same results as this node, but other snapshots. With an inherited engine that only gives a warning:
   * its bytes may depend on the host or on the time of the last restore, which did no harm before.
   * @returns whether this node stops comparing its state, instead of going into quarantine
   */
  excuseDifference(): boolean {
    if (!this.#isInherited) return false
    this.#isUnstable = true
    this.#options.logger.error({}, UNSTABLE)
    this.#save(false)
    return true
  }

  /** Ignores notices of other kinds. */
  onNotice(notice: Uint8Array): void {
    if (notice[0] !== NOTICE.stateCheckRequest) return
    if (this.#core.state().role.kind === 'leader') this.#isCheckRequested = true
  }

  /**
   * Whether the leader should propose a check of the states now. Idle nodes are checked too, because a query can change
   * the state. A state whose snapshot takes long enough to risk an election is checked only on request.
   */
  takeDueCheck(intervalMs: number): boolean {
    if (this.#core.state().configuration.featureLevel < STATES_LEVEL) return false
    const sinceMs = this.#now() - this.#proposedAt
    const costMs = this.#snapshotMs
    const isRegular = this.#engine.memory !== null && costMs <= this.#options.electionTimeoutMs / 2
    const isDue =
      (isRegular && sinceMs >= Math.max(intervalMs, costMs * REGULAR_GAP)) ||
      (this.#isCheckRequested && sinceMs >= Math.max(ASK_MS, costMs * REQUESTED_GAP))
    if (!isDue) return false
    this.#isCheckRequested = false
    this.#proposedAt = this.#now()
    return true
  }

  /** Call it regularly. */
  tick(): void {
    const { leader, quarantined, configuration } = this.#core.state()
    if (leader !== null) this.#leaderSeenAt = this.#now()
    this.#restrainCore()
    if (this.#isTrusted || quarantined || leader === null || !this.#isCurrent()) return
    const canCompare = configuration.featureLevel >= STATES_LEVEL && !this.#isOnlyVoter()
    if (this.withheld === null || (this.withheld === NOT_COMPARED && !canCompare)) this.#trust()
    else if (this.#now() >= this.#askAt) this.#askForCheck(leader)
  }

  #askForCheck(leader: NodeId): void {
    const { identity, transport } = this.#options
    this.#askAt = this.#now() + ASK_MS
    if (leader === identity.nodeId) this.#isCheckRequested = true
    else transport.notify(leader, Uint8Array.of(NOTICE.stateCheckRequest))
  }

  /** Keeps a node from leading whose state is unusable or in doubt. */
  #restrainCore(): void {
    const { quarantined, defersCampaign } = this.#core.state()
    if (this.#engine.memory?.restoreError && !quarantined) this.#core.post({ kind: 'quarantine' })
    const isInDoubt = !this.#isTrusted && (this.#hadUnappliedEntries || this.#hasAppliedCommands)
    const waitMs = CAMPAIGN_AFTER_TIMEOUTS * this.#options.electionTimeoutMs
    const defers = isInDoubt && !this.#isOnlyVoter() && this.#now() - this.#leaderSeenAt < waitMs
    if (defers !== defersCampaign) this.#core.post({ kind: 'defer-campaign', defers })
  }

  /** From this node's file at the start, or from the leader's snapshot. */
  #onRestored(isUnchanged: boolean): void {
    this.#restoreDiffers = !isUnchanged
    this.#hasNewFormat ||= !isUnchanged
    this.#hasAppliedCommands = false
    this.#hasOnlyCaughtUp = true
  }

  /** Once all members run this code, the next version is compared with it again. */
  #endChangeOfFormat(reports: ReadonlyMap<NodeId, Computed>): void {
    if (!this.#hasNewFormat) return
    const { members } = this.#core.state().configuration
    if (members.some(({ id }) => reports.get(id)?.state?.digest !== this.#engine.digest)) return
    this.#hasNewFormat = false
    this.#save(false)
  }

  #trust(): void {
    this.#isTrusted = true
    this.#save(false)
    for (const end of this.#waiting) end()
  }

  #save(isClosed: boolean): void {
    void this.#record.write({
      digest: this.#engine.digest,
      hasNewFormat: this.#hasNewFormat,
      isInherited: this.#isInherited,
      isUnstable: this.#whyIncomparable !== null,
      isClosed,
    })
  }

  #isOnlyVoter(): boolean {
    return votersOf(this.#core.state().configuration).join() === this.#options.identity.nodeId
  }

  get #snapshotMs(): number {
    return this.#engine.memory?.snapshotMs ?? 0
  }

  #now(): number {
    return this.#options.clock.now()
  }
}
