/**
 * Decides which effects of commands are problems. A network call always is. A timer may only wake listeners, so the state is
 * compared before and after its callback. For a large state that is too slow, and is left to the comparison of marks.
 */

import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { type Effect, type EffectListener, effects } from '../../../sdk/machine/effects.ts'
import { CheckpointBudget } from './checkpoint.ts'
import type { Follower } from './follower.ts'
import type { Replica } from './replica.ts'

interface Sample {
  readonly replica: Replica
  readonly commands: number
  readonly hash: string | null
}

export class EffectWatch implements EffectListener {
  readonly problems: Set<Effect> = new Set()
  readonly #follower: Pick<Follower, 'replica'>
  readonly #budget = new CheckpointBudget()
  #before: Sample | null = null

  constructor(follower: Pick<Follower, 'replica'>) {
    this.#follower = follower
  }

  onEffect(effect: Effect): void {
    if (effect === 'network') this.problems.add(effect)
  }

  beforeCallback(): void {
    const { replica } = this.#follower
    if (!replica?.isSmall || !effects.has('timer') || this.problems.has('timer')) return
    this.#budget.spend(() => {
      this.#before = { replica, commands: replica.commands, hash: hashOf(replica) }
    })
  }

  afterCallback(): void {
    if (this.#before === null) return
    const { replica, commands, hash } = this.#before
    this.#before = null
    // A listener that the timer has woken may have sent a command.
    if (replica !== this.#follower.replica || replica.commands !== commands) return
    if (hashOf(replica) !== hash) this.problems.add('timer')
  }
}

/** Returns null if the snapshot fails. */
function hashOf(replica: Replica): string | null {
  return parsedOrNull(() => replica.snapshot().hash)
}
