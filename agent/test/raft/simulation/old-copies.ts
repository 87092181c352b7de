import type { Entry } from '../../../src/raft/types.ts'
import type { DurableImage } from '../durable-image.ts'
import type { Chance } from './chance.ts'
import type { SimulatedNode } from './node.ts'
import { SimulatedStateMachine } from './state-machine.ts'

/** The files of a node at one moment, as a snapshot of its virtual machine has them. */
export interface DataCopy {
  readonly incarnation: string
  readonly image: DurableImage
  readonly machine: SimulatedStateMachine
  readonly before: readonly Entry[]
}

/** The copies that were made of the nodes' files: the latest of each node. */
export class DataCopies {
  readonly #copies = new Map<SimulatedNode, DataCopy>()
  readonly #chance: Chance

  constructor(chance: Chance) {
    this.#chance = chance
  }

  /** Returns an earlier copy of the node's present disk, or makes one for later. */
  takeOrMake(node: SimulatedNode): DataCopy | null {
    const earlier = this.#copies.get(node)
    if (earlier?.incarnation === node.incarnation && this.#chance.happens(0.5)) return earlier
    const machine = new SimulatedStateMachine()
    machine.restore(node.machine)
    const { incarnation, disk, before } = node
    this.#copies.set(node, { incarnation, image: disk.image.copy(), machine, before })
    return null
  }
}
