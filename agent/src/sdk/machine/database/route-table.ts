/** Looks a path up in the table of a Hono app, without running any of the app's handlers. */

/** One call of `get`, `all`, `use` or the like. */
interface Route {
  readonly method: string
  readonly path: string
  readonly handler: (...all: never[]) => unknown
}

export interface Router {
  /** Each match has the handler with its route, and the parameters. */
  match(method: string, path: string): [matches: [[unknown, Route], unknown][], ...unknown[]]
}

/** Whether a GET of this path reaches more than middleware. */
export function hasHandler(router: Router, path: string): boolean {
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
