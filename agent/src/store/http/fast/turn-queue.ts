/** Further requests run in the next turn, so that a burst does not hold up heartbeats and commits. */
const REQUESTS_PER_TURN = 256

/**
 * Runs the requests of one turn of the event loop together, after all sockets are read. System calls between them would displace
 * their code from the CPU's caches, which makes a read cost the agent a seventh more.
 */
export class TurnQueue {
  /** null: this turn has had no request */
  #waiting: (() => void)[] | null = null

  /** The first request of a turn runs at once: on an idle server no other follows. @returns whether `run` has to wait */
  defers(run: () => void): boolean {
    if (this.#waiting !== null) {
      this.#waiting.push(run)
      return true
    }
    this.#waiting = []
    setImmediate(this.#onTurnEnd)
    return false
  }

  readonly #onTurnEnd = (): void => {
    const due = this.#waiting?.splice(0, REQUESTS_PER_TURN) ?? []
    if (this.#waiting?.length) setImmediate(this.#onTurnEnd)
    else this.#waiting = null
    for (const run of due) run()
  }
}
