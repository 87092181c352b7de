/**
 * The Raft log and the snapshots of one node. This file has the interface that the node uses; the
 * files are:
 *
 *     log-store.ts           LogStore: the interface
 *     segment-log-store.ts   the log on disk
 *     memory-log-store.ts    the log of `--inmem` nodes
 *     log-metadata.ts        what both keep in memory: first and last entry, terms, offsets; and Raft's rules for a write
 *     log-format.ts          the bytes of a segment file
 *     segment.ts             appends to a segment file, and verifies one
 *     log-recovery.ts        opens the segment files at the start
 *     snapshot-store.ts      snapshots: built here, or received through snapshot-staging.ts
 *     identity-file.ts       who owns the data directory
 *
 * A log on disk is a sequence of segment files. Each write adds one frame with a checksum and a
 * sequence number:
 *
 *     0000000001.log   head │ frame 1 │ frame 2 │ … │ frame 57 (sealed)
 *     0000000002.log   head │ frame 58 │ frame 59 │ zeros
 *
 * A write: `persist` → `LogMetadata.checkFrame` → `encodeFrame` → `SegmentTail.append`: one system
 * call that returns when the frame is durable. A start: `recoverLog` verifies every frame, cuts off
 * an incomplete last one, and refuses any other damage.
 *
 * What must never happen: n1 and n2 hold the committed entry 7, n3 does not. A bit flips in n1's
 * file. If n1 took the damage for an incomplete write and cut it off, n1 and n3 could elect a
 * leader without entry 7, and an acknowledged write would be lost. The rules against this and other
 * cases are in agent/docs/internals/storage-rules.md (C1 to C10, E5).
 */
import type {
  Entry,
  HardState,
  Identity,
  LogIndex,
  LogPosition,
  SnapshotHeader,
  Term,
  TermStart,
} from '../../raft/types.ts'

/** What a log holds, without the entries themselves. */
export interface LogState {
  /** The last entry that was removed from the front of the log. `ZERO_POSITION`: none was. */
  readonly base: LogPosition
  /** Last entry; equal to `base` if the log is empty. */
  readonly last: LogPosition
  /** First index of each term in the log, ascending. */
  readonly termStarts: readonly TermStart[]
  readonly hardState: HardState
  /** Snapshot whose installation has begun and must be finished before the node starts; null: none. */
  readonly marker: SnapshotHeader | null
}

/** Term of an entry, or of the base; null if the log does not have it. */
export function termAt(
  { base, termStarts, last }: Pick<LogState, 'base' | 'termStarts' | 'last'>,
  index: LogIndex,
): Term | null {
  if (index === base.index) return base.term
  if (index < base.index || index > last.index) return null
  return termStarts.findLast(({ first }) => first <= index)?.term ?? null
}

/** One atomic write: after a crash either all of it is in the log, or nothing. */
export interface LogBatch {
  readonly hardState: HardState
  /** Entries from this index on are removed before `entries` are appended; null: none. */
  readonly truncateFrom: LogIndex | null
  /** Without gaps, and following the last entry that is left. */
  readonly entries: readonly Entry[]
  /** The greater of the commit index and the applied index. Entries up to here must not be truncated. */
  readonly floor: LogIndex
}

/** The entry to be read was compacted. This is no damage, and the log can still be used. */
export class LogCompacted extends Error {
  override readonly name = 'LogCompacted'
}

/**
 * Why a node must not start with the files in its data directory:
 * - `damage`: a file was changed or is incomplete in a way that no crash explains
 * - `lost`: something that was written is missing, or older than another file says. It may still
 *   exist elsewhere
 * - `identity`: the files belong to another node or cluster, or to another version of the program
 * - `owner`: another process uses them, or has to finish its work first
 */
export type UnusableReason = 'damage' | 'lost' | 'identity' | 'owner'

/** The node must not start with these files. They are left unchanged; the message is for the operator. */
export class UnusableData extends Error {
  override readonly name = 'UnusableData'
  readonly reason: UnusableReason

  constructor(reason: UnusableReason, message: string) {
    super(message)
    this.reason = reason
  }
}

/**
 * The Raft log, with term, vote and commit index. For one caller, which waits for each `persist`
 * before the next. Reads may run at the same time, and so may `compact`, `beginInstall` and
 * `finishInstall`: they are carried out between two writes. Each method resolves when its change is
 * durable. After a rejection the log must not be used again. agent/test/store/log/log-store.contract.ts
 * tests every implementation.
 */
export interface LogStore {
  /**
   * Creates the log, or opens it: verifies every frame, cuts off an incomplete last write, and
   * refuses other damage.
   * @throws UnusableData with file and offset
   */
  open(identity: Identity): Promise<LogState>
  /** The present state. */
  state(): LogState
  /** Approximate size of the entries after `index`, for limits and metrics. */
  bytesAfter(index: LogIndex): number
  /**
   * Writes a batch. A rejection is final: after a failed fsync the contents of the file are
   * unknown, so the node has to stop (rule C6).
   */
  persist(batch: LogBatch): Promise<void>
  /**
   * Reads entries from `from` to `upTo`: at least one, then as many as fit into `bytesMax` bytes of
   * payload. Verifies checksums; a damaged entry rejects, and the node has to stop.
   * @throws LogCompacted when `from` was compacted
   */
  read(from: LogIndex, upTo: LogIndex, bytesMax: number): Promise<readonly Entry[]>
  /**
   * Removes the entries up to `base`, and files that hold nothing else. The caller guarantees that
   * the state machine holds them durably (rule E5). The new base is durable before a file is
   * deleted. Does nothing if `base` was compacted already.
   */
  compact(base: LogPosition): Promise<void>
  /**
   * Records that the installation of a snapshot begins, so that a restart finishes it. One at a
   * time; repeating the call does nothing. The snapshot must be above the commit index, or its last
   * entry must be in this log.
   */
  beginInstall(header: SnapshotHeader): Promise<void>
  /**
   * Records in one atomic write that the snapshot is installed: it becomes the base, and its
   * entries count as committed. Later entries are kept if the log holds the snapshot's last entry;
   * otherwise all entries are removed.
   */
  finishInstall(header: SnapshotHeader): Promise<void>
  /** Records a clean stop, and lets other processes use the directory. */
  close(): Promise<void>
}
