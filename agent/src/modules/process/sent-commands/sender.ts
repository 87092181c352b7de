/**
 * On a voter that does not lead: sends the commands of one route to the leader, while the route stays in this process.
 *
 *     the route ─► this file ─► │ agent/leader/route-commands.ts ─► │ the leader's agent ─► │ receiver.ts
 *
 * Commands that the route calls together travel as one *list*. One list is under way at a time, so the commands keep their order.
 *
 * The route's queries read this node's copy of the database, which may be behind. Example: a query finds a coupon unused, and the
 * route redeems it, although the leader has already stored its use. So until the route has written or responded, a list carries the
 * route's earlier queries, with a digest of each result. If a result differs on the leader, no command runs, and the whole request
 * moves to the leader (see ../calls.ts). The same holds for `caller.auth`, which the leader makes itself: if `authenticate` draws
 * an id for a guest, the route must not put one id into a cookie while its command stores another.
 *
 * What must never happen (rule G6): a stale result leads to a write while the request could still move; or a command without an
 * `Idempotency-Key` is sent again after it may have run.
 */
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'
import { OUTCOME_PROBLEMS, type Problem } from '../../../framework/http/reply.ts'
import type { Caller } from '../../../machine/contract/caller.ts'
import { Rejection } from '../../../machine/contract/rejection.ts'
import type { NamedCommand } from '../../../machine/database/inner-calls.ts'
import { OTHER_VERSION } from '../../shared/fsm-problems.ts'
import { type NoValue, type Outcome, UNFINISHED } from '../../shared/hosted-request.ts'
import type { PassedRequest, RouteStage } from '../../shared/protocol.ts'
import { VISITOR_LIMITS } from '../../shared/visitor-limits.ts'
import type { AgentLink } from '../agent-link.ts'
import { realNow } from '../real-clocks.ts'
import {
  decodeReply,
  digestOf,
  digestOfAuth,
  type EarlierQuery,
  encodeList,
  type ListedOutcome,
  type ListReply,
} from './messages.ts'

/** A list stays within these, unless it is one long command. */
const LIST = { COMMANDS_MAX: 128, CHARS_MAX: 256 * 1024 }
/** After more queries than these, the request moves, which costs the leader less than checking them. */
const QUERIES = { MAX: 256, BYTES_MAX: 256 * 1024 }
/**
 * Once the route has written or responded, its client cannot repeat the request. A list that is refused without effect is then
 * sent again here.
 */
const RETRY = { PAUSE_MS: 100, FOR_MS: 20_000 }
/**
 * The limit of a command applies after its schema has run, and not to its JSON. So the leader might still accept this one, if the
 * request moves.
 */
const TOO_LONG_TO_SEND: Problem = {
  status: 413,
  code: 'BODY_TOO_LARGE',
  detail: `the command exceeds the limit of ${VISITOR_LIMITS.commandsBytes / 2 ** 20} MiB on its way to the leader`,
  retryable: false,
}

/** The request whose route calls the commands. */
export interface SendingRoute {
  readonly request: PassedRequest
  readonly caller: Caller
  readonly stage: RouteStage
  noteWrite(): void
  /** Hands the request back to the agent, unless its client has left. @returns the outcome that all its commands get here */
  moveToLeader(): NoValue
  /** Its next queries must see this batch, and its response shows this log index. */
  advanceTo(sequence: number, index: number): void
}

interface Waiting {
  readonly command: NamedCommand
  settle(outcome: ListedOutcome): void
}

export class CommandSender {
  /** After the first command, all further ones take this way too, even if this node becomes the leader. That keeps their order. */
  hasSent = false
  readonly #agent: AgentLink
  readonly #route: SendingRoute
  readonly #waiting: Waiting[] = []
  /** The queries that the leader has yet to check; null if they exceed `QUERIES`. */
  #queries: Promise<EarlierQuery>[] | null = []
  #queryBytes = 0
  /** As in `CommandList`. */
  #before = 0
  #isSending = false
  #hasReturned = false
  /** The outcome of all further commands. */
  #closedWith: NoValue | null = null

  constructor(agent: AgentLink, route: SendingRoute) {
    this.#agent = agent
    this.#route = route
  }

  noteQuery(bytes: Uint8Array, sequence: number, outcome: Promise<Outcome>): void {
    this.#queryBytes += bytes.length
    if (this.#queries?.length === QUERIES.MAX || this.#queryBytes > QUERIES.BYTES_MAX)
      this.#queries = null
    this.#queries?.push(
      outcome.then(result => ({
        call: Buffer.from(bytes).toString('base64'),
        sequence,
        digest: digestOf('problem' in result ? result.problem.code : result),
      })),
    )
  }

