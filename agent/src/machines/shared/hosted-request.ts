/**
 * One request to a state machine's routes: its commands and queries, the errors that they throw, and the verdict on its response.
 * `Call` carries them out in the process of a deployed machine, and `EngineRequest` in a cluster made with `init --machine`.
 *
 * What must never happen: a command is dropped or takes effect twice, or an error says "nothing was changed" after a change.
 * Gateways and clients would send that request again. request-state.ts decides that.
 */

import { randomUUID } from 'node:crypto'
import {
  type Problem,
  problemReply,
  type Reply,
  type ReplyStatus,
  TOO_MANY_KEYS,
  toResponse,
} from '../../platform/http/reply.ts'
import { Unserved } from '../../sdk/machine/contract/api.ts'
import type { CommandKey, CommandKeys } from '../../sdk/machine/contract/command-keys.ts'
import type { NamedCommand } from '../../sdk/machine/database/inner-calls.ts'
import { CLAIM_HEADER } from '../../types/machine-requests.ts'
import {
  afterChange,
  claimOf,
  DROPPED_OUTCOME,
  KEY_REUSED,
  MOVED,
  type NoValue,
  type Outcome,
  UNFINISHED,
  UNFINISHED_OUTCOME,
} from './request-errors.ts'
import { RequestState, VERDICTS, type Verdict } from './request-state.ts'

/** After so many of these errors, a route's calls stay pending. A loop that tries again after any error would never end otherwise. */
const MOVED_ERRORS_MAX = 100

/** The values of `CLAIM_HEADER` begin with this, so that no response of another service has one. */
const CLAIM_PREFIX = randomUUID()

const LATE_421 =
  'the route has returned the status 421 after a command. Gateways and browsers would repeat the request, so its client gets 500'

export abstract class HostedRequest {
  readonly state: RequestState<NoValue> = new RequestState()

  /** The error of the last command or query that has failed, until the route begins another. */
  lastError: Unserved | null = null
  /** This is null if the request has no `Idempotency-Key`. */
  keys: CommandKeys | null
  /** If `conclude` has set this, the response must wait for it. */
  responseDelay: Promise<unknown> | null = null

  #lastFailure: NoValue | null = null
  /** A `REQUEST_MOVED` has reached the app's error handler. Through a shared promise, it may be that of another request. */
  #hasMetMoved = false
  #first: Promise<Outcome> | null = null

  #movedErrors = 0
  /** Errors that wait for the pending commands. */
  readonly #waiting: (() => void)[] = []

  constructor(keys: CommandKeys | null) {
    this.keys = keys
  }

  /** What errors say about this node, or null if the client must learn nothing of the nodes. */
  protected abstract get node(): ReplyStatus | null
  /**
   * It must pass each attempt to store the command through `state.begin` and `state.end`.
   * @param source what the route has asked for
   */
  protected abstract runCommand(
    command: Uint8Array,
    idempotency: CommandKey | null,
    source: NamedCommand | Uint8Array,
  ): Promise<Outcome>
  protected abstract runQuery(query: Uint8Array): Promise<Outcome>
  /** Reports the error to the operator. @returns what the client may know of it */
  protected abstract routeFailed(thrown: unknown): Problem

  /** Lets the request begin again, because it has met a `REQUEST_MOVED`. @returns false if that is impossible */
  protected restart(): boolean {
    return false
  }

