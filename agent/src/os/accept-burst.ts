/** Requests wait for a burst of connections at most so long at a time, or for ten long turns. */
const HOLD_MS_MAX = 20
/** A turn counts at most so long. Longer ones still work on earlier requests, and would use up the time for one connection. */
const TURN_MS_MAX = 2

/**
 * Lets a busy server accept many new connections quickly.
 *
 * Node accepts one connection in each turn of the event loop. Under load a turn takes several milliseconds, so the last of 200
 * connections that nginx opens at once would wait for a second. While connections arrive turn after turn, the server therefore
 * starts no requests, which keeps the turns short.
 */
export class AcceptBurst {
  readonly #now: () => number
  /** consecutive turns with a new connection, up to the last one */
  #turns = 0
  #hasAccepted = false
  #hasRequest = false
  #isScheduled = false
  #held: (() => void)[] = []
  #heldMs = 0
  #countedAt = 0

  /** @param now monotonic ms */
  constructor(now: () => number = () => performance.now()) {
    this.#now = now
  }

  /** A single connection is no burst. */
  get isUnderWay(): boolean {
    return this.#turns > 1
  }

  onAccepted(): void {
    this.#schedule()
    this.#hasAccepted = true
  }

  /** Whether a request is the first of this turn, outside a burst. On an idle server it then need not wait for others. */
  takeFirstPlace(): boolean {
    const isFirst = !this.#hasRequest && !this.isUnderWay
    this.#hasRequest = true
    this.#schedule()
    return isFirst
  }

  /** Postpones work to the end of this turn, or of the burst that is under way. It runs in the order of the calls. */
  hold(work: () => void): void {
    if (this.#held.length === 0) {
      this.#heldMs = 0
      this.#countedAt = this.#now()
    }
    this.#held.push(work)
    this.#schedule()
  }

  #schedule(): void {
    if (!this.#isScheduled) setImmediate(this.#onTurnEnd)
    this.#isScheduled = true
  }

  readonly #onTurnEnd = (): void => {
    this.#isScheduled = false
    this.#hasRequest = false
    this.#turns = this.#hasAccepted ? this.#turns + 1 : 0
    this.#hasAccepted = false
    if (this.#turns > 0) this.#schedule()
    const now = this.#now()
    this.#heldMs += Math.min(now - this.#countedAt, TURN_MS_MAX)
    this.#countedAt = now
    if (this.isUnderWay && this.#heldMs < HOLD_MS_MAX) return
    const held = this.#held
    this.#held = []
    for (const work of held) work()
  }
}
