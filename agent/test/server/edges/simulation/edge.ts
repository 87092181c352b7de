/** The node of a simulated edge. It needs no state machine, since it checks that it gets nothing but the committed log. */
import assert from 'node:assert/strict'
import type { Entry, SnapshotHeader } from '../../../../src/raft/types.ts'
import type { Applied } from '../../../../src/sdk/engine/state-machine.ts'
import type { EdgeFeed } from '../../../../src/server/edges/feed/edge-feed.ts'
import type { FeedSink, SignedBatch } from '../../../../src/server/edges/feed/feed-api.ts'
import { MemoryBatches } from '../../../../src/server/edges/feed/memory-batches.ts'
import type { TreeHost } from '../../../../src/server/edges/links/link-api.ts'
import type { Log } from './core.ts'
import { MemorySnapshots } from './memory-snapshots.ts'
import type { Port } from './network.ts'

export interface EdgeSpec {
  readonly feeds?: boolean
  readonly region?: string
  /** Of batches, for children. */
  readonly keptBytes?: number
}

interface Surroundings {
  readonly log: Log
  /** The feed would take an error of the sink for a failed entry. */
  check(test: () => void): void
  onApplied(edge: Edge, after: number): void
}

export class Edge implements FeedSink {
  readonly host: TreeHost
  readonly spec: EdgeSpec
  readonly firstVoters: readonly TreeHost[]
  /** The roster has it from this entry on. */
  readonly enrolledAt: number
  readonly batches: MemoryBatches
  readonly snapshots = new MemorySnapshots()
  /** The state that it has reached; the log may lose that entry in a takeover. */
  state: Applied
  /** Null: it does not run. */
  process: { readonly feed: EdgeFeed; readonly port: Port } | null = null
  /** Time for each batch. */
  applyMs = 0
  /** In place of `applyMs`, for an edge that shares its core. */
  processor: { msFor(entries: number): number } | null = null
  isDiskFull = false
  /** An entry that only a snapshot gets it past. */
  failsAt: number | null = null
  isDiverged = false
  readonly #around: Surroundings

  constructor(
    host: TreeHost,
    { spec, firstVoters }: Pick<Edge, 'spec' | 'firstVoters'>,
    around: Surroundings,
  ) {
    this.host = host
    this.spec = spec
    this.firstVoters = firstVoters
    this.enrolledAt = around.log.last
    this.batches = new MemoryBatches(spec.feeds ? (spec.keptBytes ?? 200_000) : 0)
    this.state = around.log.stateAt(0)
    this.#around = around
  }

  get index(): number {
    return this.state.index
  }

  get feed(): EdgeFeed {
    assert(this.process !== null, `${this.host.name} runs`)
    return this.process.feed
  }

  applied(): Applied {
    const { state } = this
    return this.isDiverged ? { ...state, chainHash: new Uint8Array(32) } : state
  }

  async apply(entries: readonly Entry[], batch: SignedBatch): Promise<void> {
    const { log, check, onApplied } = this.#around
    const after = this.index
    if (this.isDiskFull) throw new Error('the disk is full')
    if (entries.some(({ index }) => index === this.failsAt)) throw new Error('a bug')
    const clock = this.process?.port.clock
    const ms = this.processor?.msFor(entries.length) ?? this.applyMs
    if (ms > 0) await new Promise<void>(resume => clock?.after(ms, resume))
    check(() => {
      for (const { index, term, kind, payload } of entries) {
        const real = log.committed[this.index]?.entry
        this.state = log.stateAt(this.index + 1)
        const isSame = real?.index === index && real.term === term && real.kind === kind
        const isReal = isSame && Buffer.compare(real.payload, payload) === 0
        if (!isReal) assert.fail(`${this.host.name} applies as ${this.index} what the log lacks`)
      }
    })
    this.batches.add(batch)
    onApplied(this, after)
  }

  async install({ position, bytes }: SnapshotHeader): Promise<void> {
    const { log, check } = this.#around
    if (this.isDiskFull) throw new Error('the disk is full')
    check(() => {
      assert(position.index >= this.index + Number(!this.isDiverged), 'a snapshot leads forward')
      const real = Buffer.alloc(bytes, log.stateAt(position.index).chainHash)
      assert(real.equals(this.snapshots.file ?? Buffer.of()), 'a snapshot is a state of the log')
    })
    this.state = log.stateAt(position.index)
    this.isDiverged = false
    this.batches.clear()
  }
}
