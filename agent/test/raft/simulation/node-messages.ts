import type { Message } from '../../../src/raft/messages.ts'
import type { NodeId, SnapshotHeader } from '../../../src/raft/types.ts'
import type { StateHashNotice } from '../../../src/store/node/divergence.ts'

interface ChunkEnvelope {
  readonly from: NodeId
  readonly to: NodeId
  /** number of the request; replies to older ones are ignored */
  readonly requestId: number
}

/**
 * One piece of a snapshot file. Without `bytes` it only asks how much the receiver has. The size
 * of a file is its number of pieces.
 */
export interface Chunk extends ChunkEnvelope {
  readonly kind: 'chunk'
  readonly header: SnapshotHeader
  readonly offset: number
  readonly bytes: 0 | 1
}

export interface ChunkAnswer extends ChunkEnvelope {
  readonly kind: 'chunk-answer'
  readonly result:
    | { readonly kind: 'held'; readonly bytes: number }
    | { readonly kind: 'complete' }
    | { readonly kind: 'refused' }
}

export type SnapshotMessage = Chunk | ChunkAnswer

/** What nodes tell each other about their state hashes at check entries. */
export interface NoticeMessage {
  readonly kind: 'notice'
  readonly from: NodeId
  readonly to: NodeId
  readonly notice: StateHashNotice
}

/** All messages between nodes. */
export type NodeMessage = Message | SnapshotMessage | NoticeMessage

export function isRaftMessage(sent: NodeMessage): sent is Message {
  return sent.kind !== 'chunk' && sent.kind !== 'chunk-answer' && sent.kind !== 'notice'
}
