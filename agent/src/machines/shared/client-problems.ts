/** The errors that clients of a deployed state machine get from the agent or from its process. */
import type { Problem } from '../../platform/http/reply.ts'

export const SEE_SHOW = 'see "raft-nginx machine show"'

export const TOKEN_MAY_NOT_WRITE: Problem = {
  status: 403,
  code: 'FORBIDDEN',
  detail: 'Permission denied: this request may only read the state machine',
  retryable: false,
}

export const NO_ROUTES: Problem = {
  status: 404,
  code: 'NOT_FOUND',
  detail: 'this state machine has no HTTP routes',
  retryable: false,
}

/** A route on another node gets this for its commands if the leader runs another version. */
export const OTHER_VERSION: Problem = {
  status: 503,
  code: 'OTHER_VERSION',
  detail:
    'a new version of this state machine was deployed during this request; nothing was changed',
  retryable: true,
}

/** The client learns what has failed, but not the message: it could reveal data. */
export function bugProblem(what: string): Problem {
  return { status: 500, code: 'INTERNAL', detail: `${what}; ${SEE_SHOW}`, retryable: false }
}

/** The error of a state machine that takes no commands until an operator acts. */
export function fullProblem(why: string): Problem {
  const detail = `${why}; nothing was changed. An operator can ${SEE_SHOW}`
  return { status: 507, code: 'MACHINE_FULL', detail, retryable: false }
}
