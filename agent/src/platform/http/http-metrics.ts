import { Histogram } from '../../lib/pure/histogram.ts'

/** The requests of one route with one method. */
export interface RouteMetrics {
  readonly route: string
  readonly method: string
  /** from the complete request head to the end of the response */
  readonly seconds: Histogram
  /** number of responses by status */
  readonly codes: ReadonlyMap<number, number>
}

type Counters = RouteMetrics & { readonly codes: Map<number, number> }

/** nginx's status for a client that disconnected before it got a response. */
export const CLIENT_LEFT = 499
const METHODS: ReadonlySet<string> = new Set(['GET', 'HEAD', 'POST', 'PUT', 'DELETE'])

/** Counts requests. Routes and methods that a client invents share one counter, so that they cannot fill the memory. */
export class HttpMetrics {
  /** requests that are being served now */
  inFlight = 0
  /** open connections of all listeners */
  connections = 0
  /** connections closed at once, because their listener had reached its limit */
  connectionsRefused = 0
  /** by route, then by method: concatenating a key for each request would cost more */
  readonly #routes = new Map<string, Map<string, Counters>>()

  get routes(): readonly RouteMetrics[] {
    return [...this.#routes.values()].flatMap(methods => [...methods.values()])
  }

  /** @param route name of a route, or `refused`; never a path from a client */
  requestEnded(
    route: string,
    method: string,
    { code, seconds }: { code: number; seconds: number },
  ): void {
    this.#count(route, method, code).seconds.observe(seconds)
  }

  /** A request that Node could not parse. It has no duration, since its start is unknown. */
  malformedRequest(code: number): void {
    this.#count('malformed', '', code)
  }

  #count(route: string, given: string, code: number): Counters {
    const method = METHODS.has(given) ? given : 'other'
    let methods = this.#routes.get(route)
    if (methods === undefined) {
      methods = new Map()
      this.#routes.set(route, methods)
    }
    let counters = methods.get(method)
    if (counters === undefined) {
      counters = { route, method, seconds: new Histogram(), codes: new Map() }
      methods.set(method, counters)
    }
    counters.codes.set(code, (counters.codes.get(code) ?? 0) + 1)
    return counters
  }
}
