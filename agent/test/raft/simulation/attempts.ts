import type { Entry } from '../../../src/raft/types.ts'
import type { SimulatedNode } from './node.ts'
import { commandOf } from './state-machine.ts'
import type { Tally } from './tally.ts'
import { must } from './violation.ts'

/**
 * `open`: may take effect or not; `refused`: must never take effect; `answered`: must have taken
 * effect on all nodes.
 */
type Fate = 'open' | 'answered' | 'refused'

/** Every attempted write and read, and what its client was told about it. */
export class Attempts {
  readonly #reached: Tally
  /** indexed by attempt id */
  readonly #fates: Fate[] = []
  readonly #reads = new Set<number>()
  readonly #happened = new Set<number>()

  constructor(reached: Tally) {
    this.#reached = reached
  }

  /** The id of the next attempt. */
  get next(): number {
    return this.#fates.length
  }

  begin(kind: 'write' | 'read'): number {
    const id = this.#fates.push('open') - 1
    if (kind === 'read') this.#reads.add(id)
    return id
  }

  fate(id: number): Fate | undefined {
    return this.#fates[id]
  }

  answered(id: number): void {
    this.#reached.add(this.#reads.has(id) ? 'read answered' : 'write answered')
    this.#fates[id] = 'answered'
  }

  refused(id: number): void {
    must(!this.#happened.has(id), 'Clients: an applied write is never refused')
    this.#reached.add(this.#reads.has(id) ? 'read refused' : 'write refused')
    this.#fates[id] = 'refused'
  }

  applied(entry: Entry): void {
    const command = commandOf(entry)
    if (command === null) return
    must(this.#fates[command.attempt] !== 'refused', 'Clients: a refused write is never applied')
    this.#happened.add(command.attempt)
  }

  /** At the end: each of these nodes has applied every answered write exactly once. */
  checkMachines(nodes: readonly SimulatedNode[]): void {
    for (const { machine } of nodes) {
      must(machine.text() === nodes[0]?.machine.text(), 'State machines: all are equal in the end')
      const ids = machine.entries.flatMap(entry => commandOf(entry)?.attempt ?? [])
      const held = new Set(ids)
      must(held.size === ids.length, 'Clients: a proposal is appended once')
      for (const [id, fate] of this.#fates.entries()) {
        must(
          fate !== 'answered' || this.#reads.has(id) || held.has(id),
          'Clients: an answered write is applied everywhere',
        )
      }
    }
  }
}
