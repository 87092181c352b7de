/** Further requests run in the next turn, so that a burst does not hold up heartbeats and commits. */
const REQUESTS_PER_TURN = 256
/**
 * Node accepts only one connection in each turn, so those of a burst would stay in the backlog while turns are long. Requests
 * therefore wait for up to this many short turns, as long as each brings a connection.
 */
const ACCEPTING_TURNS_MAX = 64

/**
 * Runs the requests of one turn of the event loop together, after all sockets are read. System calls between them would displace
 * their code from the CPU's caches, which makes a read cost the agent a seventh more.
 */
export class TurnQueue {
  /** null: this turn has had no request */
  #waiting: (() => void)[] | null = null
  #hasAccepted = false
  #acceptingTurns = 0

  noteConnection(): void {
    this.#hasAccepted = true
  }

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
    const mayAcceptMore = this.#hasAccepted && this.#acceptingTurns < ACCEPTING_TURNS_MAX
    this.#hasAccepted = false
    this.#acceptingTurns = mayAcceptMore ? this.#acceptingTurns + 1 : 0
    if (mayAcceptMore) {
      setImmediate(this.#onTurnEnd)
      return
    }
    const due = this.#waiting?.splice(0, REQUESTS_PER_TURN) ?? []
    if (this.#waiting?.length) setImmediate(this.#onTurnEnd)
    else this.#waiting = null
    for (const run of due) run()
  }
}
