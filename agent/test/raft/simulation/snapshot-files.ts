import { encodeConfiguration } from '../../../src/raft/codec.ts'
import type { SnapshotHeader } from '../../../src/raft/types.ts'
import type { SimulatedNode } from './node.ts'
import { SimulatedStateMachine } from './state-machine.ts'
import { must } from './violation.ts'

/** All snapshots ever taken: copies of state machines. */
export class SnapshotFiles {
  readonly #files = new Map<string, SimulatedStateMachine>()

  /** @param pieces size of the file */
  take(node: SimulatedNode, pieces: number): SnapshotHeader {
    const { machine, machineConfiguration } = node
    const id = `${node.id}-${this.#files.size}`
    const file = new SimulatedStateMachine()
    file.restore(machine)
    this.#files.set(id, file)
    return {
      position: machine.position,
      configuration: encodeConfiguration(machineConfiguration),
      id,
      bytes: pieces,
      sha256: '',
    }
  }

  file({ id }: SnapshotHeader): SimulatedStateMachine {
    const file = this.#files.get(id)
    must(file !== undefined, 'Snapshots: only existing snapshots are installed')
    return file
  }
}
