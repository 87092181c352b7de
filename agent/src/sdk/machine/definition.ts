/** The types of the short form: what an author writes, and the routes that the client derives from it. */
import type { Machine, WatchedMachine } from '../client/machine.ts'
import type { CommandContext, MemoryMachine } from './contract/api.ts'

/** The part of Standard Schema (standardschema.dev) that is used here. zod, valibot and arktype implement it. */
export interface Schema {
  readonly '~standard': {
    readonly validate: (value: unknown) => Validation | Promise<Validation>
    readonly types?: { readonly input: unknown; readonly output: unknown } | undefined
  }
}

export interface Validation {
  readonly value?: unknown
  readonly issues?: readonly Issue[] | undefined
}

export interface Issue {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

export interface Definition<State, Schemas, Commands, Queries> {
  /** Part of the URL, `/fsm/<name>/`: a-z, 0-9 and `-`, at most 32 characters. */
  readonly name: string
  /**
   * Returns the first state: plain objects, arrays, `Map`, `Set`, `Date`, `BigInt` and `Uint8Array`. A new top-level field
   * gets its value from here after a deployment. A field that is no longer here is kept.
   */
  readonly state: () => State
  /** Schemas for arguments, such as zod's, by the name of the command or query. Without one, arguments are not checked. */
  readonly schemas?: Schemas
  /** `POST /fsm/<name>/<command>`, with the arguments as JSON. A command changes the state, and is not async. */
  readonly commands: Commands
  /**
   * `GET /fsm/<name>/<query>?a=b`, whose arguments are strings, or `POST /fsm/<name>/<query>/query` with JSON. A query
   * changes nothing, and is not async.
   */
  readonly queries?: Queries
  /** Commands with which a deployment tries the code, on a copy of the state. They skip the schemas, so write out the defaults. */
  readonly samples?: readonly NoInfer<Sample<Commands, Schemas>>[]
}

/** The constraint of `commands` or `queries`. It gives their parameters types. */
export type Handlers<State, Schemas, Rest extends unknown[]> = {
  readonly [Name in keyof Schemas]?: (
    state: State,
    args: TypeOf<Schemas[Name], 'output'>,
    ...rest: Rest
  ) => unknown
} & Readonly<Record<string, (state: State, args: never, ...rest: Rest) => unknown>>

export type CommandsOf<State, Schemas> = Handlers<State, Schemas, [context: CommandContext]>

type TypeOf<Of, Side extends 'input' | 'output'> = Of extends Schema
  ? NonNullable<Of['~standard']['types']>[Side]
  : never

export type Sample<Commands, Schemas> = {
  [Name in keyof Commands]: string extends Name
    ? readonly [string, unknown?]
    : object extends ArgumentsOf<Commands, Schemas, Name, 'output'>
      ? readonly [Name, ArgumentsOf<Commands, Schemas, Name, 'output'>?]
      : readonly [Name, ArgumentsOf<Commands, Schemas, Name, 'output'>]
}[keyof Commands]

export type ArgumentsOf<
  All,
  Schemas,
  Name extends keyof All,
  Side extends 'input' | 'output' = 'input',
> = Name extends keyof Schemas
  ? TypeOf<Schemas[Name], Side>
  : All[Name] extends (state: never, args: infer Arguments, ...rest: never[]) => unknown
    ? [Arguments] extends [never]
      ? unknown
      : Arguments
    : never

export type ReplyOf<Handler> = Handler extends (...all: never[]) => infer Result
  ? Received<Result>
  : never

/** What the client gets for a result. */
type Received<T> = unknown extends T
  ? T
  : T extends string | number | boolean | null
    ? T
    : T extends bigint | Uint8Array
      ? string
      : T extends { toJSON(): infer Json }
        ? Received<Json>
        : T extends ReadonlyMap<infer Key, infer Value>
          ? [Received<Key>, Received<Value>][]
          : T extends ReadonlySet<infer Member>
            ? Received<Member>[]
            : T extends readonly unknown[]
              ? ReceivedList<T>
              : T extends object
                ? { [Name in keyof T]: ReceivedField<T[Name]> }
                : null

/** The first branch is evaluated lazily, which a recursive type needs. The second keeps a tuple. */
type ReceivedList<T extends readonly unknown[]> = T[number][] extends T
  ? Received<T[number]>[]
  : { [At in keyof T]: Received<T[At]> }

type ReceivedField<T> = T extends undefined ? undefined : Received<T>

/** No value has this type. The compiler's error shows the advice. */
interface Refused<Advice> {
  readonly refused: Advice & never
}

/** The arguments that JSON delivers unchanged. */
export type Sent<T> = unknown extends T
  ? string | number | boolean | object | null | undefined
  : T extends bigint | Date | Uint8Array | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown>
    ? Refused<'JSON has no such value; let a schema make it from a string or an array'>
    : T extends readonly unknown[]
      ? T[number][] extends T
        ? readonly Sent<T[number]>[]
        : { [At in keyof T]: Sent<T[At]> }
      : T extends object
        ? { [Name in keyof T]: Sent<T[Name]> }
        : T

/** The arguments that a URL delivers unchanged. A schema that coerces takes anything. */
type InUrl<T> = unknown extends T
  ? string | number | bigint
  : T extends string | undefined
    ? T
    : Refused<'a URL has only strings; send json to POST /<query>/query'>

type Consistency = { readonly consistent?: boolean; readonly max_stale?: string }

/** No arguments are the same as `{}`, or else as `undefined`. */
type WithJson<Arguments> = object extends Arguments
  ? { json?: Sent<Arguments> }
  : undefined extends Arguments
    ? { json?: Sent<Arguments> }
    : { json: Sent<Arguments> }

type UrlOf<Arguments> = Consistency & { [Name in keyof Arguments]: InUrl<Arguments[Name]> }

type WithUrl<Arguments> = object extends Arguments
  ? { query?: UrlOf<Exclude<Arguments, undefined>> }
  : undefined extends Arguments
    ? { query?: Consistency | UrlOf<Extract<Arguments, object>> }
    : { query: UrlOf<Extract<Arguments, object>> }

/** If a definition has no `queries`, the type is its constraint, which has all names. */
export type QueryNames<Queries> = keyof Queries & (string extends keyof Queries ? never : string)

/** The routes of a definition, in the form that the client's `Machine` takes. */
export type RoutesOf<Schemas, Commands, Queries> = {
  [Name in keyof Commands & string as `POST /${Name}`]: WithJson<
    ArgumentsOf<Commands, Schemas, Name>
  > & { reply: ReplyOf<Commands[Name]> }
} & {
  [Name in QueryNames<Queries> as `GET /${Name}`]: WithUrl<ArgumentsOf<Queries, Schemas, Name>> & {
    reply: ReplyOf<Queries[Name]>
  }
} & {
  [Name in QueryNames<Queries> as `POST /${Name}/query`]: WithJson<
    ArgumentsOf<Queries, Schemas, Name>
  > & { query?: Consistency; reply: ReplyOf<Queries[Name]> }
}

/**
 * What `defineMachine` returns. The fields named like routes exist only in the type, for `client.machine<typeof seats>()`.
 * @example
 * const callTally = client.machine<typeof tally>('tally')
 * assert.equal(await tally.test()('POST /add'), 1)
 */
export type DefinedMachine<Schemas, Commands, Queries> = MemoryMachine &
  RoutesOf<Schemas, Commands, Queries> & {
    readonly samples: readonly Uint8Array[]
    /**
     * Starts a new instance in this process for unit tests. It is called like `client.machine()`. A call also fails if it leaves a state
     * that cannot be stored, or if a query or a rejected command has changed the state. A failed call is undone.
     */
    test(): TestClient<NoInfer<RoutesOf<Schemas, Commands, Queries>>>
  }

/** `Routes` needs `NoInfer`, or `const tally: DefinedMachine<…> = defineMachine(…)` is too complex for the compiler. */
type TestClient<Routes> = Machine<Routes> & WatchedMachine<Routes>
