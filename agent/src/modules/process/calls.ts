/**
 * One request in a module's process: the commands and queries that it calls, and its response. A request is a single command or
 * query, or it runs one of the author's routes, which may call any number of them.
 *
 * Only the leader runs commands. The agent forwards a visitor's write there before any process sees it. If a request
 * does call a command on another node, that command takes one of three ways:
 *
 * 1. It is *sent*: the route stays here, and sent-commands/sender.ts takes the command to the leader. That needs a module with a
 *    database, on a voter.
 * 2. The request *moves*: the process hands it back, and the agent runs it from its start on the leader. That is possible only
 *    before the request has written or responded. The route here gets the error `MOVED`, and its response is dropped.
 * 3. It fails with 421. For a write to `/fsm/`, nginx then repeats the request on the leader.
 */

import {
  OUTCOME_PROBLEMS,
  type Problem,
  problemReply,
  type ReplyStatus,
  rejectionProblem,
} from '../../framework/http/reply.ts'
import type { Caller } from '../../machine/contract/caller.ts'
import { type CommandKey, CommandKeys } from '../../machine/contract/command-keys.ts'
import { RESULT_DROPPED, Rejection } from '../../machine/contract/rejection.ts'
import { UrlToken } from '../../machine/contract/url-token.ts'
import type { NamedCommand } from '../../machine/database/inner-calls.ts'
import { featureLevelOf } from '../../shared/lib/releases.ts'
import { latin1 } from '../../shared/os/buffers.ts'
import { DROPPED } from '../../store/engines/idempotency.ts'
import { type CallerId, callerIdOf } from '../shared/caller-id.ts'
import { bugProblem, TOKEN_MAY_NOT_WRITE } from '../shared/fsm-problems.ts'
import type { Handler } from '../shared/handler-note.ts'
import {
  DROPPED_OUTCOME,
  HostedRequest,
  MOVED,
  type NoValue,
  type Outcome,
  UNFINISHED,
} from '../shared/hosted-request.ts'
import type { OpenRoutes } from '../shared/open-routes.ts'
import {
  continuesRoute,
  type PassedRequest,
  type PassedResponse,
  type ResponseHeaders,
  type RouteStage,
} from '../shared/protocol.ts'
import { forVisitor } from '../shared/visitor-problems.ts'
import type { AgentLink } from './agent-link.ts'
import { callerOf } from './caller.ts'
import { output } from './output.ts'
import { realNow } from './real-clocks.ts'
import type { NotRun, Proposed, Runner } from './runner.ts'
import { nameOfCall } from './running-handler.ts'
import { CommandSender, type SendingRoute } from './sent-commands/sender.ts'
import { type Thrown, TOO_LONG } from './time-limit.ts'
import type { RouteSteps } from './turns/route-steps.ts'
import { lifetimeOf } from './watching/lifetime.ts'
import { WATCHED_BYTES_MAX, type Watched, type WatchedQueries } from './watching/watched-queries.ts'

const COMMAND_BYTES_MAX = 4 * 1024 * 1024
const TOO_LARGE: Problem = {
  status: 413,
  code: 'BODY_TOO_LARGE',
  detail: `the command exceeds the limit of ${COMMAND_BYTES_MAX / 2 ** 20} MiB`,
  retryable: false,
}
/** A watcher keeps its request in memory. */
const WATCHED_ARGUMENTS_BYTES_MAX = 16 * 1024
const TOO_LARGE_TO_WATCH: Problem = {
  status: 406,
  code: 'TOO_LARGE_TO_WATCH',
  detail: `a watched query can have arguments and headers of ${WATCHED_ARGUMENTS_BYTES_MAX / 1024} KiB and a result of ${WATCHED_BYTES_MAX / 2 ** 20} MiB; watch a smaller one`,
  retryable: false,
}
/** How often a command is run again after its batch was refused. */
const ATTEMPTS_MAX = 5
/** It names a route in errors. The rest of a path may be a secret. */
const FIRST_SEGMENT = /^\/[^/]{0,64}/

