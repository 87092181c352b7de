import { Histogram } from '../../lib/pure/histogram.ts'
import type { Role } from '../../raft/state.ts'
import type { NodeId } from '../../raft/types.ts'

/** Counters and queue lengths of a node. */
export interface NodeMetrics {
  /** duration of one write to the log, fsync included */
  readonly persistSeconds: Histogram
  /** duration of the last write to the log if the disk is slow now: see `DiskWatch` */
  readonly slowWriteMs?: number | null
  /** duration of one batch in the state machine */
  readonly applySeconds: Histogram
  /** elections in which this node was a candidate; pre-votes do not count */
  readonly campaigns: number
  /** how often another node than before became leader */
  readonly leaderChanges: number
  /** approximate size of the log on disk */
  readonly logBytes: number
  /** how often old entries were removed from the log */
  readonly compactions: number
  readonly snapshots: {
    /** built from this node's state machine */
    readonly built: number
    /** sent completely */
    readonly sent: number
    /** received completely and verified */
    readonly received: number
    /** builds, transfers and receptions that failed */
    readonly failed: number
    readonly bytesSent: number
    readonly bytesReceived: number
    /** snapshots that replaced this node's state machine and log */
    readonly installs: number
  }
  readonly queued: {
    /** proposals not yet passed to the Raft core */
    readonly proposals: number
    /** proposals in the log that are not yet applied */
    readonly uncommitted: number
    readonly reads: number
    /** requests that wait until this node has applied a certain index */
    readonly indexes: number
    /** writes to the log that wait for the running one */
    readonly persists: number
  }
  /** replication lag of each peer; empty unless this node leads */
  readonly peers: readonly {
    readonly peer: NodeId
    /** entries of the leader's log that the peer has not confirmed */
    readonly lag: number
  }[]
}

/** Measures durations and adds them to a histogram. */
export class Stopwatch {
  readonly #now: () => number
  readonly #into: Histogram

  /** @param now clock in monotonic milliseconds */
  constructor(now: () => number, into: Histogram) {
    this.#now = now
    this.#into = into
  }

  start(): number {
    return this.#now()
  }

  stop(began: number): void {
    this.#into.observe((this.#now() - began) / 1000)
  }
}

/** Counters that the node increments while it runs. */
export class NodeCounters {
  readonly persistSeconds = new Histogram()
  readonly applySeconds = new Histogram()
  campaigns = 0
  leaderChanges = 0
  #leader: NodeId | null = null

  values(): Pick<NodeMetrics, 'persistSeconds' | 'applySeconds' | 'campaigns' | 'leaderChanges'> {
    const { persistSeconds, applySeconds, campaigns, leaderChanges } = this
    return { persistSeconds, applySeconds, campaigns, leaderChanges }
  }

  /** Call it when role, term or leader have changed. */
  onRoleChange(role: Role, leader: NodeId | null): void {
    if (role.kind === 'candidate' && !role.preVote) this.campaigns++
    if (leader === null || leader === this.#leader) return
    this.#leader = leader
    this.leaderChanges++
  }
}

/** Snapshots since the start of the node. */
export class SnapshotCounters {
  /** built from this node's state machine */
  built = 0
  /** sent completely */
  sent = 0
  /** received completely and verified */
  received = 0
  /** builds, transfers and receptions that failed */
  failed = 0
  /** bytes of snapshot files, repeated chunks included */
  bytesSent = 0
  /** bytes of snapshot files that were stored */
  bytesReceived = 0
}
