/** The types of a state machine with a database: what an author writes, and what the author's functions get. */
import type { Machine, WatchedMachine } from '../../client/machine.ts'
import type { WebApp } from '../contract/api.ts'
import type { Caller, Env, ForVisitors, Reject } from '../contract/caller.ts'
import type {
  ArgumentsOf,
  Handlers,
  QueryNames,
  ReplyOf,
  RoutesOf,
  Sample,
  Schema,
  Sent,
} from '../definition.ts'
import type { Database } from './sql-types.ts'

/** SQL with any number of statements, or a function that is not async. */
export type Migration = string | ((db: Database) => unknown)

/** The same type, but TypeScript infers it here only if it finds it nowhere else. So a plain `WriteContext` does not make it unknown. */
type Weakly<Type> = [Type] extends [unknown] ? Type : never

/**
 * `Auth` is also inferred from the handlers and the routes. TypeScript checks those with annotated parameters before it
 * has read `authenticate`, and would refuse a `WriteContext<User>` while `Auth` is still unknown.
 *
 * It also checks `public` before it has inferred `Queries` from functions without annotations. It knows their `Names` by then.
 */
export interface DatabaseDefinition<Schemas, Commands, Queries, Auth, Names = never>
  extends ForVisitors<
    NoInfer<((keyof Commands | Names) & string) | QueryNames<Queries>> | `/${string}`,
    Auth
  > {
  /** Part of the URL, `/fsm/<name>/`: a-z, 0-9 and `-`, at most 32 characters. */
  readonly name: string
  /**
   * Each runs once, at the deployment that brings it. Add new ones at the end. A URL names a folder of `.sql` files.
   * @example
   * migrations: ['CREATE TABLE seats (seat TEXT PRIMARY KEY)', 'ALTER TABLE seats ADD who TEXT']
   * migrations: new URL('./drizzle', import.meta.url)
   */
  readonly migrations: readonly Migration[] | URL
  /**
   * A folder that is deployed with the machine. Its files are public, and are served before `authenticate` and the routes.
   * @example
   * assets: new URL('./dist', import.meta.url)
   */
  readonly assets?: URL
  /**
   * The file of `assets` for a browser's navigation that no file and no route takes, as a page with a router needs.
   * @example
   * fallback: '/index.html'
   */
  readonly fallback?: string
  /** Schemas for arguments, such as zod's, by the name of the command or query. Without one, arguments are not checked. */
  readonly schemas?: Schemas & Readonly<Record<string, Schema>>
  /** `POST /fsm/<name>/<command>`, with the arguments as JSON. A command is one transaction, and is not async. */
  readonly commands: Commands &
    Handlers<Database, NoInfer<Schemas>, [context: WriteContext<Weakly<Auth>>]>
  /** `GET /fsm/<name>/<query>?a=b`, or `POST /fsm/<name>/<query>/query` with JSON. A query only reads, and is not async. */
  readonly queries?: Queries &
    Partial<Record<Names & string, unknown>> &
    Handlers<Database, NoInfer<Schemas>, [context: ReadContext<Weakly<Auth>>]>
  /**
   * Async functions that `after` starts on the leader. Each runs at least once. Write them below the commands and queries.
   * @example
   * async notify({ url }: { url: string }, { id, signal, commands }) {
   *   const { ok } = await fetch(url, { method: 'POST', headers: { 'Idempotency-Key': id }, signal })
   *   if (!ok) throw new Error('try again')
   *   await commands.notified({ url })
   * }
   */
  readonly actions?: Readonly<
    Record<
      string,
      (args: never, context: NoInfer<ActionContext<Commands, Queries, Schemas>>) => unknown
    >
  >
  /** The time limit for one attempt of an action. Default: 30,000. At most 600,000. */
  readonly actionTimeoutMs?: number
  /**
   * Returns a Hono app for all other paths. Write it below the commands and queries.
   * @example
   * routes: ({ commands }) =>
   *   new Hono().get('/:code', async c => c.redirect(await commands.follow(c, c.req.param())))
   */
  readonly routes?: (
    context: RoutesContext<NoInfer<Commands>, NoInfer<Queries>, NoInfer<Schemas>, Weakly<Auth>>,
  ) => WebApp
  /** Commands with which a deployment tries the code, and which it undoes. They skip the schemas, so write out the defaults. */
  readonly samples?: readonly NoInfer<Sample<Commands, Schemas>>[]
}

/**
 * The third argument of a query of a machine with a database.
 * @example
 * const userOf = ({ caller, reject }: ReadContext) => caller.user ?? reject('LOG_IN', { status: 401 })
 */
