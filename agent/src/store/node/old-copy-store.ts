/** The record on a node's disk that it has gone back in time: see old-copy.ts. */
import type { NodeId } from '../../raft/types.ts'

/** How the old copy was found. */
export interface OldCopy {
  /** the leader that has counted on the lost entries, and its term */
  readonly leader: NodeId
  readonly term: number
  /** the node had acknowledged the log at least up to this index */
  readonly acknowledged: number
  /** Nothing was lost, but that leader has other entries than the node has committed, at `acknowledged` or near it (B20). */
  readonly conflict?: boolean | undefined
}

/** `unreadable`: the record exists but is damaged, which is no reason to vote again. */
export type OldCopyRecord = OldCopy | 'unreadable'

export interface OldCopyStore {
  /** Null if the node was never found to be an old copy. */
  read(): Promise<OldCopyRecord | null>
  /** Durable when it resolves. */
  write(found: OldCopy): Promise<void>
}
