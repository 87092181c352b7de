import type { Caller, Env, ForVisitors } from './contract/caller.ts'
import type { UrlToken } from './contract/url-token.ts'
import { reject } from './database/reject.ts'

/** Returns `caller.auth`. @throws Rejection, or any error of the author */
export type Authenticator = (caller: Omit<Caller, 'auth'>, urlToken: UrlToken) => Promise<unknown>

/** Gives the author's `authenticate` its second argument. */
export function authenticatorOf(
  authenticate: ForVisitors<string, unknown>['authenticate'],
  env: Env,
): Authenticator | null {
  if (!authenticate) return null
  return async (caller, urlToken) => {
    const context = {
      env,
      reject,
      get urlToken() {
        return urlToken.take()
      },
    }
    // Reading it takes an argument from the query, which `{ ...context }` must not do.
    Object.defineProperty(context, 'urlToken', { enumerable: false })
    return (await authenticate(caller, context)) ?? null
  }
}
