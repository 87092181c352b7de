/**
 * The short form of a state machine.
 *
 *     request ─► routes.ts ─► operations.ts ─► the author's function ─► result.ts
 *                JSON, schema   the call as CBOR    state.ts, cbor/         JSON
 *
 * A deployed bundle has its own copy of this folder, so it imports no library. What must never happen: a node that has
 * restored a snapshot behaves differently from one that has run the commands.
 */

import { quote } from './bad-value.ts'
import type { MemoryMachine } from './contract/api.ts'
import { type Caller, checkForVisitors, type ForVisitors, NO_CALLER } from './contract/caller.ts'
import { withExactArguments } from './contract/exact-arguments.ts'
import {
  COMPARED_STATE,
  type HasComparedState,
  type HasInsides,
  INSIDES,
  NEW_INSTANCE,
  PLAIN_ROUTES,
  WITH_CALLERS,
  type WithCallers,
} from './contract/plain-routes.ts'
import type { AnyDatabaseDefinition } from './database/checks.ts'
import { defineWithDatabase } from './database/define.ts'
import type { DatabaseDefinition, DefinedDatabaseMachine } from './database/definition.ts'
import type { Database } from './database/sql-types.ts'
import type { CommandsOf, DefinedMachine, Definition, Handlers, Schema } from './definition.ts'
import {
  type AnyDefinition,
  badDefinition,
  type Operations,
  operationsOf,
  runnerOf,
  samplesOf,
} from './operations.ts'
import { encodeResult } from './result.ts'
import { plainRoutesOf, webRoutesOf } from './routes.ts'
import { firstSnapshot, readSnapshot, snapshotOf, treeOf, withNewFields } from './state.ts'
import { testInstance } from './test-instance.ts'

const FIELDS = [
  'name',
  'state',
  'schemas',
  'commands',
  'queries',
  'samples',
  'public',
  'authenticate',
]

type None = Record<never, never>
type WithCaller<Auth> = [context: { readonly caller: Caller<Auth> }]

/**
 * Makes a state machine with a SQLite database. A state machine exports it as its default.
 * @example
 * export default defineMachine({
 *   name: 'seats',
 *   migrations: ['CREATE TABLE seats (seat TEXT PRIMARY KEY)'],
 *   commands: { reserve: (db, seat: string) => db.prepare('INSERT INTO seats VALUES (?)').run(seat) },
 *   queries: { taken: db => db.prepare('SELECT seat FROM seats').all() },
 * })
 */
export function defineMachine<
  // `typeof defineMachine<State, Commands>` must meet the constraints of every overload, so those of this one are loose.
  Commands extends object = Handlers<Database, None, [context: never]>,
  Schemas extends object = None,
  Auth = unknown,
  Queries = Handlers<Database, Schemas, [context: never]>,
  Names = never,
>(
  definition: DatabaseDefinition<Schemas, Commands, Queries, Auth, Names>,
): DefinedDatabaseMachine<Schemas, Commands, Queries, Auth>
/** Makes a state machine in memory that serves visitors. Its commands get no caller, because every node runs them again. */
export function defineMachine<
  State extends object,
  Commands extends CommandsOf<State, Schemas>,
  Schemas extends Record<string, Schema> = None,
  Auth = unknown,
  Queries extends Handlers<State, Schemas, WithCaller<Auth>> = Handlers<
    State,
    Schemas,
    WithCaller<Auth>
  >,
>(
  definition: Definition<State, Schemas, Commands, Queries> &
    ForVisitors<string, Auth> & { readonly public: readonly string[] },
): DefinedMachine<Schemas, Commands, Queries>
/**
 * Makes a state machine of a state in memory, commands and queries. A machine exports it as its default.
 * @throws TypeError for a mistake in the definition
 * @example
 * export default defineMachine({
 *   name: 'tally',
 *   state: () => ({ count: 0 }),
 *   commands: { add: state => ++state.count },
 * })
 */
