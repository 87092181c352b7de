/** Counts the calls of each handler for the metrics, and notices a handler that fails for everybody. */

import { Histogram } from '../../lib/pure/histogram.ts'
import type { WebApp } from '../../sdk/machine/contract/api.ts'
import { CALL_SECONDS, entryFor, FAILING } from '../shared/call-counts.ts'
import { type CallerId, callerIdOf, isVisitor } from '../shared/caller-id.ts'
import type { Handler } from '../shared/handler-note.ts'
import type { CallCounts, PassedRequest } from '../shared/protocol.ts'
import { realNow } from './real-clocks.ts'

/** `rejected` says nothing about the handler's health: the request was bad, or the cluster has not served it. */
export type CallOutcome = 'done' | 'rejected' | 'failed'

/** The failures of a handler since its last success. */
class Failures {
  #recent: { readonly callerId: CallerId; readonly time: number }[] = []

  /** Notes a failure. @returns whether the handler now counts as failing */
  add(callerId: CallerId, time: number): boolean {
    const recent = this.#recent.filter(each => each.time > time - FAILING.MS)
    const own = recent.filter(each => each.callerId === callerId)
    const replaced = isVisitor(callerId) && own.length >= FAILING.OF_ONE_VISITOR ? own[0] : null
    const kept = recent.filter(each => each !== replaced)
    this.#recent = [...kept, { callerId, time }].slice(-FAILING.CALLS)
    return this.#recent.length === FAILING.CALLS
  }
}

const newTally = () => ({ seconds: new Histogram(CALL_SECONDS), errors: 0, isFailing: false })
/** The counts of each handler since the last report. */
const tallies = new Map<string, ReturnType<typeof newTally>>()
const failures = new Map<string, Failures>()
/** The names for the first segments of an app's paths. */
const routeNames = new WeakMap<object, ReadonlySet<string>>()

/** @param callerId null for a timer, whose failures are a problem of their own */
export function countCall(
  handler: string,
  ms: number,
  outcome: CallOutcome,
  callerId: CallerId | null,
): void {
  const tally = entryFor(tallies, handler, newTally)
  tally.seconds.observe(ms / 1000)
  if (outcome === 'done' && failures.size > 0) failures.delete(handler)
  if (outcome !== 'failed') return
  tally.errors++
  if (
    callerId !== null &&
    entryFor(failures, handler, () => new Failures()).add(callerId, realNow())
  )
    tally.isFailing = true
}

/** Runs a route and counts the call. Its duration ends with the head of the response. */
export async function countRoute(
  app: WebApp,
  { route, request }: { readonly route: Handler; readonly request: PassedRequest },
  run: () => Promise<Response>,
): Promise<Response> {
  const start = realNow()
  const response = await run()
  // A visitor chooses the path, and must not be able to invent a label.
  const name = namesOf(app).has(route.name) ? route.name : 'route'
  countCall(name, realNow() - start, outcomeOfStatus(response.status), callerIdOf(request))
  return response
}

export function outcomeOfStatus(status: number): CallOutcome {
  if (status === 500) return 'failed'
  return status < 400 ? 'done' : 'rejected'
}

/** Hono lists its paths in `routes`. */
function namesOf(app: WebApp): ReadonlySet<string> {
  let names = routeNames.get(app)
  if (names === undefined) {
    const routes: unknown = Reflect.get(app, 'routes')
    const paths = Array.isArray(routes) ? routes.map(each => String(each?.path)) : []
    names = new Set(paths.map(path => `route /${path.split('/')[1] ?? ''}`))
    routeNames.set(app, names)
  }
  return names
}

export function takeCallCounts(): CallCounts[] {
  const taken = Array.from(tallies, ([handler, { seconds, errors, isFailing }]) => {
    const { sum } = seconds.view()
    return { handler, buckets: seconds.counts(), seconds: sum, errors, isFailing }
  })
  tallies.clear()
  return taken
}
