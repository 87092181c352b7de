/** A request to the engine of a cluster made with `init --machine`. Its commands are entries of the Raft log. */

import type { ErrorLog } from '../../../../lib/os/error-log.ts'
import {
  type Api,
  type EngineRoutes,
  type Exchange,
  isRepeated,
} from '../../../../platform/http/exchange.ts'
import {
  consistencyProblem,
  maxStaleOf,
  waitLimitOf,
} from '../../../../platform/http/read-write.ts'
import {
  notServingProblem,
  outcomeProblem,
  type Problem,
  type ReplyStatus,
} from '../../../../platform/http/reply.ts'
import {
  COMMAND_FAILED,
  type Idempotency,
  QueryFailed,
} from '../../../../sdk/engine/state-machine.ts'
import { CommandKeys } from '../../../../sdk/machine/contract/command-keys.ts'
import { NotServing, type WriteOutcome } from '../../../../store/api/node-api.ts'
import { ownProblem } from '../../../shared/client-problems.ts'
import { HostedRequest } from '../../../shared/hosted-request.ts'
import {
  type Outcome,
  outcomeOfRejection,
  UNFINISHED_OUTCOME,
} from '../../../shared/request-errors.ts'

export interface EngineContext {
  readonly api: Api
  readonly engine: EngineRoutes
  readonly logError: ErrorLog
}

/** What a failed command has changed until then stays. */
function mayBeStored(outcome: WriteOutcome): boolean {
  if (outcome.kind !== 'applied') return outcome.kind === 'unknown'
  return outcome.result.kind === 'done' || outcome.result.code === COMMAND_FAILED
}

export class EngineRequest extends HostedRequest {
  /** The index of the newest log entry that the response shows. */
  shown: number
  /** The size of the last result, which stands for that of the response. */
  resultBytes = 0
  readonly #context: EngineContext
  readonly #exchange: Exchange
  /** The node to which a command was referred. */
  #leader: ReplyStatus['leader'] = null

  constructor(context: EngineContext, exchange: Exchange) {
    const key = exchange.head.idempotencyKey
    super(key === null ? null : new CommandKeys(key))
    this.#context = context
    this.#exchange = exchange
    this.shown = context.api.node.status().appliedIndex
    if (!isRepeated(exchange.incoming)) return
    this.state.noteWrite()
    if (key === null) this.state.close(UNFINISHED_OUTCOME)
  }

  protected get node(): ReplyStatus {
    const node = this.#context.api.node.status()
    const leader = this.#leader ?? node.leader
    // An edge's status has getters, which a copy lacks.
    return leader === node.leader ? node : { ...node, leader }
  }

  protected async runCommand(
    command: Uint8Array,
    commandKey: Idempotency | null,
  ): Promise<Outcome> {
    const idempotency = commandKey && { key: commandKey.key, requestHash: commandKey.requestHash }
    const { node, tracer } = this.#context.api
    const closed = this.state.begin()
    if (closed !== null) return closed
    const proposal = node.propose(command, idempotency, waitLimitOf(this.#exchange))
    tracer?.proposed(this.#exchange.incoming, proposal)
    const outcome = await proposal
    if (outcome.kind === 'not-leader') this.#leader = outcome.leader
    this.state.end(mayBeStored(outcome))
    if (outcome.kind !== 'applied') return { problem: outcomeProblem(outcome) as Problem }
    const { result, position } = outcome
    this.shown = Math.max(this.shown, position.index)
    if (result.kind === 'done') return this.#copyOf(result.value)
    return outcomeOfRejection(result.code)
  }

  protected async runQuery(query: Uint8Array): Promise<Outcome> {
    const { api, engine } = this.#context
    const { target, head } = this.#exchange
    const maxStaleMs = maxStaleOf(target.query)
    const problem = await consistencyProblem(api, {
      consistent: target.query.has('consistent'),
      minIndex: head.minIndex,
      // What is no duration may be a parameter of the route.
      maxStaleMs: typeof maxStaleMs === 'number' ? maxStaleMs : null,
    })
    if (problem !== null) return { problem }
    try {
      const { applied, value } = await engine.query(query)
      this.shown = Math.max(this.shown, applied.index)
      return this.#copyOf(value)
    } catch (error) {
      if (error instanceof NotServing) return { problem: notServingProblem(error.message) }
      const cause = error instanceof QueryFailed ? error.cause : error
      return { problem: this.#failed('the query', cause), cause }
    }
  }

  protected routeFailed(thrown: unknown): Problem {
    return this.#failed('a route', thrown)
  }

  #copyOf(result: Uint8Array | null): Uint8Array<ArrayBuffer> {
    this.resultBytes = result?.length ?? 0
    return new Uint8Array(result ?? [])
  }

  /** Logs the error. The client learns which part has failed, but not the message: it could reveal paths or data. */
  #failed(part: string, error: unknown): Problem {
    const what = `${part} of the state machine ${this.#context.engine.name}`
    this.#context.logError(error, `a request failed in ${what}`)
    const detail = `an error in ${what}; see this agent's log`
    return ownProblem(500, 'INTERNAL', detail)
  }
}
