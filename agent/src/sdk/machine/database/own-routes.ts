/** The `routes` of a state machine with a database: a Hono app for the paths that no command or query has. */

import { attachment } from '../../../lib/pure/attachment.ts'
import { RoundedId } from '../../client/arguments.ts'
import type { WebApp } from '../contract/api.ts'
import type { Caller, Env } from '../contract/caller.ts'
import { completeDefaultErrorHandler } from '../contract/error-responses.ts'
import type { ExecutionContext } from '../contract/execution-context.ts'
import { Rejection } from '../contract/rejection.ts'
import { badDefinition, type Operations } from '../operations.ts'
import { DECIDING_HEADERS, isRead } from './assets.ts'
import type { AnyDatabaseDefinition } from './checks.ts'
import type { HonoContext } from './definition.ts'
import { type Channel, InnerCalls } from './inner-calls.ts'

/** One request, as its host knows it. */
export interface RouteCall extends Channel {
  readonly caller: Caller
}

interface HonoApp extends WebApp {
  readonly router: Router
  fetch(request: Request, env?: object, context?: ExecutionContext): Response | Promise<Response>
  getPath(request: { readonly url: string }, options?: HonoContext): string
}

/** The key is `c.env`, which stays the same when a middleware copies the request. */
const requests = attachment<object, { readonly call: RouteCall; readonly path: string }>()

export class OwnRoutes {
  /** The app's `fetch` needs the result of `bind` as its second argument. */
  readonly app: HonoApp
  readonly calls: InnerCalls
  readonly #operations: Operations
  readonly #public: readonly string[]
  readonly #env: Env

  constructor(definition: AnyDatabaseDefinition, operations: Operations, env: Env) {
    const calls = new InnerCalls(operations)
    const functions = calls.functions(
      name => async (c: HonoContext, args: unknown) =>
        calls.call(requestOf(c).call, name, args).catch(throwWithData),
    )
    const app = definition.routes?.({ ...functions, env, caller: c => requestOf(c).call.caller }) as
      | HonoApp
      | undefined
    if (typeof app?.getPath !== 'function') throw badDefinition('routes must return a Hono app')
    // The URL is the visitor's, but the app matches only what follows the place where the machine is published.
    const { getPath } = app
    app.getPath = (request, options) => {
      const bound = requests.get(options?.env)
      return getPath(bound ? { url: `http://machine${bound.path}` } : request, options)
    }
    completeDefaultErrorHandler(app)
    this.app = app
    this.calls = calls
    this.#operations = operations
    this.#public = definition.public ?? []
    this.#env = env
    if (definition.fallback !== undefined) this.#varyWithoutHandler()
  }

  /** Whether the app serves this path. For a visitor, a command or query that is not public does not exist. */
  takes(path: string, isVisitor: boolean): boolean {
    const name = path.slice(1).replace(/\/query$/, '')
    const isOperation = this.#operations.has(name)
    if (!isVisitor) return !isOperation
    if (isOperation && this.#public.includes(name)) return false
    const folder = `${normalized(path)}/`
    return this.#public.some(start => folder.startsWith(start.endsWith('/') ? start : `${start}/`))
  }

  /** Whether the app has more than middleware for a GET of this path. */
  hasHandler(path: string): boolean {
    const { app } = this
    try {
      return hasHandler(app.router, app.getPath({ url: `http://machine${normalized(path)}` }))
    } catch {
      // The request meets the same error in the app, which reports it.
      return true
    }
  }

  /** Returns the `c.env` of a request. */
  bind(call: RouteCall, path: string): object {
    const env = { ...this.#env }
    requests.set(env, { call, path: normalized(path) })
    return env
  }

  /** A navigation gets the page in place of a response of middleware or `notFound`, which may allow caching. */
  #varyWithoutHandler(): void {
    const { app } = this
    const { fetch } = app
    app.fetch = async (request, env, context) => {
      const response = await fetch(request, env, context)
      const path = requests.get(env)?.path
      if (path === undefined || !isRead(request.method) || this.hasHandler(path)) return response
      // The headers of a fetched response cannot be changed.
      const copy = new Response(response.body, response)
      copy.headers.append('Vary', DECIDING_HEADERS)
      return copy
    }
  }
}

/** Resolves the `.` and `..` segments of a path. */
function normalized(path: string): string {
  return new URL(`http://machine${path}`).pathname
}

function requestOf(c: HonoContext) {
  const request = requests.get(c?.env)
  if (request !== undefined) return request
  throw new TypeError("the first argument must be the route's context, as in commands.add(c, args)")
}

/** The host's error has only the code, status and message of a rejection. A rounded id is the client's mistake, like what a schema refuses. */
function throwWithData(error: Error): never {
  if (error instanceof RoundedId)
    throw new Rejection('BAD_BODY', { status: 400, message: error.message })
  throw error?.cause instanceof Rejection ? Object.assign(error, { data: error.cause.data }) : error
}

/** One call of `get`, `all`, `use` or the like. */
interface Route {
  readonly method: string
  readonly path: string
  readonly handler: (...all: never[]) => unknown
}

interface Router {
  /** Each match has the handler with its route, and the parameters. */
  match(method: string, path: string): [matches: [[unknown, Route], unknown][], ...unknown[]]
}

/** Whether a GET of this path reaches more than middleware. */
function hasHandler(router: Router, path: string): boolean {
  const [matches] = router.match('GET', path)
  return matches.some(([[, route]]) => !isMiddleware(route))
}

/** Middleware takes `next`. A handler may do that too, but it has a method and a path of its own. */
function isMiddleware({ method, path, handler }: Route): boolean {
  return unwrapped(handler).length > 1 && (method === 'ALL' || path.endsWith('*'))
}

/** `app.route` wraps the handlers of an app with `onError`. The key of the original is a symbol in early versions of Hono 4. */
function unwrapped(handler: Route['handler']): Route['handler'] {
  const key = Reflect.ownKeys(handler).find(each => /composed_?handler/i.test(String(each)))
  return key === undefined ? handler : unwrapped(Reflect.get(handler, key))
}
