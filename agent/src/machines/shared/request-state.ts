/**
 * How far a request has come, and whether it has run. No I/O. Three places follow a request with `RequestState`:
 *
 *     the state machine's process    each command, and the route     hosted-request.ts
 *     the agent beside it            each proposed batch             ../agent/requests/requests.ts, for the case that the process ends
 *     the agent of the client        each attempt                    ../agent/leader/attempts.ts
 *
 * Its commands, its route and its response each go their own way, because a route may call commands after its response has begun.
 * A request is *clean* while each of its commands has surely had no effect.
 *
 *                          begin                  end(true)
 *     commands    clean ◄────────► under way ─────────────► written
 *                   │    end(false)
 *                   └─► closed, by `handBack` or `refuse`
 *
 *     route       none ─► running ─► returned ─► over       `none`: the request is one command or query
 *     ending      null ─► one of `Ending`
 *
 * What must never happen (rule F3): a request that is not clean begins again, or hears that nothing was changed; or a command
 * begins after either of these.
 */
import { OUTCOME_PROBLEMS, type Problem } from '../../platform/http/reply.ts'
import { OTHER_VERSION } from './client-problems.ts'

/**
 * What a response means for its request. It travels beside the response, so nothing has to guess it from a status or a body.
 *
 *     answered      The response is a result, a rejection, or the author's own. Nobody repeats the request.
 *     unfinished    It may have taken effect, so it may be repeated only with an `Idempotency-Key`.
 *
 * The others are refusals, each with its reason. The request is clean and closed, so it may be repeated.
 *
 *     not-leader    Another node must run it.
 *     unavailable   The cause may pass soon, as an overload or an election does.
 *     moved         Its route has met the error of a request that has begun again.
 *     refused       A repetition would not help at present, as with a full disk or a bad token.
 */
export const VERDICTS = [
  'answered',
  'unfinished',
  'not-leader',
  'unavailable',
  'moved',
  'refused',
] as const
export type Verdict = (typeof VERDICTS)[number]

export function isRefused(verdict: Verdict): boolean {
  return verdict !== 'answered' && verdict !== 'unfinished'
}

/** The reason of a refusal that raft-nginx has made with this status. */
export function refusalWith(status: number): Verdict {
  if (status === 421) return 'not-leader'
  return status === 503 ? 'unavailable' : 'refused'
}

/** Use this only for an error that raft-nginx has made itself, and that no author's code has seen. */
export function verdictOfProblem({ status, code }: Problem): Verdict {
  if (status === OUTCOME_PROBLEMS.unknown.status) return 'unfinished'
  // The version of the route does not come back.
  return code === OTHER_VERSION.code ? 'refused' : refusalWith(status)
}

/** A clean request leaves its process without a response. `again`: it needs another process of this node. `not-leader`: it needs the leader. */
export type HandBack = 'again' | 'not-leader'

/** How one run of a request ends, which is what the process tells its agent. `gone`: its client has left first. */
export type Ending = 'response' | 'gone' | HandBack

/**
 * What a voter tells the leader of a route whose commands it sends there.
 *
 *     unwritten   It has changed nothing, so its request may still move to the leader, or be refused and repeated.
 *     written     A command of it is stored, or may be. A deployment waits until the route returns.
 *     returned    It has given its response. It may still call commands, from a stream or from `waitUntil`.
 */
export const ROUTE_STAGES = ['unwritten', 'written', 'returned'] as const
export type RouteStage = (typeof ROUTE_STAGES)[number]

/** `Reason` is what the commands of a closed request get. */
export class RequestState<Reason = never> {
  verdict: Verdict = 'answered'
  /** `over`: the response is complete or its client has left, and the work of `waitUntil` has ended. */
  route: 'none' | 'running' | 'returned' | 'over' = 'none'
  /** The commands that the route has called, and that have no outcome yet. Some may not have left for the log. */
  pending = 0
  /** How many promises that the route has passed to `waitUntil` are pending. */
  lateWork = 0
  /** The response is complete, or its client has left. That may happen before the route returns. */
  hasResponseEnded = false
  /** The response has begun before any command was known to be stored, or had an unknown outcome. */
  hasRespondedFirst = false
  #ending: Ending | null = null
  #underWay = 0
  #hasWritten = false
  #closedWith: Reason | null = null

  get ending(): Ending | null {
    return this.#ending
  }

  get isHandedBack(): boolean {
    return this.#ending === 'again' || this.#ending === 'not-leader'
  }

  get hasWritten(): boolean {
    return this.#hasWritten
  }

  get closedWith(): Reason | null {
    return this.#closedWith
  }

  get isClean(): boolean {
    return !this.#hasWritten && this.#underWay === 0
  }

  /** The request is clean, and the route waits for no command. Only then may an error say that nothing was changed. */
  get isUntouched(): boolean {
    return this.isClean && this.pending === 0
  }

  /** A command has no outcome yet, or work that the route has passed to `waitUntil` goes on. */
  get isBusy(): boolean {
    return this.pending > 0 || this.lateWork > 0
  }

  /** A command of the request is stored, or may be, or may still come from what the route has passed to `waitUntil`. */
  get mayHaveEffect(): boolean {
    return !this.isUntouched || (this.lateWork > 0 && this.#closedWith === null)
  }

  get hasReturned(): boolean {
    return this.route === 'returned' || this.route === 'over'
  }

  get stage(): RouteStage {
    if (this.#ending === 'response') return 'returned'
    if (!this.#hasWritten) return 'unwritten'
    return this.route === 'running' ? 'written' : 'returned'
  }

  /** Call it just before a command leaves for the log. @returns null if it may leave; `end` must then follow */
  begin(): Reason | null {
    if (this.#closedWith === null) this.#underWay++
    return this.#closedWith
  }

  /** @param mayBeStored the command is stored, or its outcome is unknown */
  end(mayBeStored: boolean): void {
    this.#underWay--
    if (mayBeStored) this.noteWrite()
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
    if (this.isUntouched) this.close(reason)
    return this.isUntouched
  }

  /** @returns whether the request may begin again. This run is then closed, and has no response */
  handBack(ending: HandBack, reason: Reason): boolean {
    if (this.#ending !== null || !this.isClean) return false
    this.#ending = ending
    this.#closedWith = reason
    return true
  }

  /** @returns false if this run has ended already */
  finish(ending: 'response' | 'gone'): boolean {
    if (this.#ending !== null) return false
    this.#ending = ending
    if (ending === 'response') this.hasRespondedFirst = !this.#hasWritten
    return true
  }
}
