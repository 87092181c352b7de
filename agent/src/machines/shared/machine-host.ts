/** The host of a state machine's routes, also with `init --machine`: runs its app for a request, and takes the app's calls. */

import { runAsAgent, runAsUser } from '../../lib/os/user-code.ts'
import { attachment } from '../../lib/pure/attachment.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { MachineHost, WebApp } from '../../sdk/machine/contract/api.ts'
import { completeDefaultErrorHandler } from '../../sdk/machine/contract/error-responses.ts'
import {
  type ExecutionContext,
  executionContext,
} from '../../sdk/machine/contract/execution-context.ts'
import type { HostedRequest } from './hosted-request.ts'
import type { View } from './protocol.ts'

/** The origin of the URL that a route gets. It is fixed, so that the URL does not depend on the client's Host header. */
export const ROUTES_ORIGIN = 'http://agent'

/** Gateways and clients act on these: they find the leader, or try again. */
const STATUSES_OF_CLUSTER = [421, 503, 504]

const requests = attachment<Request | ExecutionContext, HostedRequest>()
const observedApps = new WeakSet<WebApp>()
/** Errors that have reached the `onError` of an app. */
const uncaught = new WeakSet<Error>()
let lateWork = 0

/** Returns how many promises that routes have passed to `waitUntil` are pending. */
export function countLateWork(): number {
  return lateWork
}

function hostedOf(request: Request): HostedRequest {
  const hosted = requests.get(request)
  if (hosted !== undefined) return hosted
  throw new TypeError('pass the Request object that the route got, not a copy of it')
}

/** The user's code calls these methods, but what they start is the agent's work. */
export function machineHost(node: () => View['node']): MachineHost {
  // `await` gives the route a promise of its own context: if the route drops it, a rejection is the user's error.
  return {
    propose: async (request, command, requested) =>
      await runAsAgent(() => hostedOf(request).propose(command, requested)),
    query: async (request, query) => await runAsAgent(() => hostedOf(request).query(query)),
    status() {
      const { id, leader, appliedIndex, featureLevel } = node()
      return { node: id, leader, appliedIndex, featureLevel }
    },
  }
}

/** Runs a route. Its errors become responses. @param env Hono's `c.env` */
export async function runRoute(
  app: {
    fetch(request: Request, env?: object, context?: ExecutionContext): ReturnType<WebApp['fetch']>
  },
  request: Request,
  hosted: HostedRequest,
  env?: object,
): Promise<Response> {
  requests.set(request, hosted)
  const context = executionContext(work => {
    lateWork++
    void runAsAgent(() => hosted.keep(work)).finally(() => lateWork--)
  })
  requests.set(context, hosted)
  let response: Response
  try {
    observeErrors(app)
    response = await runAsUser(() => app.fetch(request, env, context))
    if (typeof response?.status !== 'number') throw new TypeError('a route must return a Response')
    if (response.status === 500) response = uncovered(response, hosted)
  } catch (error) {
    response = hosted.responseTo(error)
  }
  // Reading the headers is expensive, and a success claims nothing.
  const instead = hosted.conclude(
    response.status,
    response.status < 400 ? undefined : response.headers,
  )
  if (hosted.responseDelay !== null) await hosted.responseDelay
  return instead === null ? response : inPlaceOf(response, hosted.responseOf(instead))
}

interface HonoContext {
  readonly executionCtx?: ExecutionContext
}

/** Hono keeps the function of `onError` in `errorHandler`. */
function observeErrors(app: WebApp): void {
  if (observedApps.has(app)) return
  observedApps.add(app)
  completeDefaultErrorHandler(app)
  const handle: unknown = Reflect.get(app, 'errorHandler')
  if (typeof handle !== 'function') return
  Reflect.set(app, 'errorHandler', (error: unknown, ...rest: [HonoContext?]) => {
    if (error instanceof Error) uncaught.add(error)
    // The getter throws for a request that the author has made with `app.request`.
    const context = parsedOrNull(() => rest[0]?.executionCtx)
    if (context) requests.get(context)?.noteUncaught(error)
    return handle.call(app, error, ...rest)
  })
}

/**
 * An app's `onError` typically responds with 500 to every error that it does not know, which would hide a rejection or a change of
 * leader. This returns the response for the original error instead.
 */
function uncovered(response: Response, { lastError: error }: HostedRequest): Response {
  if (error === null || error.status === 500) return response
  if (!uncaught.has(error) && !STATUSES_OF_CLUSTER.includes(error.status)) return response
  return inPlaceOf(response, error.getResponse())
}

/** Gives `own` the headers that middleware has added to the route's response, and drops that. */
function inPlaceOf(response: Response, own: Response): Response {
  runAsUser(() => void response.body?.cancel().catch(() => {}))
  const ofMiddleware = [...response.headers].filter(
    ([name]) => !name.startsWith('content-') && !own.headers.has(name),
  )
  for (const [name, value] of ofMiddleware) own.headers.append(name, value)
  return own
}

/** A `Location` that a route has made from its request's URL, as the client can use it. @param prefix `/fsm/<name>` */
export function locationForClient(location: string, prefix: string): string {
  const isOwn = location.startsWith(`${ROUTES_ORIGIN}/`)
  return isOwn ? prefix + location.slice(ROUTES_ORIGIN.length) : location
}
