import { messageOf } from '../../lib/pure/error-message.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { State } from '../../raft/state.ts'
import type { NodeId, SnapshotHeader } from '../../raft/types.ts'
import type { Applied } from '../../sdk/engine/state-machine.ts'
import { type SnapshotStore, sameSnapshot } from '../log/snapshot-store.ts'
import type { ChunkAnswer, SnapshotChunk } from '../peers/transport.ts'
import type { FaultPointHook } from './fault-points.ts'
import type { SnapshotCounters } from './metrics.ts'

export interface ReceiverOptions {
  readonly store: SnapshotStore
  readonly machine: { inspect(file: string): Applied | Promise<Applied> }
  /** state of the Raft core */
  readonly state: () => Readonly<State>
  readonly logger: Logger
  readonly counters: SnapshotCounters
  readonly reach: FaultPointHook
}

/** A completely received snapshot that is being verified. */
interface Inspection {
  readonly header: SnapshotHeader
  readonly answer: Promise<ChunkAnswer>
}

/** Receives a snapshot from the leader, and verifies it before the Raft core hears of it. */
export class SnapshotReceiver {
  readonly #options: ReceiverOptions
  readonly #abort = new AbortController()
  #inspection: Inspection | null = null
  #received: SnapshotHeader | null = null

  constructor(options: ReceiverOptions) {
    this.#options = options
  }

  /** Stores a chunk. Never rejects: a failure is part of the response. */
  async onChunk(from: NodeId, chunk: SnapshotChunk): Promise<ChunkAnswer> {
    const { header } = chunk
    const why = this.#objection(from, header)
    if (why !== null) return { kind: 'refused', why }
    try {
      return await this.#store(chunk)
    } catch (error) {
      if (this.#abort.signal.aborted) return { kind: 'refused', why: 'the node is stopping' }
      const { counters, logger } = this.#options
      counters.failed++
      logger.warn(
        { err: error, peer: from, snapshot: header.id },
        'snapshot rejected, so this node stays behind until the leader has sent it again',
      )
      return { kind: 'refused', why: messageOf(error) }
    }
  }

  /** The file of this snapshot once it is complete, verified and durable; else null. */
  receivedFile(header: SnapshotHeader): string | null {
    const isSame = this.#received !== null && sameSnapshot(this.#received, header)
    return isSame ? this.#options.store.stagedFile(header.id) : null
  }

  /** The received snapshot is in the state machine, so its file can be deleted. */
  async installed(): Promise<void> {
    this.#received = null
    await this.#options.store.dropStaged()
  }

  /** Refuses further chunks. */
  stop(): void {
    this.#abort.abort(new Error('the node is stopping'))
  }

  #objection(from: NodeId, header: SnapshotHeader): string | null {
    const { leader, install } = this.#options.state()
    if (this.#abort.signal.aborted) return 'the node is stopping'
    if (from !== leader) return `${from} is not the leader known to this node`
    const busy = install?.header ?? this.#inspection?.header ?? null
    if (busy !== null && !sameSnapshot(busy, header)) return 'another snapshot is being installed'
    return null
  }

  async #store(chunk: SnapshotChunk): Promise<ChunkAnswer> {
    const { store, counters, reach } = this.#options
    const { header, offset, bytes } = chunk
    if (this.receivedFile(header) !== null) return { kind: 'complete' }
    if (this.#inspection !== null) return this.#inspection.answer
    this.#received = null
    const received = await store.receive(chunk)
    if (received.kind === 'held') {
      if (bytes.length > 0 && received.bytes === offset + bytes.length) {
        counters.bytesReceived += bytes.length
        reach('chunk:received')
      }
      return received
    }
    if (this.#inspection === null) {
      counters.bytesReceived += bytes.length
      reach('chunk:received')
      const answer = this.#inspect(header, received.file).finally(() => {
        this.#inspection = null
      })
      this.#inspection = { header, answer }
    }
    return this.#inspection.answer
  }

  async #inspect(header: SnapshotHeader, file: string): Promise<ChunkAnswer> {
    const { store, machine, counters, reach, logger } = this.#options
    try {
      checkContent(await machine.inspect(file), header)
      await store.accept(header, this.#abort.signal)
    } catch (error) {
      await store.dropStaged()
      throw error
    }
    this.#received = header
    reach('transfer:whole')
    counters.received++
    const { position, bytes } = header
    logger.info({ position, bytes }, 'snapshot received')
    return { kind: 'complete' }
  }
}

function checkContent({ index, term, configuration }: Applied, header: SnapshotHeader): void {
  const { position } = header
  if (index !== position.index || term !== position.term) {
    throw new Error(
      `the file contains entry ${index} of term ${term}, but its header says entry ${position.index} of term ${position.term}`,
    )
  }
  if (Buffer.compare(configuration, header.configuration) !== 0) {
    throw new Error('the membership in the file differs from the one in its header')
  }
}
