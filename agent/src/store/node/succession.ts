import { votersOf } from '../../raft/configuration.ts'
import type { State } from '../../raft/state.ts'
import type { NodeId, Term } from '../../raft/types.ts'

/** Timer ticks before the first turn, in which the other followers notice the loss too. */
const FIRST_TURN_TICKS = 2
/** Timer ticks of one turn: enough for a round trip and an fsync on a local network. */
const TURN_TICKS = 3
/** After this many turns of each voter, only the election timeout is left. */
const ROUNDS = 3

/**
 * Lets the voters campaign in turn, in the order of their names, after the leader's process has died. With random waits alone
 * two of them may campaign together and split the votes, which costs a whole election timeout.
 *
 * A turn passes without effect if its voter is down, lacks entries, or asks before the others have noticed the loss. Safety
 * does not depend on any of this: a turn is an election timeout that ends early.
 */
export class Succession {
  readonly #self: NodeId
  #vacancy: { readonly term: Term; readonly voters: readonly NodeId[]; ticks: number } | null = null

  constructor(self: NodeId) {
    this.#self = self
  }

  /** The process of `state.leader` has died. */
  begin({ term, leader, configuration }: Pick<State, 'term' | 'leader' | 'configuration'>): void {
    const voters = votersOf(configuration).filter(id => id !== leader)
    this.#vacancy = { term, voters: voters.sort(), ticks: 0 }
  }

  /** Called with each timer tick. @returns whether this node's turn begins */
  tick({ term, leader }: Pick<State, 'term' | 'leader'>): boolean {
    if (this.#vacancy?.term !== term || leader !== null) this.#vacancy = null
    if (this.#vacancy === null) return false
    const { voters } = this.#vacancy
    const turn = (++this.#vacancy.ticks - FIRST_TURN_TICKS) / TURN_TICKS
    if (!Number.isInteger(turn) || turn >= ROUNDS * voters.length) return false
    return voters[turn % voters.length] === this.#self
  }
}