export function defineMachine<
  State extends object,
  Commands extends CommandsOf<State, Schemas>,
  Schemas extends Record<string, Schema> = None,
  Queries extends Handlers<State, Schemas, []> = Handlers<State, Schemas, []>,
>(
  definition: Definition<State, Schemas, Commands, Queries>,
): DefinedMachine<Schemas, Commands, Queries>
export function defineMachine(definition: object): object {
  return Object.hasOwn(definition ?? {}, 'migrations')
    ? defineWithDatabase(definition as AnyDatabaseDefinition)
    : define(definition as AnyDefinition)
}

function define(definition: AnyDefinition): MemoryMachine {
  checkFields(definition)
  const operations = operationsOf(definition)
  checkForVisitors(definition, name => operations.has(name))
  const plainRoutes = plainRoutesOf(operations, definition.public, { passesStale: true })
  const exactRoutes = withExactArguments(plainRoutes)
  const common = {
    routes: definition.authenticate ? refuseWithoutCallers : webRoutesOf(exactRoutes),
    samples: samplesOf(definition, operations),
    test: () => testInstance(instanceOf(definition, operations, new WeakSet()), exactRoutes),
    [PLAIN_ROUTES]: plainRoutes,
    [NEW_INSTANCE]: newInstance,
  }
  function newInstance(): MemoryMachine {
    return Object.assign(instanceOf(definition, operations), common)
  }
  return newInstance()
}

/** These routes would skip `authenticate`. */
function refuseWithoutCallers(): never {
  throw badDefinition(
    'authenticate works only with "machine deploy", and if routes is not replaced',
  )
}

function checkFields(definition: AnyDefinition): void {
  const unknown = Object.keys(definition ?? {}).find(field => !FIELDS.includes(field))
  if (unknown === 'assets' || unknown === 'fallback')
    throw badDefinition(`${unknown} needs a state machine with a database, which has migrations`)
  if (unknown !== undefined) {
    throw badDefinition(`${quote(unknown)} is unknown; the fields are ${FIELDS.join(', ')}`)
  }
  if (definition?.authenticate && !definition.public)
    throw badDefinition('authenticate needs public, which may be an empty list')
  if (typeof definition?.state !== 'function') {
    throw badDefinition('state must be a function, such as () => ({ count: 0 })')
  }
}

/**
 * @param earlier for an instance that is restored after each snapshot. An object can then be in two snapshots only if the
 *   machine keeps it, and a restore would cut that link on some nodes only.
 */
function instanceOf(
  definition: AnyDefinition,
  operations: Operations,
  earlier?: WeakSet<object>,
): MemoryMachine & HasComparedState & HasInsides {
  const runCommand = runnerOf(operations, 'command')
  const runQuery = runnerOf(operations, 'query')
  const first = firstSnapshot(definition.state())
  let stored = readSnapshot(first)
  let isShared = false
  const onShared = (): void => {
    isShared = true
  }
  let leftOut: string | undefined
  const onLeftOut = (problem: string): void => {
    leftOut = problem
  }
  const query: WithCallers['query'] = (bytes, caller = () => NO_CALLER) => {
    const context = definition.public && {
      get caller() {
        return caller()
      },
    }
    return encodeResult(runQuery(stored.state, bytes, context))
  }
  const { public: names, authenticate } = definition
  return {
    ...(names && { [WITH_CALLERS]: { public: names, authenticate, query } }),
    name: definition.name,
    apply: (command, context) => encodeResult(runCommand(stored.state, command, context)),
    query: bytes => query(bytes),
    snapshot() {
      isShared = false
      leftOut = undefined
      return snapshotOf(stored, { earlier, onShared, onLeftOut })
    },
    [COMPARED_STATE]: () => (isShared ? treeOf(stored) : null),
    [INSIDES]: () => ({
      state: stored.state,
      initial: readSnapshot(first).state,
      commands: Object.values(definition.commands),
      definition,
      leftOut,
    }),
    restore(snapshot) {
      stored = withNewFields(readSnapshot(snapshot), readSnapshot(first))
    },
  }
}
