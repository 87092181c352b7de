/**
 * What authors of state machines see of this program, exported as `raft-nginx/machine`. There are
 * two kinds:
 *
 *     MemoryMachine    the state is in memory; the agent stores it, see memory-machine-adapter.ts
 *     DurableMachine   the state is in files of its own, together with the applied position
 *
 * A state machine exports `createMachine`, or as its default the MemoryMachine that `defineMachine` makes.
 * Its routes are served under `/fsm/<name>/`: a route puts
 * commands into the Raft log with `host.propose`, every node passes them to `apply`, and
 * `host.propose` resolves with the result.
 */

import type { LogPosition } from '../../../raft/types.ts'
import type { StateMachine } from '../../engine/state-machine.ts'

/**
 * Where a state machine may keep its files.
 * @example
 * const fileIn = ({ directory }: PlugInPlace) =>
 *   directory === null ? ':memory:' : join(directory, 'votes.db')
 */
export interface PlugInPlace {
  /** An existing directory; null if everything has to stay in memory. */
  readonly directory: string | null
}

/**
 * What a machine exports as `createMachine`. Must return a new state machine at each call.
 * @example
 * export const createMachine: CreateMachine = () => ({ ...createNote(), routes: noteRoutes })
 */
export type CreateMachine = (place: PlugInPlace) => MemoryMachine | DurableMachine

/**
 * A state machine in memory, the simple kind. The agent keeps it alive: every command is in the
 * Raft log of a majority before it is applied, and after a restart the state comes from the newest
 * snapshot and the log entries after it.
 *
 * It has one duty: the same commands in the same order must give the same state and the same
 * results on every node. So `apply` must not use files, the network or the environment, and must not
 * await anything. A deployed machine gets the same `Date` and random values on every node. With
 * `--machine` it must use neither, but only its state, the command and the context.
 * @example
 * function createNote(): MemoryMachine {
 *   let note = new Uint8Array(0)
 *   const replace = (bytes: Uint8Array): undefined => {
 *     note = Uint8Array.from(bytes)
 *   }
 *   return { name: 'note', apply: replace, query: () => note, snapshot: () => note, restore: replace }
 * }
 */
export interface MemoryMachine {
  /**
   * Part of its URL, `/fsm/<name>/`, and of its file names: a-z, 0-9 and `-`, at most 32
   * characters.
   */
  readonly name: string
  /**
   * Changes the state. The return value is sent to the client that sent the command. To refuse a
   * command, call `context.reject` before changing anything. After any other error the client gets
   * 500. A deployed machine then has its state from before the command. With `--machine`, what the
   * command has changed until then stays, equally on all nodes.
   */
  apply(command: Uint8Array, context: CommandContext): Uint8Array | undefined
  /** Reads the state without changing it. Must not be async. An error fails this request only. */
  query(query: Uint8Array): Uint8Array
  /** Returns the whole state. Two nodes in the same state must return the same bytes. */
  snapshot(): Uint8Array
  /** Replaces the whole state by what `snapshot` returned. */
  restore(state: Uint8Array): void
  /** HTTP routes under `/fsm/<name>/`. Without them, only code can reach the state machine. */
  readonly routes?: Routes
}

/**
 * What a command may depend on besides the state: equal on every node.
 * @example
 * function requireOpen(endsMs: number, { timeMs, reject }: CommandContext): void {
 *   if (timeMs >= endsMs) reject('AUCTION_ENDED')
 * }
 */
export interface CommandContext {
  /**
   * A number that grows with each command. With `--machine` it is the index in the Raft log; a
   * deployed machine counts its own commands.
   */
  readonly index: number
  /** When the leader received the command, Unix ms. Never falls from one command to the next. */
  readonly timeMs: number
  /**
   * Refuses the command. The state must be as it was before the command.
   * @param code for programs, such as `QUEUE_EMPTY`: A-Z, 0-9 and `_`, at most 64 characters
   */
  reject(code: string): never
}

