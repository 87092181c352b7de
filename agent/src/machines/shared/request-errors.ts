/** The errors that a route gets from its commands and queries, and what each claims about its request. No I/O. */

import {
  OUTCOME_PROBLEMS,
  type Problem,
  rejectionProblem,
  TOO_MANY_KEYS,
} from '../../platform/http/reply.ts'
import { KEY_REUSED_DETAIL } from '../../sdk/machine/contract/command-keys.ts'
import {
  type Failure,
  RESULT_DROPPED,
  STORED_FAILURE_DETAIL,
} from '../../sdk/machine/contract/rejection.ts'
import { ownProblem } from './client-problems.ts'
import { refusalWith, type Verdict } from './request-state.ts'

/** Why a command or query has no value. */
export interface NoValue {
  readonly problem: Problem
  /** The state machine has rejected the command, so the status stays even if another command has written. */
  readonly isRejection?: boolean
  readonly cause?: unknown
  /** The message of the route's error, if that is not the problem's `detail`. */
  readonly message?: string
  /** Leaves the whole request to another process. It returns false if the request is not clean, or has responded. */
  readonly handBack?: (() => boolean) | undefined
  /** A command of a list has not run. Its route hears nothing of that, because the command is sent again. */
  readonly isDeferred?: boolean
}

export type Outcome = Uint8Array<ArrayBuffer> | NoValue

export const UNFINISHED: Problem = {
  ...OUTCOME_PROBLEMS.unknown,
  detail:
    'a command of this request may have taken effect, but this node could not finish the request',
}
export const UNFINISHED_OUTCOME: NoValue = { problem: UNFINISHED }

/** What a route gets after its request was handed back. The error lets its `finally` run, and its response is dropped. */
export const MOVED: NoValue = {
  problem: ownProblem(
    503,
    'REQUEST_MOVED',
    'this request begins again in another process; nothing was changed',
  ),
}

/** What the commands of a request get if one of its queries was stale, and the request cannot begin again. */
export const STALE: NoValue = {
  problem: ownProblem(
    503,
    'TOO_STALE',
    'a query of this request has read outdated data; nothing was changed. Try again',
  ),
}

export const KEY_REUSED: NoValue = {
  problem: ownProblem(422, 'KEY_REUSED', KEY_REUSED_DETAIL),
  isRejection: true,
}

export const DROPPED_OUTCOME: NoValue = { problem: RESULT_DROPPED.problem, isRejection: true }

/** For a result that is only the code of a rejection. */
export function outcomeOfRejection(code: string): NoValue {
  const problem = rejectionProblem(code)
  return { problem, isRejection: problem !== TOO_MANY_KEYS }
}

/** What a retry gets in place of a command that has failed in an earlier attempt. */
export function outcomeOfFailure({ status, code }: Failure): NoValue {
  const retryable = status === 421 || status === 503
  const problem = { status, code, detail: STORED_FAILURE_DETAIL, retryable }
  return { problem, isRejection: !retryable }
}

/** The verdict that an error claims for its request. Returns null if the error concerns only its own call. */
export function claimOf(problem: Problem, isClean: boolean): Verdict | null {
  if (problem === MOVED.problem) return 'moved'
  if (isClean && (problem.retryable || problem.status === 507)) return refusalWith(problem.status)
  return problem.status === UNFINISHED.status ? 'unfinished' : null
}

/**
 * Rewrites a failure for a request that is not clean, so that it neither says "nothing was changed" nor invites a retry. A
 * rejection keeps its status.
 */
export function afterChange({ problem, isRejection }: NoValue): Problem {
  if (problem.status === 500 || problem.code === UNFINISHED.code) return problem
  if (problem === KEY_REUSED.problem || problem === DROPPED_OUTCOME.problem) return problem
  if (problem.retryable && !isRejection) return UNFINISHED
  const cause = problem.detail.replace('; nothing was changed', '')
  const detail = `${cause}; another command of this request may have taken effect`
  return { ...problem, status: isRejection ? problem.status : 500, detail }
}
