/**
 * Spreads a burst of requests to other agents over time. Each such request needs a TLS handshake,
 * which takes milliseconds of CPU time at both ends. Hundreds of them in one turn of the event loop
 * would delay the leader's heartbeats until another node starts an election.
 *
 * The requests start in order, at most one in each turn, so a busy agent starts fewer of them. A
 * request's timeout begins only when the request starts.
 */
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'

/** The next request starts when the previous one has ended, or has run for this long. */
const HEAD_START_MS = 10

export class Pacer {
  /** Resolves when the next request may start. */
  #ready: Promise<unknown> = Promise.resolve()

  /** Calls `request` when all earlier requests have started, and returns its result. */
  run<Result>(request: () => Promise<Result>): Promise<Result> {
    const result = this.#ready.then(request)
    const ended = result.catch(() => {})
    this.#ready = this.#ready
      .then(() => Promise.race([ended, pause(HEAD_START_MS)]))
      .then(() => nextTurn())
    return result
  }
}
