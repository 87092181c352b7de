/** The read barriers of a state machine's process. The requests that ask at about the same time share one. */
import type { Clock } from '../../lib/os/clock.ts'
import type { View } from '../shared/protocol.ts'
import type { Barrier } from './freshness.ts'

/** A barrier that no query waits for begins after this time. */
const LATER_MS = 10

interface BarrierAgent {
  readonly view: Pick<View, 'mayRun' | 'node'>
  call(name: 'readBarrier'): Promise<number | null>
}

export class Barriers {
  readonly #agent: BarrierAgent
  readonly #clock: Pick<Clock, 'immediate' | 'after'>
  #next: Promise<number | null> | null = null
  #later: Barrier | null = null
  /** The term in which a barrier has last been passed. */
  #passedTerm: number | null = null

  constructor(agent: BarrierAgent, clock: Pick<Clock, 'immediate' | 'after'>) {
    this.#agent = agent
    this.#clock = clock
  }

  /** This node has been elected, and may not yet have applied the last batches of the leader before it. */
  get isNewLeader(): boolean {
    const { mayRun, node } = this.#agent.view
    return node.leader === node.id && !mayRun && node.term !== this.#passedTerm
  }

  /** Resolves with a batch that includes every write acknowledged before this call, or with null if no leader answers soon. */
  pass(): Promise<number | null> {
    this.#next ??= new Promise(resolve => this.#clock.immediate(() => resolve(this.#ask())))
    return this.#next
  }

  /**
   * Returns a barrier that passes in the background. A leader's queries need not wait for it, and still count as confirmed if the leader
   * hands over later.
   */
  later(): Barrier {
    if (this.#later !== null) return this.#later
    const barrier: Barrier = { sequence: null }
    this.#later = barrier
    this.#clock.after(LATER_MS, () => {
      this.#later = null
      void this.pass().then(sequence => Object.assign(barrier, { sequence }))
    })
    return barrier
  }

  async #ask(): Promise<number | null> {
    this.#next = null
    const { term } = this.#agent.view.node
    const sequence = await this.#agent.call('readBarrier')
    if (sequence !== null) this.#passedTerm = term
    return sequence
  }
}
