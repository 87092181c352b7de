/**
 * On a voter that does not lead: sends the commands of one route to the leader, while the route stays in this process.
 *
 *     the route ─► this file ─► │ agent/requests/route-commands.ts ─► │ the leader's agent ─► │ receiver.ts
 *
 * One list of commands is under way at a time, so they keep their order. What must never happen (rule G6): a result of this
 * node's copy decides a write while the request could still move; or a command without a key is sent again after it may have run.
 */
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'
import { OUTCOME_PROBLEMS, type Problem } from '../../../../../framework/http/reply.ts'
import type { NamedCommand } from '../../../../../machine/database/inner-calls.ts'
import { OTHER_VERSION } from '../../shared/fsm-problems.ts'
import { type NoValue, type Outcome, UNFINISHED } from '../../shared/hosted-request.ts'
import type { PassedRequest, RouteStage } from '../../shared/protocol.ts'
import type { AgentLink } from '../agent-link.ts'
import { realNow } from '../real-clocks.ts'
import {
  decodeReply,
  digestOf,
  type EarlierQuery,
  encodeList,
  type ListedOutcome,
  type ListReply,
} from './messages.ts'

/** A list takes no further command beyond these. */
const LIST = { COMMANDS_MAX: 128, CHARS_MAX: 256 * 1024 }
/** After more queries than these, the request moves, which costs the leader less than checking them. */
const QUERIES = { MAX: 256, BYTES_MAX: 256 * 1024 }
/** For a refused command whose client could not repeat the request. */
const RETRY = { PAUSE_MS: 100, FOR_MS: 20_000 }

/** The request whose route calls the commands. */
export interface SendingRoute {
  readonly request: PassedRequest
  readonly stage: RouteStage
  noteWrite(): void
  /** If its client has left, it only ends. @returns the outcome of all its commands */
  moveToLeader(): NoValue
  /** Its next queries must see this batch, and its response shows this log index. */
  advanceTo(sequence: number, index: number): void
}

interface Waiting {
  readonly command: NamedCommand
  settle(outcome: ListedOutcome): void
}

export class CommandSender {
  /** Once it has sent a command, it sends all, also if this node comes to lead. */
  hasSent = false
  readonly #agent: AgentLink
  readonly #route: SendingRoute
  readonly #waiting: Waiting[] = []
  /** Those that the leader has yet to check; null if they are too many. */
  #queries: Promise<EarlierQuery>[] | null = []
  #queryBytes = 0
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
    // By then, commands that are called together share a list, and a route that does not await them has responded.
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
      const isFull = at === LIST.COMMANDS_MAX || chars > LIST.CHARS_MAX
      chars += command.json.length
      return isFull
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
      } else if (reply.outcomes !== null) {
        this.#before += commands.length
        this.#queries = []
        return reply.outcomes
      } else if (this.#canMove) return this.#move()
    }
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
    const body = encodeList({ commands, queries, before: this.#before })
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
    if (problem.code === OTHER_VERSION.code && this.#canMove) return this.#move()
    if (problem.code === OUTCOME_PROBLEMS.unknown.code) {
      route.noteWrite()
      // It is unknown which keys the leader has used, so a further command might repeat this one.
      if (route.request.idempotencyKey !== null) this.#closedWith = { problem: UNFINISHED }
    }
    return { problem }
  }
}
