/** What the leader does for a state machine in memory: marks, snapshots, and limits. */

import { version as nodeVersion } from 'node:process'
import { sizeText } from '../../../lib/pure/format.ts'
import type { Problem } from '../../../platform/http/reply.ts'
import type { Agent } from '../../../server/feature.ts'
import { STATE_MIB } from '../../../types/machines.ts'
import { fullProblem } from '../../shared/client-problems.ts'
import type { MachineProcess } from '../processes/machine-process.ts'
import { Claim, type Current, type MachineRecords, Overtaken } from '../records.ts'
import type { UpkeepOptions, UpkeepStrategy } from './strategy.ts'

const MIB = 2 ** 20
/**
 * A snapshot is due once the batches since the last one exceed this weight or this running time. Both rise for a large state:
 * see `#due`.
 */
const SNAPSHOT_AFTER = { WEIGHT: 4 * MIB, MS: 500 }
/** Commands are refused while those since the last snapshot have run for longer than this. That bounds the time of a replay. */
const REPLAY_MS_MAX = 60_000
/** The interval between marks while commands run: `SHARE` times the duration of the last snapshot, within these bounds. */
const MARK = { MS_MIN: 5_000, MS_MAX: 30_000, SHARE: 50 }
/** A snapshot blocks the process. The next mark or snapshot waits for this multiple of its duration, up to `MARK.MS_MIN`. */
const REST = 4
/** The pause between snapshots that other nodes ask for: `TIMES` the time to take and store the last one, and at least `MS_MIN`. */
const REST_IF_ASKED = { MS_MIN: 1_000, TIMES: 10 }
/** A machine is idle after so long without a command. */
const IDLE_MS = 1_000
/** The pause after a spare snapshot bounds its share of the time, and its bytes in the log and in backups. */
const SPARE_REST = { MS_MIN: 5_000, TIMES: 20, BYTES_PER_MS: 16 }

type Reason = 'asked' | 'snapshot' | 'spare'

export class MemoryUpkeep implements UpkeepStrategy {
  readonly #options: UpkeepOptions
  /** The id of a snapshot from which a node could not build the right state. While it is the stored snapshot, a new one is due. */
  #askedInsteadOf = ''
  /** How long the process took for its last snapshot. */
  #snapshotMs = 0
  /** Monotonic times before which nothing is done, no mark is due, no node gets a snapshot, and no spare is stored. */
  #notBefore = { any: 0, mark: 0, asked: 0, spare: 0 }
  /** The number of commands, and the monotonic time at which it last changed. It tells whether the machine is idle. */
  #seen = { commands: 0, at: 0 }
  #isStopping = false

  constructor(options: UpkeepOptions) {
    this.#options = options
  }

