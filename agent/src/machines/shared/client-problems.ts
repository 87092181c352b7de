/** The errors that the clients and visitors of a deployed state machine get from the agent or from its process. */
import type { Problem } from '../../platform/http/reply.ts'

/** An error of raft-nginx itself. A client may try again after a 429 or 503. */
export function ownProblem(status: number, code: string, detail: string): Problem {
  return { status, code, detail, retryable: status === 429 || status === 503 }
}

export const SEE_SHOW = 'see "raft-nginx machine show"'

export const TOKEN_MAY_NOT_WRITE: Problem = ownProblem(
  403,
  'FORBIDDEN',
  'Permission denied: this request may only read the state machine',
)

export const NO_ROUTES: Problem = ownProblem(
  404,
  'NOT_FOUND',
  'this state machine has no HTTP routes',
)

/** A route on another node gets this for its commands if the leader runs another version. */
export const OTHER_VERSION: Problem = ownProblem(
  503,
  'OTHER_VERSION',
  'a new version of this state machine was deployed during this request; nothing was changed',
)

/** The client learns what has failed, but not the message: it could reveal data. */
export function bugProblem(what: string): Problem {
  return ownProblem(500, 'INTERNAL', `${what}; ${SEE_SHOW}`)
}

/** The error of a state machine that takes no commands until an operator acts. */
export function fullProblem(why: string): Problem {
  const detail = `${why}; nothing was changed. An operator can ${SEE_SHOW}`
  return ownProblem(507, 'MACHINE_FULL', detail)
}

export const UNAVAILABLE: Problem = ownProblem(
  503,
  'NOT_SERVING',
  'this service is not available at the moment; nothing was changed. Try again',
)

/** The texts for visitors, by error code. The agent's own texts are for operators, and may name nodes and settings. */
const DETAILS = new Map([
  ['NOT_SERVING', UNAVAILABLE.detail],
  ['NO_LEADER', UNAVAILABLE.detail],
  // An earlier command of the request may have taken effect.
  ['NO_SPACE', 'this service is full'],
  ['MACHINE_FULL', 'this service is full'],
  ['INTERNAL', 'this service has failed'],
])

/** A machine's own rejection keeps its message, even if it has one of these codes. */
export function forVisitor(problem: Problem): Problem {
  const detail = problem.status >= 500 ? DETAILS.get(problem.code) : undefined
  return detail === undefined ? problem : { ...problem, detail }
}
