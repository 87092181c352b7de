/** `test()` of a state machine with a database: the agent's code on a database in memory, with a clock that only `advance` moves. */

import { existsSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { inspect } from 'node:util'
import type Driver from 'better-sqlite3'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { argumentsJson } from '../../client/arguments.ts'
import { withQuery } from '../../client/encoding.ts'
import type { Idempotency, Result } from '../../engine/state-machine.ts'
import { type Caller, type Env, NO_CALLER } from '../contract/caller.ts'
import { CommandKeys, KEY_REUSED_DETAIL } from '../contract/command-keys.ts'
import { executionContext } from '../contract/execution-context.ts'
import {
  type Failure,
  failureIn,
  RESULT_DROPPED,
  Rejection,
  rejectionOfCredentials,
  STORED_FAILURE_DETAIL,
} from '../contract/rejection.ts'
import { UrlToken } from '../contract/url-token.ts'
import { type TestInput, TestWatchers } from '../test-watch.ts'
import { listAssets } from './asset-files.ts'
import type { AssetContents } from './assets.ts'
import type { AnyDatabaseDefinition } from './checks.ts'
import { DatabaseMachine } from './machine.ts'
import { readMigrations } from './migration-files.ts'
import type { RouteCall } from './own-routes.ts'
import { Scheduler } from './scheduler.ts'

/** Timers that start each other without a delay would keep `advance` from ever returning. */
const ROUNDS_AT_ONE_TIME_MAX = 10_000

type Command = Parameters<DatabaseMachine['command']>[0]

export class TestMachine {
  readonly watchers = new TestWatchers()
  readonly #machine: DatabaseMachine
  /** What routes have passed to `waitUntil` since the last `advance`. */
  readonly #background: Promise<unknown>[] = []
  /** What commands with an `Idempotency-Key` have thrown, by `idOf`. A retry that meets the stored failure gets the same error. */
  readonly #thrown = new Map<string, unknown>()
  #connection: Driver.Database
  #timeMs = Date.now()
  #index = 0

  constructor(definition: AnyDatabaseDefinition, env: Env) {
    const given = definition.migrations
    const folder = given instanceof URL ? readMigrations(fileURLToPath(given)) : null
    const migrations = folder?.texts ?? given
    const assets = definition.assets instanceof URL ? readAssets(definition.assets) : undefined
    this.#machine = new DatabaseMachine({ ...definition, migrations }, env, folder?.files, assets)
    this.#connection = openSqlite(':memory:')
    this.#machine.attach(this.#connection)
    this.#machine.migrate()
    this.#machine.trySamples({ index: 1, timeMs: this.#timeMs })
  }

  /** @throws an error with the fields of a `ClientError` that a test would compare, or the handler's own error */
  async call(caller: Partial<Caller>, route: string, input: TestInput): Promise<unknown> {
    const [method = '', path = ''] = route.split(' ')
    const headers = new Headers(input.headers)
    if (input.idempotencyKey) headers.set('Idempotency-Key', input.idempotencyKey)
    const init = { method, headers, body: argumentsJson(input.json) ?? null }
    const response = await this.fetch(caller, withQuery(path, input.query), init)
    const isJson = response.headers.get('Content-Type')?.includes('json')
    const reply = await (isJson ? response.json() : response.text())
    if (response.ok) return reply
    const { code, detail = reply, errors, data } = reply as Record<string, unknown>
    throw Object.assign(new Error(String(detail)), { status: response.status, code, errors, data })
  }

  async fetch(given: Partial<Caller>, url: string, init?: RequestInit): Promise<Response> {
    const request = new Request(new URL(url, 'http://localhost'), init)
    for (const [name, value] of Object.entries(given.headers ?? {}))
      if (value !== undefined && !request.headers.has(name)) request.headers.set(name, value)
    const caller = { ...NO_CALLER, ...given, headers: Object.fromEntries(request.headers) }
    const { pathname: path, search } = new URL(request.url)
    const file = this.#machine.assets?.responseTo({ method: request.method, path, search }, caller)
    if (file) return new Response(file.body.length > 0 ? Buffer.from(file.body) : null, file)
    try {
      const urlToken = new UrlToken(search, caller.isVisitor)
      const admitted = 'auth' in given ? caller : await this.#authenticated(caller, urlToken)
      return await this.#serve(request, admitted, urlToken.rest)
    } catch (error) {
      if (error instanceof Rejection) return error.getResponse()
      throw error
    }
  }

  async advance(ms: number): Promise<void> {
    if (!Number.isFinite(ms) || ms < 0)
      throw new RangeError(`advance needs a number of milliseconds, but got ${ms}`)
    const endMs = this.#timeMs + ms
    const errors: unknown[] = []
    while (this.#background.length > 0)
      await this.#background.shift()?.catch(error => errors.push(error))
    const channelOf = () => this.#channel(NO_CALLER, null)
    const scheduler = new Scheduler(this.#machine, channelOf, (_, error) => errors.push(error))
    let rounds = 0
    for (let due = await scheduler.nextDue(); due <= endMs; due = await scheduler.nextDue()) {
      rounds = due > this.#timeMs ? 0 : rounds + 1
      if (rounds > ROUNDS_AT_ONE_TIME_MAX)
        throw new Error('timers keep starting each other without a delay')
      this.#timeMs = Math.max(this.#timeMs, due)
      await Promise.all(await scheduler.startDue())
    }
    this.#timeMs = endMs
    if (errors.length > 0) throw errors[0]
  }

  async #authenticated(caller: Caller, urlToken: UrlToken): Promise<Caller> {
    const { authenticate } = this.#machine
    if (authenticate === null) return caller
    try {
      return { ...caller, auth: await authenticate(caller, urlToken) }
    } catch (error) {
      throw rejectionOfCredentials(error) ?? error
    }
  }

  async #serve(request: Request, caller: Caller, search: string): Promise<Response> {
    const { ownRoutes, plainRoutes } = this.#machine
    const { method } = request
    const { isVisitor } = caller
    const path = new URL(request.url).pathname
    const ignoresKey = isVisitor && ['GET', 'HEAD'].includes(method)
    const key = ignoresKey ? null : request.headers.get('Idempotency-Key')
    const sender = JSON.stringify([caller.user, caller.token, caller.address])
    const keys = key === null ? null : new CommandKeys(key, sender)
    const call = this.#channel(caller, keys)
    if (ownRoutes?.takes(path, isVisitor)) {
      keys?.allowSkipping()
      const context = executionContext(work => this.#keep(work))
      return ownRoutes.app.fetch(request, ownRoutes.bind(call, path), context)
    }
    const body = new Uint8Array(await request.arrayBuffer())
    const response = await plainRoutes({ ...call, method, path, search, body, isVisitor })
    return new Response(response.body as string | Uint8Array<ArrayBuffer>, response)
  }

  /** Keeps a promise of `waitUntil` for `advance`. Its error is printed at once, because a test need not call `advance`. */
  #keep(work: Promise<unknown>): void {
    work.catch(error => process.stderr.write(`${inspect(error)}\n`))
    this.#background.push(work)
  }

  #reconnect(): void {
    const content = this.#connection.serialize()
    this.#connection.close()
    this.#connection = openSqlite(content)
    this.#machine.attach(this.#connection)
  }

  /** Runs a command, and tells the request's keys its outcome. @throws the handler's own error */
  async #command(command: Command, keys: CommandKeys | null): Promise<Result> {
    const { idempotency } = command
    const run = async (): Promise<Result> => {
      const result = this.#machine.command(command, { index: ++this.#index, timeMs: this.#timeMs })
      this.watchers.wake()
      return result
    }
    if (keys === null || idempotency === null) return run()
    // The keys learn of a failure only after the commands that were called together with this one have begun.
    const result = await run().catch(error => {
      keys.noteFailure(idempotency, { status: 500, code: 'INTERNAL' })
      this.#thrown.set(idOf(idempotency), error)
      throw error
    })
    if (result.kind === 'done') keys.noteResult(idempotency, result.value ?? new Uint8Array(0))
    else if (result instanceof Rejection)
      keys.noteFailure(idempotency, failureIn(result.code) ?? result, true)
    return result
  }

  #errorOf({ code, status }: Failure, idempotency: Idempotency | null): unknown {
    const thrown = idempotency && this.#thrown.get(idOf(idempotency))
    return thrown ?? new Rejection(code, { status, message: STORED_FAILURE_DETAIL })
  }

  #channel(caller: Caller, keys: CommandKeys | null): RouteCall {
    let closedWith: Rejection | null = null
    return {
      caller,
      hasKey: keys !== null,
      propose: async (bytes, requested = bytes) => {
        if (closedWith !== null) throw closedWith
        if (this.#machine.servesOnlyQueries) this.#reconnect()
        const idempotency = keys?.next(requested, bytes) ?? null
        const result = await this.#command({ bytes, idempotency, caller: () => caller }, keys)
        if (result.kind === 'done') return result.value ?? new Uint8Array(0)
        const failure = failureIn(result.code)
        if (failure !== null) throw this.#errorOf(failure, idempotency)
        if (result === RESULT_DROPPED) closedWith = RESULT_DROPPED
        if (result instanceof Rejection) throw result
        closedWith = new Rejection(result.code, { message: KEY_REUSED_DETAIL })
        throw closedWith
      },
      query: async bytes => {
        const result = this.#machine.query(bytes, () => caller)
        if ('thrown' in result) throw result.thrown
        return result
      },
    }
  }
}

function idOf({ key, requestHash }: Idempotency): string {
  return `${Buffer.from(requestHash).toString('hex')} ${key}`
}

/** A missing folder counts as empty, so that commands can be tested before the page is built. */
function readAssets(folder: URL): AssetContents {
  const files = existsSync(folder) ? listAssets(fileURLToPath(folder)).files : []
  return new Map(files.map(({ name, path }) => [name, readFileSync(path)]))
}
