import { DecodeError } from '../../lib/pure/bytes.ts'
import { votersOf } from '../../raft/configuration.ts'
import type { NodeId } from '../../raft/types.ts'
import { type CheckStatus, NotServing } from '../api/node-api.ts'
import {
  DivergenceDetector,
  decodeNotice,
  describeQuarantine,
  encodeNotice,
  everyVoter,
  NO_QUARANTINE_STORE,
  type Quarantine,
  type StateHashNotice,
  type StateHashReport,
  type Verdict,
} from './divergence.ts'
import type { EngineGuard } from './engine-guard.ts'
import type { CoreHandle, NodeOptions } from './node-options.ts'

/** Default time between two checks. */
const INTERVAL_MS = 10_000
/** Request id of proposals that no client waits for. */
const NO_REQUEST = 0

/**
 * Finds state machines that have diverged, for example through a bug or a damaged disk:
 *
 * 1. The leader regularly proposes a `check` entry.
 * 2. When a node has applied it, the node sends its state hash to all other members.
 * 3. Each node compares its hash with those of the voters. If a majority has another hash, the node
 *    is quarantined: it answers no reads and does not lead. It first asks the voters whether their
 *    reports still hold.
 */
export class StateHashChecker {
  readonly #options: NodeOptions<never, unknown>
  readonly #core: CoreHandle
  /** ends the pending requests of clients, so that none gets a result from a wrong state machine */
  readonly #abandon: () => void
  readonly #detector: DivergenceDetector
  readonly #engineGuard: EngineGuard | undefined
  #verdict: Verdict['kind'] = 'open'
  #quarantined: Quarantine | null = null
  #stored: Promise<void> = Promise.resolve()
  /** when the last check was proposed, monotonic ms */
  #proposedAt = Number.NEGATIVE_INFINITY
  /** divergent members in the last log line */
  #reported = ''

  constructor(
    options: NodeOptions<never, unknown>,
    core: CoreHandle,
    abandon: () => void,
    engineGuard?: EngineGuard,
  ) {
    this.#engineGuard = engineGuard
    this.#options = options
    this.#core = core
    this.#abandon = abandon
    this.#detector = new DivergenceDetector(options.identity.nodeId)
  }

  /** Null before the first check since the start. */
  get status(): CheckStatus | null {
    const { ownReport } = this.#detector
    if (ownReport === null) return null
    // A quarantined node still applies checks, but it stays wrong until it is repaired.
    return {
      index: ownReport.index,
      verdict: this.#quarantined === null ? this.#verdict : 'differs',
    }
  }

  get quarantined(): Quarantine | null {
    return this.#quarantined
  }