export interface CallContext {
  readonly agent: AgentLink
  readonly runner: Runner
  readonly steps: RouteSteps
  readonly watched: WatchedQueries
  readonly openRoutes: OpenRoutes<Call>
  send(response: PassedResponse): void
}

export class Call extends HostedRequest implements SendingRoute {
  readonly request: PassedRequest
  /** The last batch that the agent had applied when the request came (rule F4), or the one with its last command. */
  sequence: number
  /** Ends a response that is being streamed. */
  onEnd: ((why: 'client-left' | 'state-dropped') => void) | null = null
  hasClientLeft = false
  /** The author's own route has begun. Otherwise the request is one command or query. */
  isInRoute = false
  /** The request is one command, which has been proposed. */
  isDirectCommand = false
  /** Until when it may wait to begin, by `realNow`. */
  readonly waitsUntil: number
  /** Names this request in the handler note while its code runs outside commands and queries. */
  readonly route: Handler
  readonly urlToken: UrlToken
  readonly #callerId: CallerId
  readonly #context: CallContext
  #caller: Caller | null = null
  /** The last query, with its result. It is kept only if the client wants to watch. */
  #lastQuery: Watched | null = null
  /** Only for a route that could send its commands to the leader. */
  #sender: CommandSender | null = null
  #index: number
  #hasProposedHere = false
  /** Its route has returned a response, whose body may still be streamed. */
  #hasReturned = false
  #hasResponded = false
  /** A real response has gone to the agent. `#hasResponded` is also set when the client leaves first, or the request moves. */
  #hasResponseBegun = false
  #hasMoved = false
  #isAuthenticated = false

  constructor(context: CallContext, request: PassedRequest) {
    const { idempotencyKey: key, author } = request
    super(key === null ? null : new CommandKeys(key, `\0${author ?? ''}`))
    this.#context = context
    this.request = request
    this.route = {
      name: `route ${FIRST_SEGMENT.exec(request.path)?.[0] ?? '/'}`,
      request: request.id,
    }
    this.urlToken = new UrlToken(request.search, Boolean(request.caller?.site))
    this.waitsUntil = endOfWait(request)
    this.#callerId = callerIdOf(request)
    this.sequence = context.agent.view.sequence
    this.#index = context.agent.view.node.appliedIndex
  }

  get hasKey(): boolean {
    return this.request.idempotencyKey !== null
  }

  get caller(): Caller {
    this.#caller ??= callerOf(this.request)
    return this.#caller
  }

  set caller(authenticated: Caller) {
    this.#caller = authenticated
    this.#isAuthenticated = true
  }

