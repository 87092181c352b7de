/** The routes that have written and not yet returned, or whose `waitUntil` goes on. A deployment waits for them. */

/** A route may hang, or its node may fail. So it counts only for this time after its last command or its response. */
const OPEN_MS = 60_000
const ROUTES_MAX = 16_384

export class OpenRoutes<Route> {
  /** The time of each route's last command, oldest first. */
  readonly #since = new Map<Route, number>()
  readonly #now: () => number

  constructor(now: () => number) {
    this.#now = now
  }

  add(route: Route): void {
    this.#since.delete(route)
    this.#since.set(route, this.#now())
    if (this.#since.size > ROUTES_MAX) this.#since.delete(this.#since.keys().next().value as Route)
  }

  delete(route: Route): void {
    this.#since.delete(route)
  }

  deleteIf(hasEnded: (route: Route) => boolean): void {
    for (const route of this.#since.keys()) if (hasEnded(route)) this.#since.delete(route)
  }

  clear(): void {
    this.#since.clear()
  }

  count(): number {
    for (const [route, since] of this.#since) {
      if (this.#now() - since < OPEN_MS) break
      this.#since.delete(route)
    }
    return this.#since.size
  }
}

/**
 * The id of a route that sends commands to the leader is `NODE PROCESS REQUEST`. The beginning of an id, with its space, names a
 * *group*: all routes of that node or process.
 */

export function routesOf(...owner: [node: string, process?: string]): string {
  return `${owner.join(' ')} `
}

export function isRouteGroup(id: string): boolean {
  return id.endsWith(' ')
}