  /** Members with a wrong state machine. Empty if this node may itself be the wrong one. */
  get divergentMembers(): readonly NodeId[] {
    if (this.#quarantined !== null || this.#verdict === 'undecided') return []
    return this.#detector.divergentMembers(this.#core.state().configuration)
  }

  /** @throws NotServing if this node is quarantined, or withholds the state of its engine */
  requireTrusted(): void {
    if (this.#quarantined !== null)
      throw new NotServing(`this node is ${this.#describe(this.#quarantined)}`)
    const withheld = this.#engineGuard?.withheld
    if (withheld) throw new NotServing(`this node is ${withheld}`)
  }

  /** Call it before the Raft core gets its first input. */
  async start(): Promise<void> {
    this.#quarantined = await this.#store.read()
    if (this.#quarantined === null) return
    this.#options.logger.error({ ...this.#quarantined }, this.#describe(this.#quarantined))
    this.#core.post({ kind: 'quarantine' })
  }

  /** Resolves when a quarantine that has just begun is on the disk, or its write has failed. */
  drained(): Promise<void> {
    return this.#stored
  }

  /** The last applied entry is a `check`. */
  onCheckApplied(own: StateHashReport): void {
    // Without a state there is nothing to compare. A quarantine would set the intact file aside.
    if (this.#options.attached?.memory?.restoreError) return
    this.#detector.recordOwn(own, this.#now())
    this.#verdict = 'open'
    for (const { id } of this.#core.state().configuration.members)
      this.#notify(id, { kind: 'report', report: own })
    this.#compare()
  }

  /** Ignores notices of other kinds. */
  onNotice(from: NodeId, bytes: Uint8Array): void {
    const notice = this.#decode(from, bytes)
    if (notice === null) return
    const { ownReport: report } = this.#detector
    if (notice.kind === 'question') {
      if (report !== null) this.#notify(from, { kind: 'answer', id: notice.id, report })
      return
    }
    if (notice.kind === 'answer') this.#detector.recordAnswer(from, notice.id, notice.report)
    else if (this.#detector.recordPeer(from, notice.report) && report !== null)
      this.#notify(from, { kind: 'report', report })
    this.#compare()
  }

  /** Call it regularly. */
  tick(): void {
    if (this.#verdict === 'open' || this.#engineGuard?.withheld) this.#compare()
    const intervalMs = this.#options.checkIntervalMs ?? INTERVAL_MS
    const now = this.#now()
    const { role, applied, configuration } = this.#core.state()
    if (role.kind !== 'leader' || intervalMs === 0 || configuration.members.length < 2) return
    const withState = this.#engineGuard?.takeDueCheck(intervalMs) ?? false
    // If the last applied entry is the last check, no result can have changed.
    const hasNewEntries = applied > (this.#detector.ownReport?.index ?? 0)
    if (!withState && (now - this.#proposedAt < intervalMs || !hasNewEntries)) return
    this.proposeCheck(withState)
  }

  proposeCheck(withState = false): void {
    this.#proposedAt = this.#now()
    this.#core.post({ kind: 'propose-check', id: NO_REQUEST, withState })
  }

  /** The other voters that have applied a check after `index`, and are not known to differ. */
  votersPast(index: number): NodeId[] {
    const { divergentMembers } = this
    return votersOf(this.#core.state().configuration).filter(
      id => this.#detector.reportedIndex(id) > index && !divergentMembers.includes(id),
    )
  }

  #compare(): void {
    const { configuration } = this.#core.state()
    if (this.#quarantined !== null || votersOf(configuration).length === 0) return
    const verdict = this.#engineVerdict() ?? this.#detector.verdict(configuration, this.#now())
    const before = this.#verdict
    this.#verdict = verdict.kind
    if (verdict.kind === 'differs') this.#onOutvoted(verdict.majority)
    else if (verdict.kind === 'undecided' && before !== 'undecided') this.#reportTie()
    else if (verdict.kind === 'agreed') this.#reportDivergentMembers()
    else if (verdict.kind === 'open') this.#askIfDue()
  }

  /** Null unless a changed engine has computed another state than a trusted voter. */
  #engineVerdict(): Verdict | null {
    const own = this.#detector.ownReport
    if (own?.state === undefined) return null
    const reports = this.#detector.reportedStates(this.#core.state().configuration)
    const majority = this.#engineGuard?.compare(own, reports) ?? null
    return majority === null ? null : { kind: 'differs', majority }
  }

  #askIfDue(): void {
    const { configuration } = this.#core.state()
    const id = this.#detector.ask(configuration, this.#now())
    if (id === null) return
    for (const voter of everyVoter(configuration)) this.#notify(voter, { kind: 'question', id })
  }

  #onOutvoted(majority: string): void {
    const own = this.#detector.ownReport
    const reports = this.#detector.reportedStates(this.#core.state().configuration)
    const isStateOnly = [...reports.values()].some(({ state }) => state?.hash === majority)
    if (own?.state !== undefined && isStateOnly && this.#engineGuard?.excuseDifference()) {
      this.onCheckApplied({ ...own, state: { ...own.state, hash: '' } })
    } else this.#quarantine(majority)
  }

  #quarantine(majority: string): void {
    const { ownReport } = this.#detector
    if (ownReport === null) return
    const hash = ownReport.state?.hash || Buffer.from(ownReport.stateHash).toString('hex')
    const since = new Date(this.#options.clock.wallMs()).toISOString()
    const quarantined = { index: ownReport.index, own: hash, majority, since }
    this.#quarantined = quarantined
    this.#options.logger.error({ ...quarantined }, this.#describe(quarantined))
    this.#core.post({ kind: 'quarantine' })
    this.#abandon()
    // If this fails, the node must stop: after a restart it would answer reads again.
    this.#stored = this.#store.write(quarantined).catch(error => {
      // `fail` ignores errors of a node that is already stopping, so log it here.
      this.#options.logger.error(
        { err: error },
        "cannot record this node's quarantine on disk, so the agent stops",
      )
      this.#core.fail(error)
    })
    this.#options.onQuarantine?.()
  }

  #describe(quarantine: Quarantine): string {
    return describeQuarantine(quarantine, this.#engineGuard !== undefined)
  }

  #reportTie(): void {
    const { ownReport } = this.#detector
    const differing = this.#detector.divergentMembers(this.#core.state().configuration)
    const line =
      'the state hashes of the voters differ, and none has a majority: it is not known which node is wrong'
    this.#options.logger.error({ index: ownReport?.index, differing }, line)
  }

  #reportDivergentMembers(): void {
    const { ownReport } = this.#detector
    const differing = this.#detector.divergentMembers(this.#core.state().configuration)
    if (differing.join() === this.#reported) return
    this.#reported = differing.join()
    if (differing.length === 0) return
    const line = 'these members have another state hash than the majority'
    this.#options.logger.error({ index: ownReport?.index, differing }, line)
  }

  #decode(from: NodeId, notice: Uint8Array): StateHashNotice | null {
    try {
      return decodeNotice(notice)
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error
      this.#options.logger.warn(
        { from, err: error },
        "ignoring an unreadable message with the checksum of another node's data, so this comparison of the nodes' data is skipped",
      )
      return null
    }
  }

  #notify(to: NodeId, notice: StateHashNotice): void {
    if (to !== this.#options.identity.nodeId)
      this.#options.transport.notify(to, encodeNotice(notice))
  }

  get #store() {
    return this.#options.quarantineStore ?? NO_QUARANTINE_STORE
  }

  #now(): number {
    return this.#options.clock.now()
  }
}