  /** Resolves when no command lacks its outcome. */
  protected nextPause(): Promise<void> {
    return new Promise(resolve => this.#waiting.push(resolve))
  }

  /** Is called when `state.isBusy` has become false. */
  protected noteIdle(): void {}

  /** Implements `MachineHost.propose`. */
  async propose(
    command: Uint8Array,
    requested = command,
    named?: NamedCommand,
  ): Promise<Uint8Array<ArrayBuffer>> {
    const outcome = await this.attempt(command, requested, named)
    return 'problem' in outcome ? this.#fail(outcome) : outcome
  }

  /** Works like `propose`, but returns a failure instead of throwing it. */
  attempt(command: Uint8Array, requested = command, named?: NamedCommand): Promise<Outcome> {
    // Authors write JavaScript too. An ArrayBuffer or an object would become a malformed log entry.
    if (typeof command?.length !== 'number' || typeof command === 'string')
      throw new TypeError('a command must be a Uint8Array')
    const copy = new Uint8Array(command)
    const key = this.keys?.next(requested, command) ?? null
    const source = named ?? (requested === command ? copy : requested)
    const running = this.#run(() => this.runCommand(copy, key, source), key)
    this.#first ??= running
    return running
  }

  /**
   * Works like `propose` for a command that is sent to the leader. It takes no idempotency key here, because the leader derives the key.
   */
  protected async proposeWith(run: () => Promise<Outcome>): Promise<Uint8Array<ArrayBuffer>> {
    const outcome = await this.#run(run, null)
    return 'problem' in outcome ? this.#fail(outcome) : outcome
  }

  /** Implements `MachineHost.query`. */
  async query(query: Uint8Array): Promise<Uint8Array<ArrayBuffer>> {
    this.lastError = null
    const outcome = await this.runQuery(query)
    return 'problem' in outcome ? this.#fail(outcome) : outcome
  }

  /** The response to an error that a route has not caught. */
  responseTo(thrown: unknown): Response {
    const hasResponse = typeof (thrown as Unserved | null)?.getResponse === 'function'
    if (hasResponse) return (thrown as Unserved).getResponse()
    return this.responseOf(this.routeFailed(thrown))
  }

  responseOf(problem: Problem): Response {
    return toResponse(problemReply(problem, this.node))
  }

  /**
   * Works like `responseTo`, but creates no `Response`, which costs as much as several commands. Returns null unless `thrown` is
   * `lastError`.
   */
  replyTo(thrown: unknown): Reply | null {
    if (this.#lastFailure === null || this.lastError === null || thrown !== this.lastError)
      return null
    return problemReply(this.#problemOf(this.#lastFailure), this.node)
  }

  /** Counts what a route has passed to `waitUntil`. No client sees its error, so even a rejection is reported to the operator. */
  async keep(work: Promise<unknown>): Promise<void> {
    this.state.lateWork++
    try {
      await work
    } catch (thrown) {
      if (!isMoved(thrown)) this.routeFailed(thrown)
    } finally {
      this.state.lateWork--
      if (!this.state.isBusy) this.noteIdle()
    }
  }

  noteUncaught(thrown: unknown): void {
    this.#hasMetMoved ||= isMoved(thrown)
  }

  /**
   * Sets the verdict on the route's response. The route may have called a command since an error was turned into that response,
   * and the error may even be that of another request. So what the response claims is judged anew.
   * @param headers those of the response, from which this removes `CLAIM_HEADER`
   * @returns what to respond instead, if the response would be untrue
   */
  conclude(status: number, headers?: Headers): Problem | null {
    const claim = this.#claimOf(status, headers)
    if (claim === 'moved' && this.restart()) return null
    if (claim === 'unfinished') return this.#leaveUnfinished(null)
    // nginx and browsers judge by the status alone, so even an author's 421 needs a clean request.
    if (claim === null && status !== 421) return null
    if (this.state.refuse(UNFINISHED_OUTCOME)) {
      if (claim !== null) this.state.verdict = claim
      return null
    }
    return claim === null
      ? this.routeFailed(new RangeError(LATE_421))
      : this.#leaveUnfinished(UNFINISHED)
  }

  #leaveUnfinished(instead: Problem | null): Problem | null {
    // After a stored failure, each repetition would end in the same way.
    if (!this.keys?.areFailuresStored) this.state.verdict = 'unfinished'
    return instead
  }

  /** A response is ours if one of our errors has made it, or if it has the status of the error that the route has just got. */
  #claimOf(status: number, headers?: Headers): Verdict | null {
    const marked = headers?.get(CLAIM_HEADER)
    if (marked) headers?.delete(CLAIM_HEADER)
    if (this.#hasMetMoved && status >= 500) return 'moved'
    const claim = marked && VERDICTS.find(each => marked === claimText(each, status))
    if (claim) return claim
    if (this.#lastFailure === null || this.lastError?.status !== status) return null
    return claimOf(this.#problemOf(this.#lastFailure), this.state.isUntouched)
  }

  async #run(run: () => Promise<Outcome>, idempotency: CommandKey | null): Promise<Outcome> {
    this.lastError = null
    this.state.pending++
    try {
      // The first command finds out whether the key belongs to another request.
      if (idempotency !== null && this.#first !== null) await this.#first
      const outcome = this.state.closedWith ?? (await run())
      return this.keys === null ? outcome : this.#withKey(outcome, idempotency)
    } finally {
      if (--this.state.pending === 0) for (const goOn of this.#waiting.splice(0)) goOn()
      if (!this.state.isBusy) this.noteIdle()
    }
  }

  /** Applies the rules for retries to the outcome of a command. */
  #withKey(outcome: Outcome, idempotency: CommandKey | null): Outcome {
    if (!('problem' in outcome)) {
      if (idempotency !== null) this.keys?.noteResult(idempotency, outcome)
      return outcome
    }
    if (outcome.isDeferred) return outcome
    const failure = this.#closingFailure(outcome, idempotency)
    if (failure !== null) this.state.close(failure)
    const told = failure ?? outcome
    const { status, code } = this.state.hasWritten ? afterChange(told) : told.problem
    if (idempotency !== null)
      this.keys?.noteFailure(idempotency, { status, code }, told.isRejection)
    return told
  }

  /** After these failures, a route that catches the error must not go on to undo or repeat a command. */
  #closingFailure(failure: NoValue, idempotency: CommandKey | null): NoValue | null {
    if (failure === DROPPED_OUTCOME) return failure
    // The further commands would take the room that is kept for requests that have begun.
    if (failure.problem.code === TOO_MANY_KEYS.code && !failure.isRejection) return failure
    if (failure.problem.code !== KEY_REUSED.problem.code) return null
    // Only the author's own rejection with this code has a cause.
    if (!idempotency?.isOvertaken) return failure.cause === undefined ? KEY_REUSED : failure
    this.state.noteWrite()
    return UNFINISHED_OUTCOME
  }

  /** Throws the failure into the route. It first waits for the route's other commands, which decide whether the request is clean. */
  async #fail(cause: NoValue): Promise<never> {
    while (this.state.pending > 0) await this.nextPause()
    const failure = cause.handBack?.() ? MOVED : cause
    if (failure === MOVED && ++this.#movedErrors > MOVED_ERRORS_MAX) return new Promise(() => {})
    this.#lastFailure = failure
    const problem = this.#problemOf(failure)
    const told = { ...problem, detail: failure.message ?? problem.detail }
    this.lastError = new Unserved(told, () => this.#marked(failure), failure)
    throw this.lastError
  }

  /** A route may write between catching an error and throwing it again, so this is decided as late as possible. */
  #problemOf(failure: NoValue): Problem {
    return this.state.isUntouched || failure === MOVED ? failure.problem : afterChange(failure)
  }

  #marked(failure: NoValue): Response {
    const problem = this.#problemOf(failure)
    const reply = problemReply(problem, this.node)
    const claim = claimOf(problem, this.state.isUntouched)
    if (claim !== null) reply.headers[CLAIM_HEADER] = claimText(claim, problem.status)
    return toResponse(reply)
  }
}

function claimText(claim: Verdict, status: number): string {
  return `${CLAIM_PREFIX} ${claim} ${status}`
}

function isMoved(thrown: unknown): boolean {
  const { status, code } = MOVED.problem
  return thrown instanceof Unserved && thrown.status === status && thrown.code === code
}
