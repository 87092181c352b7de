import type { Effect, Input } from '../../../src/store/raft/inputs-and-effects.ts'
import type { NodeId } from '../../../src/store/raft/types.ts'
import { ELECTION_TICKS } from './fault-mix.ts'
import type { SimulatedNode } from './node.ts'
import { must } from './violation.ts'

/** During a leadership transfer the leader rejects writes. So each transfer ends within E. */
export class TransferRules {
  /** ticks of a leader since its transfer began */
  readonly #ticks = new Map<NodeId, number>()

  stepped({ id, raft }: SimulatedNode, input: Input, effects: readonly Effect[]): void {
    const { role } = raft.state
    if (role.kind !== 'leader' || role.transfer === null) {
      this.#ticks.delete(id)
      return
    }
    const accepts = effects.some(({ kind }) => kind === 'accepted')
    must(!accepts, 'Transfers: a leader accepts nothing meanwhile')
    if (input.kind !== 'tick') return
    const ticks = (this.#ticks.get(id) ?? 0) + 1
    this.#ticks.set(id, ticks)
    must(ticks < ELECTION_TICKS, 'Transfers: given up after E')
  }
}
