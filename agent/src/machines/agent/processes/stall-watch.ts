/**
 * Notices a process that still sends its reports, but gets nothing done. A state machine can break the channel, promises or timers of its
 * process in many ways, and so the agent judges from outside: a process stalls while it owes a reply, and asks for nothing.
 */

/** Timers and routes can still make these calls while the runner is stuck, so they do not count as progress. */
const NO_PROGRESS = ['report', 'respond', 'write', 'sendCommands', 'routeEnded', 'readBarrier']

export class StallWatch {
  /** The agent's calls that have no reply yet. */
  #owed = 0
  /** The calls of the process that the agent is working on. */
  #serving = 0
  #stalledMs = 0

  /** A stall is counted in the agent's ticks, so that a pause of the host does not count. @returns how long it has stalled */
  tick(ms: number): number {
    this.#stalledMs = this.#owed > 0 && this.#serving === 0 ? this.#stalledMs + ms : 0
    return this.#stalledMs
  }

  noteProgress(): void {
    this.#stalledMs = 0
  }

  awaitReply<Value>(reply: Promise<Value>): Promise<Value> {
    this.#owed++
    return reply.finally(() => {
      this.#owed--
      this.noteProgress()
    })
  }

  /**
   * Wraps the functions that the agent offers to the process, so that a call of one counts as progress.
   */
  watch<Offers extends object>(offers: Offers): Offers {
    const watched = Object.entries(offers)
      .filter(([name]) => !NO_PROGRESS.includes(name))
      .map(([name, offer]) => [name, (...args: unknown[]) => this.#serve(() => offer(...args))])
    return { ...offers, ...Object.fromEntries(watched) }
  }

  async #serve(act: () => unknown): Promise<unknown> {
    this.#serving++
    try {
      return await act()
    } finally {
      this.#serving--
      this.noteProgress()
    }
  }
}
