/** The errors that visitors get, from the agent or from a state machine's process. */
import type { Problem } from '../../platform/http/reply.ts'

export const UNAVAILABLE: Problem = {
  status: 503,
  code: 'NOT_SERVING',
  detail: 'this service is not available at the moment; nothing was changed. Try again',
  retryable: true,
}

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
