import type { Effect, Input } from '../../../src/raft/inputs-and-effects.ts'
import type { Message } from '../../../src/raft/messages.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import { ELECTION_TICKS } from './fault-mix.ts'
import type { SimulatedNode } from './node.ts'
import { must } from './violation.ts'

/**
 * During a leadership transfer the leader rejects writes. So each transfer ends within E of the last sign that the target
 * waits for its disk, and within 12 E in any case.
 */
export class TransferRules {
  /** ticks of a leader since its transfer began, and since the last such sign */
  readonly #ticks = new Map<NodeId, { all: number; quiet: number }>()

  stepped({ id, raft }: SimulatedNode, input: Input, effects: readonly Effect[]): void {
    const { role } = raft.state
    if (role.kind !== 'leader' || role.transfer === null) {
      this.#ticks.delete(id)
      return
    }
    const accepts = effects.some(({ kind }) => kind === 'accepted')
    must(!accepts, 'Transfers: a leader accepts nothing meanwhile')
    const ticks = this.#ticks.get(id) ?? { all: 0, quiet: 0 }
    this.#ticks.set(id, ticks)
    const { to } = role.transfer
    if (input.kind === 'receive' && input.message.from === to) {
      const lacksEntries = role.progress.get(to)?.match !== raft.last.index
      if (showsWaitForDisk(input.message, lacksEntries)) ticks.quiet = 0
    }
    if (input.kind !== 'tick') return
    must(++ticks.quiet < ELECTION_TICKS, 'Transfers: given up after E')
    must(++ticks.all < 12 * ELECTION_TICKS, 'Transfers: given up after 12 E at the latest')
  }
}

function showsWaitForDisk(message: Message, lacksEntries: boolean): boolean {
  if (message.kind === 'request-vote') return message.preVote && message.transfer
  return message.kind === 'heartbeat-reply' && lacksEntries
}
