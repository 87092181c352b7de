/**
 * Decides whether a request has run. No I/O. Three places follow a request with this state machine:
 *
 *     the state machine's process    each command            hosted-request.ts
 *     the agent beside it     each proposed batch     ../agent/requests/requests.ts, for the case that the process ends
 *     the agent of the client each attempt            ../agent/leader/attempts.ts
 *
 * A request is *clean* while each of its commands has surely had no effect:
 *
 *              begin                    end('written')
 *     clean ◄──────────► suspended ───────────────────► written
 *       │   end('none')
 *       └─► closed, by `handBack` or `refuse`
 *
 * What must never happen (rule F3): a request that is not clean begins again, or hears that nothing was changed; or a command
 * begins after either of these.
 */
import { OUTCOME_PROBLEMS, type Problem } from '../../platform/http/reply.ts'

/** `written`: the command is stored, or its outcome is unknown. */
export type Effect = 'none' | 'written'

/**
 * What a response means for its request. It travels beside the response, so nothing has to guess it from a status or a body.
 *
 *     answered     The response is a result, a rejection, or the author's own. Nobody repeats the request.
 *     refused      The request is clean and closed, so it may be repeated.
 *     unfinished   It may have taken effect, so it may be repeated only with an `Idempotency-Key`.
 */
export const VERDICTS = ['answered', 'refused', 'unfinished'] as const
export type Verdict = (typeof VERDICTS)[number]

/** `open`: it has no response yet. `abandoned`: its client has left first. `handed-back`: it begins again elsewhere. */
export type Phase = 'open' | 'responded' | 'abandoned' | 'handed-back'

/** Use this only for an error that raft-nginx has made itself, and that no author's code has seen. */
export function verdictOfProblem({ status }: Problem): Verdict {
  return status === OUTCOME_PROBLEMS.unknown.status ? 'unfinished' : 'refused'
}

/** `Reason` is what the commands of a closed request get. */
export class RequestState<Reason = never> {
  #phase: Phase = 'open'
  #underWay = 0
  #hasWritten = false
  #closedWith: Reason | null = null

  get phase(): Phase {
    return this.#phase
  }

  get hasWritten(): boolean {
    return this.#hasWritten
  }

  get isClean(): boolean {
    return !this.#hasWritten && this.#underWay === 0
  }

  get closedWith(): Reason | null {
    return this.#closedWith
  }

  /** Call it just before a command leaves for the log. @returns null if it may leave; `end` must then follow */
  begin(): Reason | null {
    if (this.#closedWith === null) this.#underWay++
    return this.#closedWith
  }

  end(effect: Effect): void {
    this.#underWay--
    if (effect === 'written') this.noteWrite()
  }

  /** Call it also for a command that an earlier attempt has stored, or may have stored. */
  noteWrite(): void {
    this.#hasWritten = true
  }

  /** No further command begins. The first reason stays. */
  close(reason: Reason): void {
    this.#closedWith ??= reason
  }

  /** @returns whether the client may hear that nothing was changed. The request is then closed */
  refuse(reason: Reason): boolean {
    if (this.isClean) this.close(reason)
    return this.isClean
  }

  /** @returns whether the request may begin again. This run is then closed, and has no response */
  handBack(reason: Reason): boolean {
    if (this.#phase !== 'open' || !this.isClean) return false
    this.#phase = 'handed-back'
    this.#closedWith = reason
    return true
  }

  /** @returns false if the request has already left the phase `open` */
  finish(phase: 'responded' | 'abandoned'): boolean {
    if (this.#phase !== 'open') return false
    this.#phase = phase
    return true
  }
}