  get stage(): RouteStage {
    if (this.#hasResponseBegun || (this.#hasReturned && this.hasWritten)) return 'returned'
    return this.hasWritten ? 'written' : 'unwritten'
  }

  /** Call it before the author's route runs. */
  beginRoute(): void {
    const { agent } = this.#context
    this.allowSkipping()
    this.isInRoute = true
    if (agent.view.sendsCommands && !this.request.route)
      this.#sender = new CommandSender(agent, this)
  }

  /**
   * Sends a route's command to the leader, or moves the request there. Null: the command takes the ordinary way, through
   * `propose`.
   */
  delegate(named: NamedCommand): Promise<Uint8Array> | null {
    const { id, leader } = this.#context.agent.view.node
    if (!this.request.mayWrite || (leader === id && !this.#sender?.hasSent)) return null
    const sender = this.#allowedSender()
    if (sender !== null)
      return this.proposeWith(() => this.#withNextStep(this.#send(sender, named)))
    if (leader === null || !this.#canMove || this.#hasProposedHere) return null
    // The request must move at once. A route that does not await this command is about to respond, and then it could not move.
    const moved = this.moveToLeader()
    return this.proposeWith(async () => moved)
  }

  moveToLeader(): NoValue {
    this.#handBack('not-leader')
    return MOVED
  }

  noteWrite(): void {
    this.hasWritten = true
    // A list of commands from another node is not added: the agent counts its route, in `View.openRoutes`.
    if (this.isInRoute && !this.#hasReturned && !this.request.route)
      this.#context.openRoutes.add(this)
  }

  advanceTo(sequence: number, index: number): void {
    this.sequence = Math.max(this.sequence, sequence)
    this.#index = Math.max(this.#index, index)
  }

  override noteResponse(status: number): void {
    super.noteResponse(status)
    this.#hasReturned = true
    this.#context.openRoutes.delete(this)
    this.#sender?.noteReturn()
  }

  /** Resolves when the code of this request may go on. */
  nextStep(): Promise<void> {
    const { runner, steps } = this.#context
    const waitsUntil = this.isInRoute ? endOfWait(this.request) : this.waitsUntil
    const isUrgent = (): boolean =>
      realNow() > waitsUntil || (this.#isContinuation && runner.admits !== 'all')
    return steps.turn(this.#callerId, isUrgent, this.route)
  }

  /** Ends the request here without a response. `PassedResponse` explains the kinds. */
  dismiss(kind: 'again' | 'not-leader' | 'gone'): void {
    if (!this.#hasResponded) this.#context.send({ id: this.request.id, kind })
    this.#hasResponded = true
  }

  /** @param body null: it is streamed */
  respond(status: number, headers: ResponseHeaders, body: string | Uint8Array | null): void {
    if (this.#hasResponded) return
    const bytes = body === null ? null : latin1(typeof body === 'string' ? Buffer.from(body) : body)
    // Two requests may await the same promise. If one of them moves, the other gets its `MOVED` too, and must start again.
    if (status === MOVED.problem.status && bytes?.includes(`"code":"${MOVED.problem.code}"`))
      if (!this.hasWritten && this.#handBack('again')) return
    const watched = status === 200 ? this.#queryShownBy(headers, bytes) : null
    if (watched && isTooLarge(watched, this.request)) {
      const refusal = problemReply(TOO_LARGE_TO_WATCH, this.node)
      this.respond(refusal.status, { 'content-type': 'application/problem+json' }, refusal.body)
      return
    }
    this.#hasResponded = true
    this.#hasResponseBegun = true
    const { id } = this.request
    const isWatched = watched !== null
    this.#context.send({
      id,
      kind: 'response',
      status,
      headers,
      body: bytes,
      index: this.#index,
      isWatched,
    })
    if (!isWatched) return
    const { user, auth } = this.caller
    const lifetimeMs = this.#isAuthenticated || user !== null ? lifetimeOf(auth) : undefined
    this.#context.watched.add(id, { ...watched, lifetimeMs })
  }

  /** The query to watch: the response is its result, unchanged, and one line of JSON as `defineMachine` makes it. */
  #queryShownBy(headers: ResponseHeaders, body: string | null): Watched | null {
    const query = this.#lastQuery
    if (query === null || this.hasWritten || headers['content-type'] !== 'application/json')
      return null
    return body === latin1(query.value) && /^.+\n$/.test(body) ? query : null
  }

  protected get node(): ReplyStatus | null {
    return this.request.caller?.site ? null : this.#context.agent.view.node
  }

  protected runCommand(
    bytes: Uint8Array,
    idempotency: CommandKey | null,
    named?: NamedCommand,
  ): Promise<Outcome> {
    this.isDirectCommand = !this.isInRoute
    this.#hasProposedHere = true
    return this.#withNextStep(this.#command(bytes, idempotency, named))
  }

  protected runQuery(bytes: Uint8Array): Promise<Outcome> {
    const outcome = this.#query(bytes)
    if (this.#sender !== null && this.stage === 'unwritten')
      this.#sender.noteQuery(bytes, this.sequence, outcome)
    return this.#withNextStep(outcome)
  }

  /** Null if the commands of this request cannot go to the leader without it. */
  #allowedSender(): CommandSender | null {
    // The leader would not know which keys this node has used.
    if (this.hasKey && this.#hasProposedHere) return null
    // Any other request is a write to `/fsm/` that has changed nothing yet. It gets 421, and nginx repeats it on the leader.
    return this.request.followsLeader || this.#mustFinish ? this.#sender : null
  }

  async #send(sender: CommandSender, named: NamedCommand): Promise<Outcome> {
    const outcome = await sender.send(named)
    if (!('problem' in outcome) || outcome.isRejection || outcome === MOVED) return outcome
    return { ...outcome, problem: this.#shown(outcome.problem) }
  }

  /** Leaves the request to another process. @returns false if its response has begun */
  #handBack(kind: 'again' | 'not-leader'): boolean {
    if (this.#hasMoved) return true
    if (this.#hasResponded) return false
    this.#hasMoved = true
    this.closeWith(MOVED)
    this.dismiss(kind)
    // Nothing more of this response may reach the agent, which uses the request's id again.
    this.onEnd?.('client-left')
    return true
  }

  #withNextStep(outcome: Promise<Outcome>): Promise<Outcome> {
    if (!this.isInRoute) return outcome
    return outcome.then(value => this.nextStep().then(() => value))
  }

  get #canMove(): boolean {
    const { featureLevel } = this.#context.agent.view.node
    const isAllowed = this.request.followsLeader === true && featureLevel >= featureLevelOf('1.6')
    return isAllowed && !this.hasWritten && !this.#hasResponded
  }

  /** Once a route has written or responded, its client could not repeat a refused call. */
  get #mustFinish(): boolean {
    return this.isInRoute && (this.#isContinuation || (this.#hasResponded && !this.hasClientLeft))
  }

  /** As in `Ticket`. */
  get #isContinuation(): boolean {
    return this.hasWritten || continuesRoute(this.request)
  }

  /** Until when the next command or query may wait for its turn. In a route, each call gets the whole waiting time again. */
  #endOfCallsWait(): number {
    if (!this.isInRoute) return this.waitsUntil
    return this.#mustFinish ? Number.POSITIVE_INFINITY : endOfWait(this.request)
  }

  async #command(
    bytes: Uint8Array,
    idempotency: CommandKey | null,
    named?: NamedCommand,
  ): Promise<Outcome> {
    const { agent } = this.#context
    if (!this.request.mayWrite) return { problem: TOKEN_MAY_NOT_WRITE }
    if (bytes.length > COMMAND_BYTES_MAX) return { problem: TOO_LARGE }
    const proposal = {
      bytes,
      idempotency,
      caller: () => this.caller,
      request: this.request.id,
      handler: { name: nameOfCall('command', bytes), request: this.request.id },
      callerId: this.#callerId,
      waitsUntil: this.#endOfCallsWait(),
      isContinuation: this.#isContinuation,
      isLast: () => !this.isInRoute || this.#hasReturned,
    }
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const problem = agent.view.mayRun ? null : await agent.call('prepare', this.request.id)
      if (problem !== null) return this.#refused(problem, named)
      const outcome = await this.#propose(proposal)
      if (outcome === 'refused') continue
      if (outcome === 'elsewhere' || outcome === 'dropped') return this.#notRun(outcome)
      if (outcome !== 'unknown') return this.#resultOf(outcome)
      this.noteWrite()
      return { problem: OUTCOME_PROBLEMS.unknown }
    }
    return { problem: OUTCOME_PROBLEMS.overloaded }
  }

  async #propose(proposal: Parameters<Runner['propose']>[0]): Promise<Proposed> {
    const { runner } = this.#context
    const outcome = await runner.propose(proposal)
    // The route may have responded, or stored another command, while this one waited.
    if (outcome !== 'dropped' || !this.#mustFinish) return outcome
    return runner.propose({ ...proposal, waitsUntil: Number.POSITIVE_INFINITY })
  }

  async #query(bytes: Uint8Array): Promise<Outcome> {
    const { sequence } = this
    const outcome = await this.#context.runner.query(sequence, {
      bytes,
      caller: () => this.caller,
      callerId: this.#callerId,
      waitsUntil: this.#endOfCallsWait(),
      isContinuation: this.#isContinuation,
      handler: { name: nameOfCall('query', bytes), request: this.request.id },
      isAbandoned: () => this.hasClientLeft && !this.isInRoute,
    })
    if (typeof outcome === 'string') return this.#notRun(outcome)
    if ('thrown' in outcome) return this.#failed('the query', outcome)
    this.#index = Math.max(this.#index, outcome.index)
    if (this.request.mayWatch)
      this.#lastQuery = {
        ...outcome,
        bytes,
        sequence,
        caller: this.caller,
        callerId: this.#callerId,
      }
    return outcome.value as Uint8Array<ArrayBuffer>
  }