  askForSnapshot(insteadOf: string): void {
    if (insteadOf === this.#options.current()?.snapshot.id) this.#askedInsteadOf = insteadOf
  }

  prepareStop(current: Current): boolean {
    this.#isStopping = true
    return lacksSpare(current)
  }

  refusal({ deployment, head, snapshot }: Current): Problem | 'backlog' | null {
    const { stateBytesMax } = deployment
    if (head.mark.stateBytes > stateBytesMax)
      return fullProblem(`the state exceeds its limit of ${sizeText(stateBytesMax)}`)
    const weightMax = 2 * Math.max(stateBytesMax, snapshot.bytes, SNAPSHOT_AFTER.WEIGHT)
    if (head.weight - snapshot.weight <= weightMax && head.ms - snapshot.ms <= REPLAY_MS_MAX)
      return null
    return 'backlog'
  }

  isDue(current: Current): boolean {
    const { commands } = current.head
    if (commands !== this.#seen.commands) this.#seen = { commands, at: this.#options.clock.now() }
    return this.#due(current) !== null
  }

  async run(current: Current, process: MachineProcess): Promise<void> {
    const { clock } = this.#options
    const due = this.#due(current)
    const start = clock.now()
    if (due === 'mark') {
      await process.call('mark')
      this.#noteSnapshot(start)
    } else if (due !== null) {
      const bytes = await this.#storeSnapshot(process, due)
      const now = clock.now()
      const ms = now - start
      if (due === 'asked')
        this.#notBefore.asked = now + Math.max(REST_IF_ASKED.MS_MIN, REST_IF_ASKED.TIMES * ms)
      if (due === 'spare')
        this.#notBefore.spare =
          now + Math.max(SPARE_REST.MS_MIN, SPARE_REST.TIMES * ms, bytes / SPARE_REST.BYTES_PER_MS)
    }
  }

  #due(current: Current): Reason | 'mark' | null {
    if (this.#isStopping && lacksSpare(current)) return 'spare'
    const now = this.#options.clock.now()
    if (now < this.#notBefore.any) return null
    const { deployment, head, snapshot } = current
    if (this.#askedInsteadOf === snapshot.id && now >= this.#notBefore.asked) return 'asked'
    const isHeavy = head.weight - snapshot.weight > Math.max(SNAPSHOT_AFTER.WEIGHT, snapshot.bytes)
    const isSlow = head.ms - snapshot.ms > Math.max(SNAPSHOT_AFTER.MS, REST * this.#snapshotMs)
    if (isHeavy || isSlow) return 'snapshot'
    const spareAt = Math.max(this.#seen.at + IDLE_MS, this.#notBefore.spare)
    if (now >= spareAt && lacksSpare(current)) return 'spare'
    if (head.mark.sequence === head.sequence) return null
    // Only a mark tells the size of the state, so one is made when the commands since could have filled it.
    const room = deployment.stateBytesMax - head.mark.stateBytes
    const mayBeFull = head.weight - head.mark.weight > Math.max(room, deployment.stateBytesMax / 8)
    return mayBeFull || now >= this.#notBefore.mark ? 'mark' : null
  }

  #noteSnapshot(start: number): void {
    const now = this.#options.clock.now()
    this.#snapshotMs = now - start
    this.#notBefore.any = now + Math.min(MARK.MS_MIN, REST * this.#snapshotMs)
    this.#notBefore.mark =
      now + Math.min(MARK.MS_MAX, Math.max(MARK.MS_MIN, MARK.SHARE * this.#snapshotMs))
  }

  /** @returns its size in bytes */
  async #storeSnapshot(process: MachineProcess, reason: Reason): Promise<number> {
    const { node, clientNode, clock, records, current } = this.#options
    const claim = await Claim.take(clientNode, records)
    const before = current()
    const start = clock.now()
    const taken = await process.call('markAndKeep', reason === 'asked')
    this.#noteSnapshot(start)
    const head = current()?.head
    if (taken === null || before === null || head?.mark.sequence !== taken.sequence)
      throw new Overtaken()
    if (taken.stateBytes > STATE_MIB.max * MIB)
      throw new Error(`the state has ${sizeText(taken.stateBytes)}, and cannot be stored`)

    const id = await claim.upload(taken.parts, part => process.call('part', part))
    const totals = { weight: head.mark.weight, ms: head.mark.ms }
    const keptAfter = before.snapshot.sequence
    const snapshot = {
      ...taken,
      ...totals,
      id,
      timeMs: clock.clusterMs(),
      keptAfter,
      nodeVersion,
    }
    const record = reason === 'spare' ? { ...before.snapshot, spare: snapshot } : snapshot
    await claim.commit([records.snapshot.set('', record)])
    await (await Claim.take(node, records)).sweep(current())
    return taken.bytes
  }
}

/**
 * The spare snapshot (rule F8). The leader stores one when a state machine falls idle, and before it stops. It becomes the snapshot only
 * if no node can repeat the batches: a `snapshot` may forget a part of the state, which a replay brings back.
 * Whether the last commands are only in batches.
 */
function lacksSpare({ head, snapshot }: Current): boolean {
  return head.commands > (snapshot.spare ?? snapshot).commands
}

/** Works on the leader only. @throws WriteFailed | Overtaken */
export async function promoteSpare(
  node: Agent['node'],
  { records, current }: { readonly records: MachineRecords; current(): Current | null },
): Promise<void> {
  const claim = await Claim.take(node, records)
  const spare = current()?.snapshot.spare
  if (spare !== undefined) await claim.commit([records.snapshot.set('', spare)])
}