  /** @throws what the command's schema has thrown */
  async send(command: NamedCommand): Promise<Outcome> {
    this.hasSent = true
    const outcome = await new Promise<ListedOutcome>(settle => {
      this.#waiting.push({ command, settle })
      if (!this.#isSending) void this.#sendAll()
    })
    if ('thrown' in outcome) throw outcome.thrown
    return outcome
  }

  /** The route has returned its response. */
  noteReturn(): void {
    this.#hasReturned = true
    if (this.hasSent && !this.#isSending) this.#agent.tell('routeEnded', this.#route.request.id)
  }

  get #canMove(): boolean {
    return this.#route.stage === 'unwritten'
  }

  async #sendAll(): Promise<void> {
    this.#isSending = true
    // Waiting for one turn of the event loop lets commands that are called together share a list. It also lets a route that does
    // not await its commands respond first, so that `stage` is right.
    await nextTurn()
    while (this.#waiting.length > 0) {
      const list = this.#takeList()
      const outcomes = this.#closedWith ?? (await this.#run(list.map(({ command }) => command)))
      for (const [at, { settle }] of list.entries())
        settle('problem' in outcomes ? outcomes : (outcomes[at] as ListedOutcome))
    }
    this.#isSending = false
    if (this.#hasReturned) this.noteReturn()
  }

  #takeList(): Waiting[] {
    let chars = 0
    const end = this.#waiting.findIndex(({ command }, at) => {
      chars += command.json.length
      return at === LIST.COMMANDS_MAX || (at > 0 && chars > LIST.CHARS_MAX)
    })
    return this.#waiting.splice(0, end < 0 ? this.#waiting.length : end)
  }

  /** @returns the outcome of each command, or why none has one */
  async #run(commands: readonly NamedCommand[]): Promise<readonly ListedOutcome[] | NoValue> {
    const end = realNow() + RETRY.FOR_MS
    for (;;) {
      const queries = await this.#queriesToCheck()
      if (queries === null) return this.#move()
      const reply = await this.#ask(commands, queries)
      if ('code' in reply) {
        if (!this.#mayRetry(reply) || realNow() > end) return this.#failed(reply)
        await pause(RETRY.PAUSE_MS)
      } else if (reply.outcomes !== null) return this.#answered(reply.outcomes)
      else if (this.#canMove) return this.#move()
    }
  }

  #answered(outcomes: readonly ListedOutcome[]): readonly ListedOutcome[] | NoValue {
    this.#before += outcomes.length
    this.#queries = []
    return this.#canMove && outcomes.some(isOwnError) ? this.#move() : outcomes
  }

  /** Null if they are too many. There are none once the request cannot move. */
  async #queriesToCheck(): Promise<readonly EarlierQuery[] | null> {
    const queries = this.#queries && (await Promise.all(this.#queries))
    return this.#canMove ? queries : []
  }

  #mayRetry({ retryable, code }: Problem): boolean {
    return retryable && code !== OTHER_VERSION.code && !this.#canMove
  }

  async #ask(
    commands: readonly NamedCommand[],
    queries: readonly EarlierQuery[],
  ): Promise<ListReply | Problem> {
    const route = this.#route
    const auth = this.#canMove ? digestOfAuth(route.caller.auth) : null
    const body = encodeList({ commands, queries, auth, before: this.#before })
    if (body.length > VISITOR_LIMITS.commandsBytes) return TOO_LONG_TO_SEND
    const answer = await this.#agent.call('sendCommands', { ...route.request, body }, route.stage)
    if ('code' in answer) return answer
    const reply = decodeReply(answer.body)
    if (reply.hasWritten) route.noteWrite()
    route.advanceTo(reply.sequence, answer.index)
    return reply
  }

  #move(): NoValue {
    this.#closedWith = this.#route.moveToLeader()
    return this.#closedWith
  }

  #failed(problem: Problem): NoValue {
    const route = this.#route
    const needsMove = problem.code === OTHER_VERSION.code || problem === TOO_LONG_TO_SEND
    if (needsMove && this.#canMove) return this.#move()
    if (problem.code === OUTCOME_PROBLEMS.unknown.code) {
      route.noteWrite()
      // The leader derives a key for each command from the request's `Idempotency-Key`. It is now unknown which keys it has used, so
      // a further command could get the key of one of these, or repeat its effect under a new key.
      if (route.request.idempotencyKey !== null) this.#closedWith = { problem: UNFINISHED }
    }
    return { problem }
  }
}

/** An error that a schema has thrown, such as Hono's `HTTPException`. It arrives without its class, which the route may need. */
function isOwnError(outcome: ListedOutcome): boolean {
  return 'thrown' in outcome && !(outcome.thrown instanceof Rejection)
}
