/**
 * On the leader: runs the commands that a route on another voter has sent with sender.ts. Each list arrives as a request with the
 * method, path, headers and caller of the route's request. So the leader checks the token and `public` as for that request, and
 * runs `authenticate` for the first list. It then repeats the route's earlier queries, and runs the commands only if the
 * results of both agree with the route's.
 */
import type { Problem } from '../../../framework/http/reply.ts'
import type { Unserved } from '../../../machine/contract/api.ts'
import type { CommandKeys } from '../../../machine/contract/command-keys.ts'
import type { InnerCalls, NamedCommand } from '../../../machine/database/inner-calls.ts'
import { type NoValue, UNFINISHED } from '../../shared/hosted-request.ts'
import type { AgentLink } from '../agent-link.ts'
import type { Call } from '../calls.ts'
import {
  decodeList,
  digestOf,
  digestOfAuth,
  type EarlierQuery,
  encodeReply,
  type ListedOutcome,
} from './messages.ts'

/**
 * How many routes are remembered. If a route was forgotten, its next list runs `authenticate` again, or gets 504 if the request
 * has an `Idempotency-Key`.
 */
const REMEMBERED_MAX = 10_000
/** Of all results in one reply. */
const REPLY_RESULTS_BYTES = 32 * 1024 * 1024
const TOO_LONG: Problem = {
  ...UNFINISHED,
  detail: `this command has taken effect, but the results of commands that a route calls together exceed ${REPLY_RESULTS_BYTES / 2 ** 20} MiB`,
}

/** What a route's next commands need of the earlier ones. */
interface Remembered {
  readonly auth: unknown
  readonly keys: CommandKeys | null
  /** How many of its commands have come. */
  readonly commands: number
}

/** Carries the failure of a command out of `InnerCalls.run` as an exception, so that `run` can tell it from an error of the schema. */
class Failed {
  readonly outcome: NoValue

  constructor(outcome: NoValue) {
    this.outcome = outcome
  }
}

export class CommandReceiver {
  readonly #agent: AgentLink
  /** By the id of the route. */
  readonly #routes = new Map<string, Remembered>()

  constructor(agent: AgentLink) {
    this.#agent = agent
  }

  /** What `authenticate` has returned for the earlier commands of this route. */
  authOf({ request: { route } }: Call): Pick<Remembered, 'auth'> | undefined {
    return route && this.#routes.get(route.id)
  }

  /** @returns null if it has responded to `call`; otherwise why no command has run, which the caller sends as the response */
  async serve(call: Call, id: string, calls: InnerCalls): Promise<Problem | null> {
    const agent = this.#agent
    const { commands, queries, auth, before } = decodeList(call.request.body)
    // A new leader may lack the last batches until it has committed an entry. The queries must not be compared before that.
    const problem = agent.view.mayRun ? null : await agent.call('prepare', call.request.id)
    if (problem !== null) return problem
    call.beginRoute()
    call.advanceTo(agent.view.sequence, 0)
    const hasSameAuth = auth === null || auth === digestOfAuth(call.caller.auth)
    if (!hasSameAuth || !(await areSame(queries, call))) return this.#respond(call, null)
    if (call.hasKey && before > 0) {
      const known = this.#routes.get(id)
      if (known?.commands !== before) return UNFINISHED
      call.keys = known.keys
    }
    this.#remember(id, {
      auth: call.caller.auth,
      keys: call.keys,
      commands: before + commands.length,
    })
    return this.#respond(call, await Promise.all(commands.map(each => run(each, call, calls))))
  }

  #remember(id: string, route: Remembered): void {
    this.#routes.delete(id)
    this.#routes.set(id, route)
    if (this.#routes.size > REMEMBERED_MAX)
      this.#routes.delete(this.#routes.keys().next().value as string)
  }

  #respond(call: Call, outcomes: readonly ListedOutcome[] | null): null {
    const { hasWritten } = call
    // If no command has written and one needs another leader or process, the whole list is handed back. `respond` then does nothing.
    if (!hasWritten) outcomes?.find(outcome => 'handBack' in outcome && outcome.handBack?.())
    const { sequence } = this.#agent.view
    const reply = { outcomes: outcomes && withinLimit(outcomes), hasWritten, sequence }
    call.respond(200, {}, encodeReply(reply))
    return null
  }
}

async function areSame(queries: readonly EarlierQuery[], call: Call): Promise<boolean> {
  const isSame = async ({ call: bytes, sequence, digest }: EarlierQuery): Promise<boolean> => {
    // The sender's copy had the leader's last batch, so the query has seen the same data.
    if (sequence === call.sequence) return true
    const result = call.query(Buffer.from(bytes, 'base64')).catch((error: Unserved) => error.code)
    return digestOf(await result) === digest
  }
  return (await Promise.all(queries.map(isSame))).every(Boolean)
}

async function run(command: NamedCommand, call: Call, calls: InnerCalls): Promise<ListedOutcome> {
  const propose = async (bytes: Uint8Array, requested?: Uint8Array): Promise<Uint8Array> => {
    const outcome = await call.attempt(bytes, requested)
    if ('problem' in outcome) throw new Failed(outcome)
    return outcome
  }
  try {
    const channel = {
      hasKey: call.hasKey,
      propose,
      query: (bytes: Uint8Array) => call.query(bytes),
    }
    return (await calls.run(channel, command)) as Uint8Array<ArrayBuffer>
  } catch (thrown) {
    return thrown instanceof Failed ? thrown.outcome : { thrown }
  }
}

function withinLimit(outcomes: readonly ListedOutcome[]): ListedOutcome[] {
  let bytes = 0
  return outcomes.map(outcome => {
    if (!(outcome instanceof Uint8Array)) return outcome
    bytes += outcome.length
    return bytes > REPLY_RESULTS_BYTES ? { problem: TOO_LONG } : outcome
  })
}
