/** What `tree/feed/` and the node of an edge see of each other. `edge-node.ts` has the overview. */
import type { StateHashReport } from '../../node/divergence.ts'
import type { Cancel } from '../../os/clock.ts'
import type { Configuration } from '../../raft/configuration.ts'
import type { Entry, LogIndex, NodeId } from '../../raft/types.ts'

/** A signed batch as it travels. It has the entries `first` to `last`, at least one. */
export interface StoredBatch {
  readonly first: LogIndex
  readonly last: LogIndex
  readonly bytes: Uint8Array
}

/** The data of an edge. It trusts what it is given: verify first. */
export interface EdgeData {
  /** The last applied entry; 0 on a new edge. */
  readonly applied: LogIndex
  /** In force after `applied`; empty on a new edge. */
  readonly configuration: Configuration
  /**
   * Why it takes no entries now, for the operator; null: it takes them. It still serves what it has. If `wantsSnapshot`, a
   * snapshot after `applied` cures it.
   */
  readonly stuck: { readonly why: string; readonly wantsSnapshot: boolean } | null
  /**
   * Stores the batch and applies its entries after `applied`. One call at a time, and none during `install`.
   * @param entries all of the batch; the first is at most `applied + 1`
   * @returns the state hashes after its `check` entries. Never rejects: if `applied` stays below `batch.last`, see `stuck`
   */
  apply(batch: StoredBatch, entries: readonly Entry[]): Promise<readonly StateHashReport[]>
  /** A voter's state hash differs from this edge's. Sets `stuck`. */
  markDiverged(index: LogIndex): void
  /**
   * Replaces the data by a verified snapshot at or after `applied`, and forgets the stored batches.
   * @param file is changed and then deleted: give it a copy, on the file system of `raft_dir`, of a file that children need
   * @throws Error if the state machine refuses the file; the data stay as they were
   */
  install(file: string): Promise<void>
  /**
   * For a child: stored batches in order, from the one that has the entry `from`; at least one, then as many as fit into
   * `bytesMax`. Null if that entry is not stored, or no longer.
   */
  read(from: LogIndex, bytesMax: number): Promise<readonly StoredBatch[] | null>
  /** The first entry that `read` has; `applied + 1` if it has none. */
  readonly firstStored: LogIndex
  /** Calls `listener` soon after `configuration` has changed. */
  onConfiguration(listener: () => void): Cancel
}

/** What the feed knows about the cluster. Each HTTP request reads it, so it must be cheap. */
export interface Upstream {
  /** As the newest verified batch names it; null before the first one, and while no batch arrives. */
  readonly leader: NodeId | null
  /** Upper bound for the age of the applied data; null before the first proof since the start. */
  stalenessMs(): number | null
  /** Null: not connected. */
  readonly parent: string | null
  /** Why the edge has no parent or does not follow it, for the operator; null: it follows. */
  readonly problem: string | null
}
