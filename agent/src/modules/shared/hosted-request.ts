/**
 * One request to a module's routes: its commands and queries, and the errors that they throw. `Call` carries them out in the
 * process of a deployed module, and `PluginRequest` in a cluster made with `init --machine`.
 *
 * What must never happen: a command is dropped or takes effect twice, or an error says "nothing was changed" after a change.
 * Gateways and clients would send that request again.
 */

import {
  OUTCOME_PROBLEMS,
  type Problem,
  problemReply,
  type Reply,
  type ReplyStatus,
  toResponse,
} from '../../framework/http/reply.ts'
import { Unserved } from '../../machine/contract/api.ts'
import {
  type CommandKey,
  type CommandKeys,
  KEY_REUSED_DETAIL,
} from '../../machine/contract/command-keys.ts'
import { RESULT_DROPPED } from '../../machine/contract/rejection.ts'
import type { NamedCommand } from '../../machine/database/inner-calls.ts'

/** Why a command or query has no value. */
export interface NoValue {
  readonly problem: Problem
  /** The state machine has rejected the command, and that is its stored result. */
  readonly isRejection?: boolean
  readonly cause?: unknown
  /** Leaves the whole request to another process, or returns false if it is too late. Not called if the request has written. */
  readonly handBack?: (() => boolean) | undefined
}

export type Outcome = Uint8Array<ArrayBuffer> | NoValue

export const UNFINISHED: Problem = {
  ...OUTCOME_PROBLEMS.unknown,
  detail:
    'a command of this request may have taken effect, but this node could not finish the request',
}

/** What a route gets after its request was handed back. The error lets its `finally` run, and its response is dropped. */
export const MOVED: NoValue = {
  problem: {
    status: 503,
    code: 'REQUEST_MOVED',
    detail: 'this request begins again in another process; nothing was changed',
    retryable: true,
  },
}

/** After so many of these errors, a route's calls stay pending. A loop that tries again after any error would never end otherwise. */
const MOVED_ERRORS_MAX = 100

const KEY_REUSED: NoValue = {
  problem: { status: 422, code: 'KEY_REUSED', detail: KEY_REUSED_DETAIL, retryable: false },
  isRejection: true,
}

export const DROPPED_OUTCOME: NoValue = { problem: RESULT_DROPPED.problem, isRejection: true }

export abstract class HostedRequest {
  /** A command of it is stored, or may be. */
  hasWritten = false
  /** The error of the last command or query that has failed, until the route begins another. */
  lastError: Unserved | null = null
  /** Null if it has no `Idempotency-Key`. */
  keys: CommandKeys | null
  #lastReply: (() => Reply) | null = null
  #first: Promise<Outcome> | null = null
  #underWay = 0
  #movedErrors = 0
  /** Errors that wait for the commands under way. */
  readonly #waiting: (() => void)[] = []
  /** The outcome of all further commands. */
  #closedWith: NoValue | null = null

  constructor(keys: CommandKeys | null) {
    this.keys = keys
  }

  /** Null if the client must learn nothing of the nodes. */
  protected abstract get node(): ReplyStatus | null
  /** Sets `hasWritten` where that is due. */
  protected abstract runCommand(
    command: Uint8Array,
    idempotency: CommandKey | null,
    named?: NamedCommand,
  ): Promise<Outcome>
  protected abstract runQuery(query: Uint8Array): Promise<Outcome>
  /** Reports the error to the operator. @returns what the client may know of it */
  protected abstract routeFailed(thrown: unknown): Problem

  /** As in `CommandKeys`. `runCommand` must then have each key located. */
  allowSkipping(): void {
    this.keys?.allowSkipping()
  }

  /** As in `MachineHost`. */
  async propose(
    command: Uint8Array,
    requested = command,
    named?: NamedCommand,
  ): Promise<Uint8Array<ArrayBuffer>> {
    const outcome = await this.attempt(command, requested, named)
    return 'problem' in outcome ? this.#fail(outcome) : outcome
  }

  /** The same, but a failure is returned and not thrown. */
  attempt(command: Uint8Array, requested = command, named?: NamedCommand): Promise<Outcome> {
    // Authors write JavaScript too. An ArrayBuffer or an object would become a malformed log entry.
    if (typeof command?.length !== 'number' || typeof command === 'string')
      throw new TypeError('a command must be a Uint8Array')
    const copy = new Uint8Array(command)
    const key = this.keys?.next(requested) ?? null
    const running = this.#run(() => this.runCommand(copy, key, named), key)
    this.#first ??= running
    return running
  }