export interface ReadContext<Auth = unknown> {
  readonly caller: Caller<Auth>
  readonly env: Env
  readonly reject: Reject
}

/**
 * The third argument of a command of a machine with a database.
 * @example
 * const expireLater = (seat: string, { after }: WriteContext) => after(60_000, 'expire', { seat })
 */
export interface WriteContext<Auth = unknown> extends ReadContext<Auth> {
  /** Grows with each command. */
  readonly index: number
  /** Unix ms. Never falls from one command to the next. */
  readonly timeMs: number
  /**
   * Schedules a command or an action, as a part of this transaction.
   * @param args are stored as JSON
   * @returns the id of the timer
   */
  after(ms: number, name: string, args?: unknown): string
  /** Deletes a timer. @returns false if it does not exist, or has finished */
  cancel(id: string): boolean
}

/** The handlers as async functions. Arguments and results are those of a client. */
type Calls<All, Schemas, First extends unknown[]> = {
  readonly [Name in QueryNames<All>]: (
    ...values: [...First, ...ArgumentList<ArgumentsOf<All, Schemas, Name>>]
  ) => Promise<ReplyOf<All[Name]>>
}

type ArgumentList<Arguments> = object extends Arguments
  ? [args?: Sent<Arguments>]
  : undefined extends Arguments
    ? [args?: Sent<Arguments>]
    : [args: Sent<Arguments>]

/**
 * The second argument of an action.
 * @example
 * const jobCommands = { done: (db: Database, id: string) => db.prepare('DELETE FROM jobs WHERE id = ?').run(id) }
 * const finish = (_: unknown, { id, commands }: ActionContext<typeof jobCommands>) => commands.done(id)
 */
export interface ActionContext<Commands = unknown, Queries = unknown, Schemas = unknown> {
  /** What `after` has returned. It is the same in each attempt, so a receiver can recognize a repetition. */
  readonly id: string
  /** Counts from 1. */
  readonly attempt: number
  /** Aborts at the time limit, and when this node stops running the machine's timers. */
  readonly signal: AbortSignal
  readonly env: Env
  readonly commands: Calls<Commands, Schemas, []>
  readonly queries: Calls<Queries, Schemas, []>
}

/** The `c` that a route of Hono gets. */
export interface HonoContext {
  readonly env: unknown
}

/**
 * The argument of `routes`.
 * @example
 * const noteCommands = { add: (db: Database, text: string) => db.prepare('INSERT INTO notes VALUES (?)').run(text) }
 * const addRoute = ({ commands }: RoutesContext<typeof noteCommands>) =>
 *   new Hono().post('/', async c => c.json(await commands.add(c, await c.req.text())))
 */
export interface RoutesContext<
  Commands = unknown,
  Queries = unknown,
  Schemas = unknown,
  Auth = unknown,
> {
  readonly env: Env
  readonly commands: Calls<Commands, Schemas, [c: HonoContext]>
  readonly queries: Calls<Queries, Schemas, [c: HonoContext]>
  caller(c: HonoContext): Caller<Auth>
}

/** An instance for unit tests. It is called like `client.machine()`. */
export type TestInstance<Routes, Auth> = Machine<Routes> &
  WatchedMachine<Routes> & {
    /** The same instance for another caller. `authenticate` runs unless `auth` is given. */
    as(caller: Partial<Caller<Auth>>): TestInstance<Routes, Auth>
    /** Sends any request, such as one for the routes. @param url may be only a path */
    fetch(url: string, init?: RequestInit): Promise<Response>
    /**
     * Waits for the routes' `waitUntil`. Then it moves `timeMs` forward, and runs the timers and actions that become due.
     * @throws the first error of one of them, when all that time has passed
     */
    advance(ms: number): Promise<void>
  }

/**
 * What `defineMachine` returns for a machine with a database. The fields named like routes exist only in the type.
 * @example
 * const call = client.machine<typeof seats>('seats')
 */
export type DefinedDatabaseMachine<Schemas, Commands, Queries, Auth> = RoutesOf<
  Schemas,
  Commands,
  Queries
> & {
  readonly name: string
  /**
   * Starts a new instance in this process, with a database in memory.
   * @example
   * const call = seats.test()
   * await call.as({ user: 'ann' })('POST /hold', { json: { seat: 'a1' } })
   * await call.advance(60_000)
   */
  test(options?: { readonly env?: Env }): TestInstance<RoutesOf<Schemas, Commands, Queries>, Auth>
}
