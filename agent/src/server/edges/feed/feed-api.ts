/** What the feed needs of an edge's node, and what it tells the node. `edge-feed.ts` has the overview. */

import type { Clock } from '../../../lib/os/clock.ts'
import type { ClusterClock } from '../../../lib/pure/cluster-time.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import type { Entry, SnapshotHeader } from '../../../raft/types.ts'
import type { Applied } from '../../../sdk/engine/state-machine.ts'
import type { Labels } from '../../../types/rules/groups.ts'
import type { FeedLinks, TreeHost } from '../links/link-api.ts'

/** Committed log entries as a voter has encoded and signed them. */
export interface SignedBatch {
  /** The index before its first entry. */
  readonly after: number
  /** The index of its last entry. */
  readonly last: number
  /** `entriesOf` in batch.ts decodes them. */
  readonly bytes: Uint8Array
}

/** A voter's snapshot, without its file. */
export interface SignedSnapshot {
  readonly header: SnapshotHeader
  /** The header with the voter's signature. `snapshotOf` in batch.ts decodes it. */
  readonly bytes: Uint8Array
}

/** A snapshot that stays readable until `close`, even if a newer one replaces it. */
export interface OpenSnapshot extends SignedSnapshot {
  /** The bytes from `offset` to the next multiple of 256 KiB, or to the end. Rejects if the file is damaged. */
  read(offset: number): Promise<Uint8Array>
  close(): void
}

/** The batches that an edge has applied, from which it feeds children that are behind. */
export interface BatchShelf {
  /** `after` of the oldest batch from which on no entry is missing up to the applied one. Null: there is none. */
  oldest(): number | null
  /**
   * The batch with the entry `after + 1` and those that follow: at least one, then as many as fit into `bytesMax`.
   * Empty if that batch is gone or damaged; `oldest` has then moved beyond it.
   */
  read(after: number, bytesMax: number): Promise<readonly SignedBatch[]>
}

/** The snapshot that an edge is receiving, and the last one that it has received. The feed makes one of the first three calls at a time. */
export interface SnapshotShelf {
  /**
   * Begins to receive a snapshot, whose signature is verified. Drops an unfinished one with another SHA-256.
   * @returns how many bytes of this file it has already
   */
  begin(snapshot: SignedSnapshot): Promise<number>
  append(bytes: Uint8Array): Promise<void>
  /** After the last byte. @returns false, and drops the file, unless it has the SHA-256 of the header */
  finish(): Promise<boolean>
  /** The last snapshot that `finish` has accepted, unchanged by `install`. Null: none is kept, as on an edge that feeds nobody. */
  open(): Promise<OpenSnapshot | null>
}

/**
 * An edge's node, as the feed sees it. The feed makes one call of `apply` or `install` at a time. If one rejects, the edge
 * keeps serving what it has, the error's message goes into `FeedStatus.problem`, and the feed tries again later.
 */
export interface FeedSink {
  /** As `StateMachine.applied`. */
  applied(): Applied
  /**
   * Applies verified entries, and then puts their batch on the shelf. This release can decode their configurations.
   * @param entries those of the batch that follow the applied one; at least one. So batches on the shelf may overlap
   */
  apply(entries: readonly Entry[], batch: SignedBatch): Promise<void>
  /**
   * Replaces the state by the snapshot that `finish` has just accepted, and empties the shelf of batches. Its position is
   * beyond the applied one; only after `diverged` it may be the same.
   */
  install(header: SnapshotHeader): Promise<void>
  readonly batches: BatchShelf
  readonly snapshots: SnapshotShelf
}

/** What the applied state says about other hosts. The feed reads the voters from the applied configuration itself. */
export interface FeedDirectory {
  edge(name: string): TreeHost | null
  /** The edges that have an address. Called while an edge looks for a parent. */
  feeders(): readonly TreeHost[]
  /** Of an edge or a voter; empty if it has none. */
  labels(name: string): Labels
}

export interface EdgeFeedOptions {
  readonly cluster: string
  readonly name: string
  /** The voters that `join` has named. The edge believes them until its state has its own line of the roster. */
  readonly firstVoters: readonly TreeHost[]
  /** 0: this edge feeds nobody. */
  readonly childrenMax: number
  readonly sink: FeedSink
  readonly directory: FeedDirectory
  readonly links: FeedLinks
  readonly clock: Clock
  /** The edge sets it by the time that voters sign. */
  readonly clusterClock?: ClusterClock
  readonly logger: Logger
  /** Of the random choices and pauses. Use another one on each edge and at each start. */
  readonly seed: number
  /** Called after the edge has learned that its data are younger, and when its parent or its problem has changed. */
  readonly onStatus?: () => void
}

/** Why an edge does not follow the log. It serves what it has in every case. */
export interface FeedProblem {
  /**
   * - `no-parent`: nobody feeds it
   * - `old`: it has a parent, but its data do not get younger, for example while the cluster has no leader
   * - `too-new`: the cluster has a feature level that this release cannot read
   * - `failed`: an entry or a snapshot could not be applied or stored
   * - `diverged`: its state hash differs from a voter's. It fetches a snapshot
   * - `other-history`: the cluster was restored or recovered, and does not continue this edge's log
   */
  readonly kind: 'no-parent' | 'old' | 'too-new' | 'failed' | 'diverged' | 'other-history'
  /** For the operator, with what to do. */
  readonly message: string
  /** Unix ms */
  readonly since: number
}

export interface FeedStatus {
  readonly parent: string | null
  /** The voter that has signed the last batch. */
  readonly voter: string | null
  /** 1: its parent is a voter. 0: it has no parent. */
  readonly depth: number
  readonly children: number
  /** Null while it follows the log, and while it catches up. */
  readonly problem: FeedProblem | null
  /** Another host keeps connecting to its parents under its name. */
  readonly hasClone: boolean
  /** Since the start. */
  readonly counts: {
    readonly batches: number
    readonly snapshots: number
    /** How often it has taken a parent. */
    readonly parents: number
    /** Messages that were altered, out of order, or signed by nobody whom it believes. */
    readonly rejected: number
  }
}
