import { memberOf } from '../../../src/raft/configuration.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import type { CoreHandle, WipedMark } from '../../../src/store/node/node-options.ts'
import { WipedNodeGuard } from '../../../src/store/node/wiped-node.ts'
import type { SimulatedNode } from './node.ts'

const SILENT = { debug() {}, info() {}, warn() {}, error() {} }

/** The mark of a wiped node (B17), which survives its crashes, and the real guard that sets it. */
export class SimulatedWipedMark implements WipedMark {
  readonly #node: SimulatedNode
  #isSet = false
  /** null in the first process, which has the node's first disk */
  #guard: WipedNodeGuard | null = null

  constructor(node: SimulatedNode) {
    this.#node = node
  }

  exists(): boolean {
    return this.#isSet
  }

  set(): void {
    this.#isSet = true
  }

  clear(): void {
    this.#isSet = false
  }

  restart(): void {
    const node = this.#node
    const identity = { clusterId: 'simulation', nodeId: node.id, incarnation: node.incarnation }
    const core: CoreHandle = {
      state: () => node.raft.state,
      post: input => node.step(input),
      fail: error => {
        throw error
      },
    }
    const isReplica = (peer: NodeId) => memberOf(node.configuration, peer)?.role === 'edge'
    this.#guard = new WipedNodeGuard({ identity, logger: SILENT, wipedMark: this }, core, {
      isReplica,
    })
    this.#guard.start()
  }

  refusedBy(peer: NodeId): void {
    if (this.#node.up && !this.#node.paused) this.#guard?.onRefused(peer)
  }

  tick(): void {
    this.#guard?.tick()
  }
}
