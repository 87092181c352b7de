import type { Raft } from '../../raft/raft.ts'
import type { LogIndex, NodeId } from '../../raft/types.ts'
import type { TransferOutcome } from '../api/node-api.ts'
import type { NodeOptions } from './node-options.ts'
import type { StateHashChecker } from './state-hash-checker.ts'

/** A voter must apply the probe within this time. It allows two fsyncs of 2 s, and is too short for a write that counts as hanging. */
const PROBE_MS = 4_500
/** The leader's disk must hang for so much longer. Disks on shared storage come back at almost the same moment. */
const GRACE_MS = 1_000

type Checks = Pick<StateHashChecker, 'proposeCheck' | 'votersPast'>
type Options = Pick<NodeOptions<never, unknown>, 'logger'>
type Transfer = (to: NodeId) => Promise<TransferOutcome>

interface Probe {
  /** the last index of the log before the probe */
  readonly after: LogIndex
  readonly sentAt: number
  passedAt: number | null
}

/**
 * Makes a leader whose disk hangs hand over to a voter whose disk works.
 *
 * The leader finds that voter with a probe: a new `check` entry, which members of every release report when they have applied
 * it. A quick report proves that the voter's log and state machine work, and that a majority can store the votes for it. Voters
 * that are as slow as the leader report too late, so the leadership does not go round.
 */
export class DiskHandover {
  readonly #options: Options
  readonly #checks: Checks
  readonly #transfer: Transfer
  #probe: Probe | null = null
  #transfers = 0

  constructor(options: Options, checks: Checks, transfer: Transfer) {
    this.#options = options
    this.#checks = checks
    this.#transfer = transfer
  }

  tick(now: number, { state, last }: Pick<Raft, 'state' | 'last'>, isHanging: boolean): void {
    const { role, commit } = state
    const probe = this.#probe
    if (
      !isHanging ||
      role.kind !== 'leader' ||
      role.transfer !== null ||
      role.progress.size === 0
    ) {
      this.#probe = null
    } else if (probe === null) {
      this.#probe = { after: last.index, sentAt: now, passedAt: null }
      this.#checks.proposeCheck()
    } else if (probe.passedAt !== null) {
      if (now - probe.passedAt >= GRACE_MS) this.#handOver(probe)
    } else if (now - probe.sentAt <= PROBE_MS) {
      if (this.#checks.votersPast(probe.after).length > 0) probe.passedAt = now
    } else if (commit >= probe.after) {
      // While nothing is committed, further probes would only fill the log.
      this.#probe = null
    }
  }

  #handOver({ after }: Probe): void {
    this.#probe = null
    const voters = this.#checks.votersPast(after)
    // If the transfer fails, the next one goes to another voter.
    const to = voters[this.#transfers++ % voters.length]
    if (to === undefined) return
    this.#options.logger.warn({ to }, "this node's disk hangs, so it hands the leadership over")
    void this.#transfer(to)
  }
}
