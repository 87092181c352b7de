import type { Cancel, Clock } from '../../lib/os/clock.ts'
import { reservedBytes } from '../../lib/pure/disk-reserve.ts'
import type { MembershipChange } from '../../raft/configuration.ts'
import type { LogIndex, NodeId } from '../../raft/types.ts'
import type { Idempotency } from '../../sdk/engine/state-machine.ts'
import type {
  ChangeOutcome,
  NodeApi,
  NodeStatus,
  ReadOutcome,
  TransferOutcome,
  WaitLimit,
  WriteOutcome,
} from '../api/node-api.ts'
import type { NodeMetrics } from './metrics.ts'

/** A low disk counts as usable again when its free space is 1.25 times the reserve, so that the state does not flap. */
const RECOVERY_FACTOR = 1.25
const SPACE_CHECK_MS = 1_000

export interface DiskSpaceOptions {
  /** directories of log and state machine; they can be on different disks */
  readonly directories: readonly string[]
  readonly clock: Clock
  /** Called when `isLow` changes. `why` is a text for the log. */
  readonly onChange: (isLow: boolean, why: string) => void
  /** Size and free space of the file system that a directory is on, in bytes. */
  readonly measure: (
    directory: string,
  ) => Promise<{ readonly free: number; readonly whole: number }>
}

/** Checks once a second whether a disk of this node is nearly full. */
export class DiskSpaceMonitor {
  readonly #options: DiskSpaceOptions
  readonly #lowDirectories = new Set<string>()
  #isChecking = false

  constructor(options: DiskSpaceOptions) {
    this.#options = options
  }

  get isLow(): boolean {
    return this.#lowDirectories.size > 0
  }

  start(): Cancel {
    return this.#options.clock.every(SPACE_CHECK_MS, () => void this.check())
  }

  /** If the free space of a disk cannot be read, its last result stays. */
  async check(): Promise<void> {
    if (this.#isChecking) return
    this.#isChecking = true
    for (const directory of this.#options.directories) await this.#checkDirectory(directory)
    this.#isChecking = false
  }

  async #checkDirectory(directory: string): Promise<void> {
    const { measure, onChange } = this.#options
    const found = await measure(directory).catch(() => null)
    if (found === null) return
    const before = this.isLow
    const reserve = reservedBytes(found.whole)
    const wanted = this.#lowDirectories.has(directory) ? reserve * RECOVERY_FACTOR : reserve
    if (found.free < wanted) this.#lowDirectories.add(directory)
    else this.#lowDirectories.delete(directory)
    if (this.isLow !== before) {
      onChange(this.isLow, `${found.free} bytes free at ${directory}, ${Math.ceil(wanted)} needed`)
    }
  }
}

/** Minimum time between two transfers, in case the disks of all nodes are full. */
const TRANSFER_INTERVAL_MS = 30_000
const LEADER_CHECK_MS = 500

export interface LowDiskGuardOptions {
  readonly clock: Clock
  readonly diskSpace: { readonly isLow: boolean }
}

/**
 * The node as HTTP clients see it. While this node leads and its disk is nearly full, it rejects
 * their writes, and transfers the leadership to one voter after the other. Writes of the cluster
 * itself, such as expiring sessions, do not pass here. A follower must store what the leader has
 * committed, so it rejects nothing.
 */
export class LowDiskGuard<Query, Answer> implements NodeApi<Query, Answer> {
  readonly #node: NodeApi<Query, Answer>
  readonly #options: LowDiskGuardOptions
  #transferredAt = Number.NEGATIVE_INFINITY
  #transfers = 0

  constructor(node: NodeApi<Query, Answer>, options: LowDiskGuardOptions) {
    this.#node = node
    this.#options = options
  }

  start(): Cancel {
    return this.#options.clock.every(LEADER_CHECK_MS, () => void this.check())
  }

  /** Transfers the leadership if the disk is low. Never rejects. */
  async check(): Promise<void> {
    const { clock, diskSpace } = this.#options
    if (!diskSpace.isLow || clock.now() < this.#transferredAt + TRANSFER_INTERVAL_MS) return
    const { role, members, links } = this.#node.status()
    if (role !== 'leader') return
    const linked = new Set(links.filter(({ connected }) => connected).map(({ peer }) => peer))
    const others = members.filter(member => member.role === 'voter' && linked.has(member.id))
    const next = others[this.#transfers % others.length]
    if (next === undefined) return
    this.#transferredAt = clock.now()
    this.#transfers += 1
    await this.#node.transferLeadership(next.id)
  }

  propose(
    command: Uint8Array,
    idempotency: Idempotency | null = null,
    waitLimit?: WaitLimit,
  ): Promise<WriteOutcome> {
    if (this.#options.diskSpace.isLow && this.#node.status().role === 'leader') {
      return Promise.resolve({ kind: 'no-room' })
    }
    return this.#node.propose(command, idempotency, waitLimit)
  }

  query(query: Query): Promise<Answer> {
    return this.#node.query(query)
  }

  readBarrier(timeoutMs: number): Promise<ReadOutcome> {
    return this.#node.readBarrier(timeoutMs)
  }

  waitApplied(index: LogIndex, timeoutMs: number): Promise<boolean> {
    return this.#node.waitApplied(index, timeoutMs)
  }

  changeMembership(change: MembershipChange): Promise<ChangeOutcome> {
    return this.#node.changeMembership(change)
  }

  transferLeadership(to: NodeId | null): Promise<TransferOutcome> {
    return this.#node.transferLeadership(to)
  }

  status(): NodeStatus {
    return this.#node.status()
  }

  metrics(): NodeMetrics {
    return this.#node.metrics()
  }
}
