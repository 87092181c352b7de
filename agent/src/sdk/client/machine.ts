/** Calls to the routes of a state machine, checked against types that its author declares. */

import { urlText } from './encoding.ts'
import { expectSuccess } from './errors.ts'
import type { StreamOptions } from './events.ts'
import { bodyOf, type RequestOptions, type Requests } from './requests.ts'
import type { Method } from './transport.ts'
import { watchQuery } from './watch-query.ts'

type Input<Name, Route> = Omit<Route, 'reply'> &
  Omit<RequestOptions, 'json' | 'body' | keyof Route> &
  Sendable<Name, Route>

/** Whatever a route declares: a `body` is text or bytes, and `fetch` sends no content with GET and HEAD. */
type Sendable<Name, Route> = Name extends `${'GET' | 'HEAD'} ${string}`
  ? { readonly body?: undefined; readonly json?: undefined }
  : Pick<RequestOptions, 'body' & keyof Route>

/**
 * `Routes` has a field for each route, with any of `params`, `query`, `json`, `body` and `reply`:
 *
 *     interface Routes {
 *       'PUT /items/:id': { params: { id: string }; json: Item; reply: { count: number } }
 *     }
 *
 * The type of what `defineMachine` returns has such fields.
 */
export type Machine<Routes> = <Name extends keyof Routes & `${Method} /${string}`>(
  route: Name,
  ...input: object extends Input<Name, Routes[Name]>
    ? [Input<Name, Routes[Name]>?]
    : [Input<Name, Routes[Name]>]
) => Promise<Routes[Name] extends { reply: infer Reply } ? Reply : unknown>

type WatchInput<Route> = Omit<Route, 'reply'> & Pick<RequestOptions, 'headers'> & StreamOptions

export interface WatchedMachine<Routes> {
  /**
   * Yields the result of a query, and again whenever it has changed. It reconnects, and never yields an older state.
   * @example
   * for await (const owner of seats.watch('GET /owner', { query: { seat: 'a1' } })) show(owner)
   */
  watch<Name extends keyof Routes & (`GET /${string}` | `POST /${string}/query`)>(
    route: Name,
    ...input: object extends WatchInput<Routes[Name]>
      ? [WatchInput<Routes[Name]>?]
      : [WatchInput<Routes[Name]>]
  ): AsyncGenerator<Routes[Name] extends { reply: infer Reply } ? Reply : unknown, void>
}

interface AnyInput extends RequestOptions {
  readonly params?: Readonly<Record<string, string | number>>
}

export function machineOf<Routes>(
  requests: Requests,
  name: string,
): Machine<Routes> & WatchedMachine<Routes> {
  const call = async (route: string, input: AnyInput = {}): Promise<unknown> => {
    const { method, path } = targetOf(name, route, input)
    return bodyOf(expectSuccess(await requests.send(method, path, input)))
  }
  const watch = (route: string, input: AnyInput & StreamOptions = {}) =>
    watchQuery(requests, targetOf(name, route, input), input)
  return Object.assign(call, { watch }) as Machine<Routes> & WatchedMachine<Routes>
}

function targetOf(
  name: string,
  route: string,
  { params }: AnyInput,
): { method: Method; path: string } {
  const [method, pattern] = route.split(' ')
  if (!pattern?.startsWith('/'))
    throw new TypeError(`the route "${route}" must be a method and a path, such as "GET /items"`)
  const path = pattern.replace(/\/:(\w+)/g, (_, parameter: string) => {
    const value = params?.[parameter]
    if (value === undefined) throw new TypeError(`${route} needs params.${parameter}`)
    return `/${encodeURIComponent(urlText(value, `params.${parameter}`))}`
  })
  return { method: method as Method, path: `/fsm/${name}${path}` }
}