/**
 * A state machine that keeps files of its own, with the applied position in them. `StateMachine` is
 * the contract, and agent/docs/topics/engines.md has an example.
 * @example
 * async function votesFor(name: string, engine: DurableMachine): Promise<number> {
 *   const { value } = await engine.query(Buffer.from(name))
 *   return Number(Buffer.from(value).toString())
 * }
 */
export interface DurableMachine extends StateMachine<Uint8Array, PlugInAnswer> {
  readonly name: string
  readonly routes?: Routes
}

/**
 * Answer to a query.
 * @example
 * const answerOf = (applied: Applied, text: string): PlugInAnswer => ({ applied, value: Buffer.from(text) })
 */
export interface PlugInAnswer {
  /** position of the last entry that the response takes into account */
  readonly applied: LogPosition
  readonly value: Uint8Array
}

/**
 * A Hono app, or any other object that answers a Request.
 * @example
 * const hello: WebApp = { fetch: () => new Response('hello') }
 */
export interface WebApp {
  fetch(request: Request): Response | Promise<Response>
}

/**
 * Creates the app for `/fsm/<name>/`. The app sees paths without that prefix. nginx sends GET,
 * HEAD, and every POST whose path ends in `/query`, to the agent beside it, and all other requests
 * to the leader.
 * @example
 * const noteRoutes: Routes = host =>
 *   new Hono()
 *     .get('/', async c => c.body(await host.query(c.req.raw, new Uint8Array(0))))
 *     .put('/', c => proposeBody(host, c.req.raw))
 */
export type Routes = (host: MachineHost) => WebApp

/**
 * What an app under `/fsm/<name>/` can do with its node.
 * @example
 * async function proposeBody(host: MachineHost, request: Request): Promise<Response> {
 *   const command = new Uint8Array(await request.arrayBuffer())
 *   return new Response(await host.propose(request, command))
 * }
 */
export interface MachineHost {
  /**
   * Puts a command into the Raft log and returns what `apply` returned for it on this node, once a
   * majority has stored it. A request with an `Idempotency-Key` is executed once, even if the
   * client repeats it.
   * @param requested what the client has asked for, if `command` can differ when the client repeats
   *   the request. Default: `command`
   * @throws an Error with `status`, `code` and `getResponse()` if the command was refused, there is
   *   no leader, or it is unknown whether the command will commit. Hono answers with this error if
   *   the route does not catch it.
   */
  propose(
    request: Request,
    command: Uint8Array,
    requested?: Uint8Array,
  ): Promise<Uint8Array<ArrayBuffer>>
  /**
   * Reads the state of this node, which may be behind the leader. With `?consistent` in the
   * request, the response is linearizable. With `X-Raft-Min-Index`, it includes at least that entry.
   * @throws such an Error if the node cannot reach the required state in time, or with status 500
   *   if the state machine's `query` has failed; `cause` is its error then
   */
  query(request: Request, query: Uint8Array): Promise<Uint8Array<ArrayBuffer>>
  status(): HostStatus
}

/**
 * What a node knows of its place in the cluster.
 * @example
 * const isLeader = ({ node, leader }: HostStatus) => leader === node
 */
export interface HostStatus {
  readonly node: string
  /** This is null if this node knows no leader. */
  readonly leader: string | null
  readonly appliedIndex: number
  /** Feature level of the cluster: log entries may have formats up to this level. */
  readonly featureLevel?: number
}

/**
 * A request could not be served. Hono answers with `getResponse()` if a route does not catch the
 * error.
 */
export class Unserved extends Error {
  override readonly name = 'Unserved'
  /** HTTP status of the response */
  readonly status: number
  /**
   * `code` in the response; the code given to `context.reject` if the state machine refused the
   * command
   */
  readonly code: string
  readonly #respond: () => Response

  constructor(
    problem: { readonly status: number; readonly code: string; readonly detail: string },
    respond: () => Response,
    options?: ErrorOptions,
  ) {
    super(problem.detail, options)
    this.status = problem.status
    this.code = problem.code
    this.#respond = respond
  }

  getResponse(): Response {
    return this.#respond()
  }
}
