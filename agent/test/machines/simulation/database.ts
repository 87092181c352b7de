/**
 * The state machine that runs plans, on the product's engine. All simulated processes share it. Their data are immutable values: the
 * stored results of keys are loaded into SQLite for each batch, and the machine's rows never enter it.
 */
import Driver from 'better-sqlite3'
import { type Context, Hono } from 'hono'
import type { Command, Query, Ran } from '../../../src/machines/process/machine-state.ts'
import type { Caller } from '../../../src/sdk/machine/contract/caller.ts'
import type { AnyDatabaseDefinition } from '../../../src/sdk/machine/database/checks.ts'
import type { ReadContext, WriteContext } from '../../../src/sdk/machine/database/definition.ts'
import { DatabaseMachine } from '../../../src/sdk/machine/database/machine.ts'
import { REPEATED_HEADER } from '../../../src/types/machine-requests.ts'
import { AUTHORS_MARK, PLANNED_REJECTION, type Row } from '../promises/history.ts'
import type { Failure } from '../promises/plan.ts'
import { type RouteHost, runPlan, type WriteArgs } from '../promises/run-plan.ts'
import type { PlannedRequest } from './scenario.ts'

export const NAME = 'plans'
/** A process keeps only the digest of such a result. */
const LONG_RESULT = ' '.repeat(5_000)
/** The leader parks such a response. */
const LONG_RESPONSE = ' '.repeat(33_000)
const RESULT_TABLES = ['_raft_results', '_raft_visitor_results']

export interface Data {
  readonly rows: readonly Row[]
  /** The rows of each table in `RESULT_TABLES`. */
  readonly results: readonly (readonly unknown[])[]
}

export const NO_DATA: Data = { rows: [], results: [[], []] }

/** What the machine's code needs of the simulated world. */
export interface Author {
  authenticate(token: string | undefined): unknown
  beginRun(attempt: string, isRepeated: boolean): Pick<RouteHost, 'hold' | 'shared' | 'note'>
  plannedOf(request: string): PlannedRequest | undefined
  failureOf(args: WriteArgs): Failure['by'] | null
  newRow(): string
}

interface Calls {
  readonly commands: Record<'write', (c: Context, args: unknown) => Promise<string>>
  readonly queries: Record<'rows', (c: Context, args: unknown) => Promise<string[]>>
}

let author: Author
let rows: readonly Row[] = []
let loadedResults = NO_DATA.results

export function setAuthor(next: Author): void {
  author = next
}

async function respond(c: Context, { commands, queries }: Calls): Promise<Response> {
  const request = c.req.param('request') ?? ''
  const attempt = c.req.header('x-trace-attempt') ?? ''
  const isRepeated = c.req.header(REPEATED_HEADER) !== undefined
  const parts = author.beginRun(attempt, isRepeated)
  const { plan, long } = author.plannedOf(request) as PlannedRequest
  const streams: (() => Promise<void>)[] = []
  const response = await runPlan(plan, request, {
    ...parts,
    command: (name, args) => commands[name](c, args).then(row => row.trim()),
    query: (name, args) => queries[name](c, args).then(withoutPadding, rowsOfRejection),
    waitUntil: work => c.executionCtx.waitUntil(work),
    stream: work => streams.push(work),
  })
  if ('error' in response) return responseTo(response.error)
  const init = { status: response.status, headers: { 'content-type': response.contentType } }
  const [work] = streams
  if (work === undefined)
    return new Response(response.body + (long === 'response' ? LONG_RESPONSE : ''), init)
  const start = async (out: ReadableStreamDefaultController): Promise<void> => {
    out.enqueue(Buffer.from(response.body))
    await work().catch(() => {})
    out.close()
  }
  return new Response(new ReadableStream({ start }), init)
}

function withoutPadding(found: string[]): string[] {
  return found.filter(row => row !== LONG_RESULT)
}

function rowsOfRejection(error: { code: string; data: string[] }): string[] {
  if (error.code !== 'ROWS') throw error
  return error.data
}

function responseTo(error: unknown): Response {
  return (error as { getResponse(): Response }).getResponse()
}

function write(_db: unknown, args: WriteArgs, { caller, reject }: WriteContext): string {
  const failure = author.failureOf(args)
  if (failure === 'rejection') reject(PLANNED_REJECTION, { status: 409 })
  if (failure === 'throw') throw new Error('a planned failure')
  const row = author.newRow()
  const attempt = caller.headers['x-trace-attempt'] ?? null
  rows = [...rows, { row, request: args.request, id: args.id, attempt }]
  return attempt !== null && author.plannedOf(args.request)?.long === 'results'
    ? row + LONG_RESPONSE
    : row
}

function read(_db: unknown, { request }: WriteArgs, { reject }: ReadContext): string[] {
  const found = rows.filter(row => row.request === request).map(({ row }) => row)
  const shape = author.plannedOf(request)?.queries
  if (shape === 'rejecting') reject('ROWS', { data: found })
  return shape === 'long' ? [LONG_RESULT, ...found] : found
}

const definition = {
  name: NAME,
  migrations: [],
  public: ['/plan'],
  authenticate: ({ headers }: Caller) => author.authenticate(headers['x-token']),
  commands: { write },
  queries: { rows: read },
  routes: (calls: Calls) =>
    new Hono()
      .all('/plan/:request/:errors', c => respond(c, calls))
      .onError((error, c) =>
        c.req.path.endsWith('/hidden') ? c.text(AUTHORS_MARK, 500) : responseTo(error),
      ),
}

export const machine: DatabaseMachine = new DatabaseMachine(
  definition as unknown as AnyDatabaseDefinition,
)
const connection = new Driver(':memory:')
machine.attach(connection)
machine.migrate()

const tables = RESULT_TABLES.map(table => ({
  clear: connection.prepare(`DELETE FROM ${table}`),
  insert: connection.prepare(`INSERT INTO ${table} VALUES (?, ?, ?, ?, ?, ?)`),
  all: connection.prepare(`SELECT * FROM ${table}`).raw(),
}))

/** So no long result is ever dropped. */
const clearQueues = connection.prepare('DELETE FROM _raft_long_results')

const load = connection.transaction((results: Data['results']) => {
  clearQueues.run()
  for (const [at, { clear, insert }] of tables.entries()) {
    clear.run()
    for (const row of results[at] ?? []) insert.run(row)
  }
})

export function runQuery(data: Data, { bytes, caller }: Query): ReturnType<typeof machine.query> {
  rows = data.rows
  return machine.query(bytes, caller)
}

export function runCommands(
  data: Data,
  commands: readonly Command[],
): { readonly outcomes: Ran['outcomes']; readonly data: Data } {
  const hasKeys = commands.some(({ idempotency }) => idempotency !== null)
  if (hasKeys && loadedResults !== data.results) load(data.results)
  rows = data.rows
  const outcomes = commands.map(command => {
    try {
      return machine.command(command, { index: 1, timeMs: 1 })
    } catch (thrown) {
      return { thrown }
    }
  })
  if (hasKeys) loadedResults = tables.map(({ all }) => all.all())
  return { outcomes, data: { rows, results: hasKeys ? loadedResults : data.results } }
}
