import type { Message } from '../../../src/raft/messages.ts'
import type { LogIndex, NodeId, SnapshotHeader, Term } from '../../../src/raft/types.ts'
import type { Chance } from './chance.ts'
import type { FaultMix } from './fault-mix.ts'
import type { SimulatedNode } from './node.ts'
import type { Chunk, ChunkAnswer } from './node-messages.ts'
import type { SnapshotFiles } from './snapshot-files.ts'
import type { Tally } from './tally.ts'
import { must } from './violation.ts'

interface Parts {
  readonly node: SimulatedNode
  readonly mix: FaultMix
  readonly snapshots: SnapshotFiles
  readonly damage: Chance
  readonly faults: Tally
  readonly reached: Tally
  readonly send: (sent: Message | Chunk) => void
  /** Runs the callback after so many ticks, unless the node crashes meanwhile. */
  readonly after: (ticks: number, happen: () => void) => void
}

interface Transfer {
  readonly to: NodeId
  /** The term of the request. In another term, the end of the transfer is not reported. */
  readonly term: Term
  readonly header: SnapshotHeader
  /** the request that waits for its reply */
  requestId: number
  /** no reply has arrived yet */
  first: boolean
}

/** ticks without a reply after which a connection counts as broken */
const SILENCE_TICKS = 60

/**
 * Sends snapshots piece by piece, with one request at a time to each peer. Continues after the
 * pieces that the peer has.
 */
export class SnapshotSender {
  readonly #parts: Parts
  readonly #transfers = new Map<NodeId, Transfer>()
  /** the last snapshot, kept for other peers */
  #stored: SnapshotHeader | null = null
  #lastRequestId = 0

  constructor(parts: Parts) {
    this.#parts = parts
  }

  /** Replaces a transfer to the same peer from an earlier term. */
  begin(to: NodeId, atLeast: LogIndex): void {
    const { node, damage, after } = this.#parts
    this.#transfers.delete(to)
    // A snapshot of a diverged state machine would spread the fault unnoticed, a documented limit
    // of the product. So none is sent.
    if (node.machine.hasDiverged) {
      after(damage.within(1, 10), () => node.step({ kind: 'snapshot-sent', to, ok: false }))
      return
    }
    const header = this.#choose(atLeast)
    const transfer = { to, term: node.raft.state.term, header, requestId: 0, first: true }
    this.#transfers.set(to, transfer)
    after(damage.within(1, 10), () => {
      if (this.#transfers.get(to) === transfer) this.#ask(transfer, 0, 0)
    })
  }

  answered({ from, requestId, result }: ChunkAnswer): void {
    const transfer = this.#transfers.get(from)
    if (transfer === undefined || transfer.requestId !== requestId) return
    if (result.kind === 'held' && result.bytes > 0 && transfer.first) {
      this.#parts.reached.add('snapshot resumed')
    }
    transfer.first = false
    if (result.kind === 'held') this.#ask(transfer, result.bytes, 1)
    else this.#end(transfer, result.kind === 'complete')
  }

  /** A crash ends all transfers, but the stored snapshot stays. */
  crash(): void {
    this.#transfers.clear()
  }

  /** The disk was replaced. */
  forget(): void {
    this.#stored = null
  }

  #choose(atLeast: LogIndex): SnapshotHeader {
    const { node, mix, snapshots, damage } = this.#parts
    if (this.#stored !== null && this.#stored.position.index >= atLeast) return this.#stored
    must(node.machine.length >= atLeast, 'Snapshots: a leader sends only what it has applied')
    const pieces = damage.within(1, mix.snapshots.piecesMax)
    this.#stored = snapshots.take(node, pieces)
    return this.#stored
  }

  #ask(transfer: Transfer, offset: number, bytes: 0 | 1): void {
    const { node, mix, damage, faults, send, after } = this.#parts
    const { to, header } = transfer
    const requestId = ++this.#lastRequestId
    transfer.requestId = requestId
    if (damage.happens(mix.snapshots.lost / (header.bytes + 1))) {
      faults.add('connection of a snapshot broken')
      this.#end(transfer, false)
      return
    }
    send({ kind: 'chunk', from: node.id, to, requestId, header, offset, bytes })
    after(SILENCE_TICKS, () => {
      const isWaitingToJoin =
        this.#transfers.get(to) === transfer && transfer.requestId === requestId
      if (isWaitingToJoin) this.#end(transfer, false)
    })
  }

  #end(transfer: Transfer, whole: boolean): void {
    const { node, reached, send } = this.#parts
    const { to, header } = transfer
    const { role, term } = node.raft.state
    this.#transfers.delete(to)
    const ok = whole && role.kind === 'leader' && term === transfer.term
    if (ok) {
      reached.add('snapshot sent')
      send({ kind: 'install-snapshot', from: node.id, to, term, header })
    }
    node.step({ kind: 'snapshot-sent', to, ok })
  }
}
