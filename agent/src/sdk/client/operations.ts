/** Typed calls of the operators' routes. Their types come from the routes' own schemas: see api-types.ts. */
import type { Bodies, Replies } from './api-types.ts'
import { ClientError, expectSuccess, refusalOf, withPortHint } from './errors.ts'
import { bodyOf, type RequestOptions, type Requests } from './requests.ts'
import type { HeaderMap, Method } from './transport.ts'

export type OperationOptions = Pick<RequestOptions, 'signal' | 'timeoutMs' | 'repeatable'> & {
  /** For a write: its reason, which `raft-nginx log` shows. Cut after 500 characters. */
  readonly message?: string | undefined
  /** For a write: accepts that it loses data, opens access, or makes a working site fail. */
  readonly force?: boolean | undefined
}

const MESSAGE_LENGTH_MAX = 500

type Input<Route> = Pick<RequestOptions, 'query'> & {
  /** stands for `{name}` in the path */
  readonly name?: string
  readonly json?: Route extends keyof Bodies ? Bodies[Route] : never
}

export type Call = <Route extends keyof Replies>(
  route: Route,
  input: Input<Route>,
  options?: OperationOptions,
) => Promise<Replies[Route]>

export function callOf(requests: Requests): Call {
  return async (
    route,
    { name, ...input },
    { signal, timeoutMs, repeatable, message, force } = {},
  ) => {
    const [method, pattern = ''] = route.split(' ')
    const path = pattern.replace('{name}', () => encodeURIComponent(checkName(name)))
    const query = force && method !== 'GET' ? { ...input.query, force: 'true' } : input.query
    const request = {
      ...input,
      query,
      signal,
      timeoutMs,
      repeatable,
      headers: messageHeader(message),
    }
    const answer = await requests.send(method as Method, path, request)
    if (answer.status === 400) throw withPortHint(refusalOf(answer))
    return bodyOf(expectSuccess(answer))
  }
}

function messageHeader(message = ''): HeaderMap {
  // `encodeURIComponent` refuses half a character.
  const text = [...message.replace(/\p{Cs}/gu, '')].slice(0, MESSAGE_LENGTH_MAX).join('')
  return text === '' ? {} : { 'x-raft-message': encodeURIComponent(text) }
}

/** Without this check, an undefined variable would name the site `undefined`, or all rules. */
export function checkName(name: string | undefined): string {
  if (typeof name === 'string' && !/^\.{0,2}$/.test(name)) return name
  throw new TypeError(`${JSON.stringify(name)} is no name`)
}

/** A gateway answers 404 too, but with another code: it does not serve these routes. */
export function nullIfMissing(error: unknown): null {
  if (error instanceof ClientError && error.code === 'NO_SITE') return null
  throw error
}
