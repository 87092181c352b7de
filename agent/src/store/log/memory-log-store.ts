import { assert } from '../../lib/pure/assert.ts'
import { ENTRY_OVERHEAD_BYTES } from '../../raft/codec.ts'
import type { Entry, Identity, LogIndex, LogPosition, SnapshotHeader } from '../../raft/types.ts'
import type { FrameSummary } from './log-format.ts'
import {
  batchFrame,
  compactionFrame,
  installEndFrame,
  installStartFrame,
  LogMetadata,
  requireEntries,
} from './log-metadata.ts'
import { type LogBatch, type LogState, type LogStore, UnusableData } from './log-store.ts'

/**
 * A log in memory, for `--inmem` nodes and tests. It keeps its contents when it is closed and
 * opened again. It enforces the same rules as the log on disk.
 */
export class MemoryLogStore implements LogStore {
  readonly #metadata = new LogMetadata()
  readonly #entries: Entry[] = []
  #identity: Identity | null = null
  #isOpen = false
  #failure: unknown = null

  async open(identity: Identity): Promise<LogState> {
    if (this.#isOpen) throw new UnusableData('owner', 'the log in memory is in use')
    const own = this.#identity ?? identity
    const { clusterId, nodeId, incarnation } = own
    if (
      clusterId !== identity.clusterId ||
      nodeId !== identity.nodeId ||
      incarnation !== identity.incarnation
    ) {
      throw new UnusableData(
        'identity',
        `the log in memory belongs to node ${nodeId} of cluster ${clusterId}`,
      )
    }
    this.#identity = own
    this.#isOpen = true
    return this.#metadata.state()
  }

  state(): LogState {
    return this.#metadata.state()
  }

  bytesAfter(index: LogIndex): number {
    const held = this.#entries.slice(Math.max(0, index - this.#metadata.base.index))
    return held.reduce((sum, { payload }) => sum + payload.length + ENTRY_OVERHEAD_BYTES, 0)
  }

  async persist(batch: LogBatch): Promise<void> {
    this.#apply(() => batchFrame(batch))
    const base = this.#metadata.base.index
    if (batch.truncateFrom !== null) this.#entries.length = batch.truncateFrom - 1 - base
    for (const entry of batch.entries) this.#entries.push(entry)
  }

  async read(from: LogIndex, upTo: LogIndex, bytesMax: number): Promise<readonly Entry[]> {
    assert(this.#isOpen, 'the log is open')
    requireEntries(this.#metadata, from, upTo)
    const behind = this.#metadata.base.index + 1 // index of the first entry in the array
    let end = from - behind
    let bytes = this.#entries[end]?.payload.length ?? 0
    while (end < upTo - behind) {
      bytes += this.#entries[end + 1]?.payload.length ?? 0
      if (bytes > bytesMax) break
      end++
    }
    return this.#entries.slice(from - behind, end + 1)
  }

  async compact(base: LogPosition): Promise<void> {
    const before = this.#metadata.base.index
    this.#apply(() => compactionFrame(this.#metadata, base))
    this.#entries.splice(0, this.#metadata.base.index - before)
  }

  async beginInstall(header: SnapshotHeader): Promise<void> {
    this.#apply(() => installStartFrame(this.#metadata, header))
  }

  async finishInstall(header: SnapshotHeader): Promise<void> {
    const before = this.#metadata.base.index
    const summary = this.#apply(() => installEndFrame(this.#metadata, header))
    const removed = summary?.keepsSuffix ? this.#metadata.base.index - before : this.#entries.length
    this.#entries.splice(0, removed)
  }

  async close(): Promise<void> {
    this.#isOpen = false
  }

  #apply(plan: () => FrameSummary | null): FrameSummary | null {
    if (this.#failure !== null) throw this.#failure
    try {
      assert(this.#isOpen, 'the log is open')
      const summary = plan()
      if (summary === null) return null
      this.#metadata.checkFrame(summary)
      this.#metadata.addFrame(summary, { segment: 0, at: 0, end: 0 })
      return summary
    } catch (cause) {
      this.#failure = cause
      throw cause
    }
  }
}
