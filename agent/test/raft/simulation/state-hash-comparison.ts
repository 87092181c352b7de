import { votersOf } from '../../../src/raft/configuration.ts'
import type { Entry, NodeId } from '../../../src/raft/types.ts'
import {
  DivergenceDetector,
  everyVoter,
  type StateHashNotice,
} from '../../../src/store/node/divergence.ts'
import type { SimulatedNode } from './node.ts'
import type { NoticeMessage } from './node-messages.ts'
import type { Scheduler } from './scheduler.ts'
import { must } from './violation.ts'

interface Parts {
  readonly node: SimulatedNode
  readonly scheduler: Scheduler
  readonly send: (message: NoticeMessage) => void
}

/** What a tick lasts for the detector: it waits for answers for some ticks, not for the whole run. */
const TICK_MS = 100

/** Compares the state hashes of the nodes at check entries, with the real detector. */
export class StateHashComparison {
  readonly #parts: Parts
  #detector: DivergenceDetector

  constructor(parts: Parts) {
    this.#parts = parts
    this.#detector = new DivergenceDetector(parts.node.id)
  }

  /** Reports are not stored on disk. */
  crash(): void {
    this.#detector = new DivergenceDetector(this.#parts.node.id)
  }

  /** The last applied entry is this check entry. */
  passed({ index, term }: Entry): void {
    const { node, scheduler } = this.#parts
    const stateHash = new Uint8Array(new Uint32Array([node.machine.hash]).buffer)
    const own = { index, term, stateHash }
    this.#detector.recordOwn(own, scheduler.now * TICK_MS)
    for (const { id } of node.configuration.members) this.#tell(id, { kind: 'report', report: own })
    this.#judge()
  }

  heard({ from, notice }: NoticeMessage): void {
    const { ownReport: report } = this.#detector
    if (notice.kind === 'question') {
      if (report !== null) this.#tell(from, { kind: 'answer', id: notice.id, report })
      return
    }
    if (notice.kind === 'answer') this.#detector.recordAnswer(from, notice.id, notice.report)
    else if (this.#detector.recordPeer(from, notice.report) && report !== null)
      this.#tell(from, { kind: 'report', report })
    this.#judge()
  }

  #tell(to: NodeId, notice: StateHashNotice): void {
    const from = this.#parts.node.id
    if (to !== from) this.#parts.send({ kind: 'notice', from, to, notice })
  }

  #judge(): void {
    const { node, scheduler } = this.#parts
    const { configuration } = node
    if (node.quarantined || votersOf(configuration).length === 0) return
    const now = scheduler.now * TICK_MS
    const verdict = this.#detector.verdict(configuration, now)
    if (verdict.kind === 'open') {
      const id = this.#detector.ask(configuration, now)
      if (id !== null)
        for (const voter of everyVoter(configuration)) this.#tell(voter, { kind: 'question', id })
    }
    if (verdict.kind !== 'differs') return
    must(node.machine.hasDiverged, 'State machines: only a diverged one is quarantined')
    node.quarantine()
  }
}