  /**
   * Like `propose`, for a command that is sent to the leader. It takes no idempotency key here, because the leader derives the
   * key.
   */
  protected async proposeWith(run: () => Promise<Outcome>): Promise<Uint8Array<ArrayBuffer>> {
    const outcome = await this.#run(run, null)
    return 'problem' in outcome ? this.#fail(outcome) : outcome
  }

  /** No further command runs. */
  protected closeWith(outcome: NoValue): void {
    this.#closedWith = outcome
  }

  /** As in `MachineHost`. */
  async query(query: Uint8Array): Promise<Uint8Array<ArrayBuffer>> {
    this.lastError = null
    const outcome = await this.runQuery(query)
    return 'problem' in outcome ? this.#fail(outcome) : outcome
  }

  /** The response to an error that a route has not caught. */
  responseTo(thrown: unknown): Response {
    const hasResponse = typeof (thrown as Unserved | null)?.getResponse === 'function'
    if (hasResponse) return (thrown as Unserved).getResponse()
    return toResponse(problemReply(this.routeFailed(thrown), this.node))
  }

  /**
   * Like `responseTo`, but avoids creating a `Response`, which costs as much as several commands. Null unless `thrown` is
   * `lastError`.
   */
  replyTo(thrown: unknown): Reply | null {
    return this.lastError !== null && thrown === this.lastError
      ? (this.#lastReply?.() ?? null)
      : null
  }

  /**
   * For an error in `waitUntil`. No client sees such an error, so even a rejection is reported to the operator. `MOVED` is no
   * fault, and is not.
   */
  reportLateError(thrown: unknown): void {
    const hasMoved = thrown instanceof Unserved && thrown.code === MOVED.problem.code
    if (!hasMoved) this.routeFailed(thrown)
  }

  /** If the status allows the client to send the request again, what is left of the route must not write any more. */
  noteResponse(status: number): void {
    if (promisesNoChange(status) && this.lastError !== null)
      this.#closedWith ??= { problem: UNFINISHED }
  }

  async #run(run: () => Promise<Outcome>, idempotency: CommandKey | null): Promise<Outcome> {
    this.lastError = null
    this.#underWay++
    try {
      // The first command finds out whether the key belongs to another request.
      if (idempotency !== null && this.#first !== null) await this.#first
      const outcome = this.#closedWith ?? (await run())
      if (this.keys === null || !('problem' in outcome)) return outcome
      if (outcome.problem.code === 'KEY_REUSED') {
        // Only the author's own rejection with this code has a cause.
        this.#closedWith = outcome.cause === undefined ? KEY_REUSED : outcome
        return this.#closedWith
      }
      // A route that catches this error must not go on to undo or repeat the command.
      if (outcome === DROPPED_OUTCOME) this.#closedWith = outcome
      if (!outcome.isRejection && idempotency !== null) this.keys.reopen(idempotency)
      return outcome
    } finally {
      if (--this.#underWay === 0) for (const goOn of this.#waiting.splice(0)) goOn()
    }
  }

  /**
   * Throws the failure into the route. It first waits for the route's other commands, whose outcomes decide whether the request
   * has written.
   */
  async #fail(cause: NoValue): Promise<never> {
    while (this.#underWay > 0) await new Promise<void>(resolve => this.#waiting.push(resolve))
    const failure = !this.hasWritten && cause.handBack?.() ? MOVED : cause
    if (failure === MOVED && ++this.#movedErrors > MOVED_ERRORS_MAX) return new Promise(() => {})
    // A route may write between catching the error and throwing it again.
    const problem = (): Problem =>
      this.hasWritten || this.#underWay > 0 ? afterChange(failure) : failure.problem
    const reply = (): Reply => problemReply(problem(), this.node)
    this.#lastReply = reply
    this.lastError = new Unserved(problem(), () => toResponse(reply()), failure)
    throw this.lastError
  }
}

function promisesNoChange(status: number): boolean {
  return status === 421 || status === 503
}

/**
 * Rewrites a failure for a request that has written, so that it neither says "nothing was changed" nor invites a retry. A
 * rejection keeps its status.
 */
function afterChange({ problem, isRejection }: NoValue): Problem {
  if (problem.status === 500 || problem.code === UNFINISHED.code) return problem
  if (problem === KEY_REUSED.problem || problem === DROPPED_OUTCOME.problem) return problem
  if (problem.retryable && !isRejection) return UNFINISHED
  const cause = problem.detail.replace('; nothing was changed', '')
  const detail = `${cause}; another command of this request may have taken effect`
  return { ...problem, status: isRejection ? problem.status : 500, detail }
}