  protected routeFailed(thrown: unknown): Problem {
    output.addError('route', thrown)
    return this.#failed('a route', { thrown }).problem
  }

  #refused(problem: Problem, named?: NamedCommand): Outcome | Promise<Outcome> {
    if (problem.status !== 421) return { problem: this.#shown(problem) }
    // This node has just lost the leadership.
    const sender = this.#allowedSender()
    if (named && sender) return this.#send(sender, named)
    const handBack = (): boolean => {
      if (this.#canMove || this.#hasMoved) return this.#handBack('not-leader')
      if (this.#hasReturned) this.#context.agent.findings.hasLateCommand = true
      return false
    }
    return { problem, handBack }
  }

  #notRun(why: NotRun): NoValue {
    if (why === 'dropped') return { problem: OUTCOME_PROBLEMS.overloaded }
    return { problem: UNFINISHED, handBack: () => this.#handBack('again') }
  }

  #resultOf(outcome: Exclude<Awaited<ReturnType<Runner['propose']>>, string>): Outcome {
    if ('thrown' in outcome) return this.#failed('the command', outcome)
    const { value: result, index } = outcome
    this.#index = Math.max(this.#index, index)
    if (result === RESULT_DROPPED || (result.kind === 'rejected' && result.code === DROPPED.code)) {
      this.hasWritten = true
      return DROPPED_OUTCOME
    }
    if (result instanceof Rejection)
      return { problem: this.#shown(result.problem), isRejection: true, cause: result }
    if (result.kind === 'rejected')
      return { problem: rejectionProblem(result.code), isRejection: true }
    this.noteWrite()
    // A result that is kept for its `Idempotency-Key` must not change.
    return new Uint8Array(result.value ?? [])
  }

  #failed(part: string, { thrown }: Thrown): NoValue {
    if (thrown instanceof Rejection)
      return { problem: thrown.problem, isRejection: true, cause: thrown }
    const what = thrown === TOO_LONG ? 'has reached the time limit' : 'has failed'
    return {
      problem: this.#shown(bugProblem(`${part} of this state machine ${what}`)),
      cause: thrown,
    }
  }

  /** Hides the texts for operators from a visitor. The agent does that too, but cannot if a route streams or quotes the error. */
  #shown(problem: Problem): Problem {
    return this.request.caller?.site ? forVisitor(problem) : problem
  }
}

function endOfWait({ waitMs = Number.POSITIVE_INFINITY }: PassedRequest): number {
  return realNow() + waitMs
}

function isTooLarge({ bytes, value }: Watched, { search, headers, body }: PassedRequest): boolean {
  const requestBytes = Math.max(bytes.length, search.length + body.length) + headers.join().length
  return requestBytes > WATCHED_ARGUMENTS_BYTES_MAX || value.length > WATCHED_BYTES_MAX
}
