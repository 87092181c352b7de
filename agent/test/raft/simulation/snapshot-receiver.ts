import type { NodeId, SnapshotHeader } from '../../../src/raft/types.ts'
import type { Chance } from './chance.ts'
import type { FaultMix } from './fault-mix.ts'
import type { SimulatedNode } from './node.ts'
import type { Chunk, ChunkAnswer } from './node-messages.ts'
import type { Tally } from './tally.ts'

interface Parts {
  readonly node: SimulatedNode
  readonly mix: FaultMix
  readonly damage: Chance
  readonly faults: Tally
  readonly reached: Tally
}

/**
 * Stores the snapshot file that a leader sends. A newer one replaces it, except during its
 * install.
 */
export class SnapshotReceiver {
  readonly #parts: Parts
  #staged: { readonly header: SnapshotHeader; readonly held: number } | null = null

  constructor(parts: Parts) {
    this.#parts = parts
  }

  /** Whether the file of an install-snapshot message is complete. */
  isReady({ id }: SnapshotHeader): boolean {
    const staged = this.#staged
    return staged?.header.id === id && staged.held === staged.header.bytes
  }

  /** The file was installed or is not needed. */
  drop(): void {
    this.#staged = null
  }

  take({ from, to, requestId, header, offset, bytes }: Chunk): ChunkAnswer {
    const result = this.#accepts(from, header) ? this.#held(header, offset, bytes) : REFUSED
    return { kind: 'chunk-answer', from: to, to: from, requestId, result }
  }

  #accepts(from: NodeId, header: SnapshotHeader): boolean {
    const { node, reached } = this.#parts
    const { leader, install } = node.raft.state
    const staged = this.#staged
    if (from !== leader) {
      reached.add('snapshot refused: not from the leader')
      return false
    }
    if (staged?.header.id === header.id) return true
    if (install !== null) {
      reached.add('snapshot refused during an install')
      return false
    }
    if (staged !== null && staged.held > 0) reached.add('snapshot transfer replaced by a newer one')
    this.#staged = { header, held: 0 }
    return true
  }

  /** Accepts only the next piece: others are duplicated, late or out of order. */
  #held(header: SnapshotHeader, offset: number, bytes: number): ChunkAnswer['result'] {
    const { mix, damage, faults, reached } = this.#parts
    const before = this.#staged?.held ?? 0
    if (bytes > 0 && offset !== before) reached.add('chunk out of order')
    const held = offset === before ? before + bytes : before
    if (held > before && held === header.bytes && damage.happens(mix.snapshots.damaged)) {
      faults.add('snapshot damaged in transfer')
      this.#staged = null
      return REFUSED
    }
    this.#staged = { header, held }
    return held === header.bytes ? { kind: 'complete' } : { kind: 'held', bytes: held }
  }
}

const REFUSED = { kind: 'refused' } as const
