/**
 * The fields of a `Map` are no loss if they come back: they may be constants, or the state machine's `snapshot` may store them itself.
 * So a snapshot that has met such fields is restored into a new instance, whose Maps must then have the same fields.
 */
import { isShortForm } from '../../../store/engines/attached/short-form.ts'
import type { Instantiate } from '../instance.ts'
import { mutedUntil } from '../output.ts'
import { hasRoomForCopy } from './heap-watch.ts'
import { Replica, type State } from './replica.ts'
import { MapFields } from './snapshot-loss.ts'

export class LossCheck {
  readonly #instantiate: Instantiate
  /** The last fields that were checked. */
  #checked = { digest: '', areKept: false }

  constructor(instantiate: Instantiate) {
    this.#instantiate = instantiate
  }

  /** The replica's snapshot, without a `loss` that a restore disproves. @throws PartFailed */
  async snapshotOf(replica: Replica): Promise<State> {
    const state = replica.snapshot()
    // A short form never brings such fields back.
    if (!(state.loss instanceof MapFields) || isShortForm(replica.instance.machine)) return state
    const { digest } = state.loss
    if (digest !== this.#checked.digest) {
      if (!hasRoomForCopy()) return state
      const restored = await this.#digestOfCopy(replica, state).catch(() => null)
      this.#checked = { digest, areKept: restored === digest }
    }
    return this.#checked.areKept ? { ...state, loss: null } : state
  }

  async #digestOfCopy(replica: Replica, state: State): Promise<string | null> {
    const { taken, encoded } = replica.keep(state)
    const copy = new Replica(await mutedUntil(this.#instantiate))
    try {
      copy.restore({ ...taken, id: replica.origin, timeMs: replica.timeMs }, encoded)
      const { loss } = copy.snapshot()
      return loss instanceof MapFields ? loss.digest : null
    } finally {
      copy.instance.dispose()
    }
  }
}
