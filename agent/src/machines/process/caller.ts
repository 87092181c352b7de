/** Makes the `caller` of a request in the state machine's process, before any route runs. */

import type { Problem } from '../../platform/http/reply.ts'
import { type Caller, NO_CALLER } from '../../sdk/machine/contract/caller.ts'
import { rejectionOfCredentials } from '../../sdk/machine/contract/rejection.ts'
import type { UrlToken } from '../../sdk/machine/contract/url-token.ts'
import { bugProblem } from '../shared/client-problems.ts'
import type { PassedRequest } from '../shared/protocol.ts'
import { VISITOR_LIMITS } from '../shared/visitor-limits.ts'
import type { MachineRoutes } from './machine-state.ts'
import { output } from './output.ts'

export const NOTHING_PUBLIC: Problem = {
  status: 404,
  code: 'NOT_FOUND',
  detail: 'there is nothing at this path',
  retryable: false,
}

export function callerOf({ caller, headers: list }: PassedRequest): Caller {
  if (caller === undefined) return NO_CALLER
  const { address, user, token, site } = caller
  const headers: Record<string, string> = Object.create(null)
  for (let at = 0; at + 1 < list.length; at += 2) {
    const name = (list[at] as string).toLowerCase()
    // A machine that stores its callers must not store the secret of a token.
    if (token !== null && (name === 'authorization' || name === 'x-consul-token')) continue
    const earlier = name in headers ? `${headers[name]}${name === 'cookie' ? ';' : ','} ` : ''
    headers[name] = earlier + list[at + 1]
  }
  return { isVisitor: site !== null, address, headers, user, token, auth: null }
}

/** Returns the caller with its `auth`, or why the request is refused. */
export async function authenticated(
  authenticate: NonNullable<MachineRoutes['authenticate']>,
  { caller, urlToken }: { readonly caller: Caller; readonly urlToken: UrlToken },
): Promise<Caller | Problem> {
  const { authenticateMs } = VISITOR_LIMITS
  let timer: NodeJS.Timeout | undefined
  const late = new Promise((_, reject) => {
    const giveUp = () =>
      reject(new RangeError(`it has not ended within ${authenticateMs / 1000} s`))
    timer = setTimeout(giveUp, authenticateMs)
  })
  try {
    return { ...caller, auth: await Promise.race([authenticate(caller, urlToken), late]) }
  } catch (thrown) {
    const rejection = rejectionOfCredentials(thrown)
    if (rejection !== null) return rejection.problem
    output.addError('authenticate', thrown)
    return bugProblem('authenticate of this state machine has failed')
  } finally {
    clearTimeout(timer)
  }
}
