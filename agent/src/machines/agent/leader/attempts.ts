/**
 * The one loop that repeats a request for a state machine, or a list of a route's commands. It has no I/O of its own, and reads only the
 * verdict of each attempt:
 *
 *     not-leader    it repeats the request
 *     unavailable   it repeats the commands of a route that has written or responded, since no client could
 *     unfinished    it repeats the request if that has an `Idempotency-Key`
 *     all others    the loop ends
 *
 * What must never happen (rule F3): a request without a key is repeated after it may have run; or, after such an attempt, the
 * client hears that nothing was changed.
 */

import type { Clock } from '../../../lib/os/clock.ts'
import { OUTCOME_PROBLEMS, type Problem } from '../../../platform/http/reply.ts'
import { continuesRoute, type NewRequest } from '../../shared/protocol.ts'
import {
  isRefused,
  RequestState,
  type Verdict,
  verdictOfProblem,
} from '../../shared/request-state.ts'
import { VISITOR_LIMITS } from '../../shared/visitor-limits.ts'

const PAUSE_MS = 50
/** How long the commands of a route that has written or responded are repeated. */
const CONTINUATION_MS = 20_000

/** What the loop needs of a machine's response. */
export interface Judged {
  readonly status: number
  readonly verdict: Verdict
  /** A command of the request is stored, or may be. */
  readonly hasWritten: boolean
  /** An earlier attempt may have run. */
  readonly isInDoubt?: true
  /** The stream is destroyed if the response is dropped. */
  readonly stream?: { destroy(): unknown } | null
}

export interface Attempts<Response> {
  readonly request: Pick<NewRequest, 'idempotencyKey' | 'route'>
  readonly clock: Pick<Clock, 'now' | 'after'>
  /** Whether somebody still waits for the answer. */
  isWanted(): boolean
  /** A stopping agent repeats nothing. */
  isStopping(): boolean
  /** Runs the request on the node that leads now. @param isWanted becomes false at the time limit too */
  attempt(isWanted: () => boolean): Promise<Response | Problem>
}

export async function untilDecided<Response extends Judged>(
  attempts: Attempts<Response>,
): Promise<Response | Problem> {
  const { request, clock } = attempts
  const state = new RequestState()
  const waitMs = continuesRoute(request) ? CONTINUATION_MS : VISITOR_LIMITS.leaderWaitMs
  let end = clock.now() + waitMs
  const isWanted = (): boolean => clock.now() < end && attempts.isWanted()
  let answer = await attempts.attempt(isWanted)
  // A slow route may have run for long before its node lost the leadership. Its wait for the next leader begins only now.
  if (verdictOf(answer) === 'not-leader') end = clock.now() + waitMs
  while (mayRepeat(request, answer)) {
    if (verdictOf(answer) === 'unfinished') state.noteWrite()
    drop(answer)
    await new Promise<void>(resolve => clock.after(PAUSE_MS, resolve))
    if (!isWanted() || attempts.isStopping())
      return OUTCOME_PROBLEMS[state.isClean ? 'no-leader' : 'unknown']
    answer = await attempts.attempt(isWanted)
  }
  return state.isClean ? answer : afterDoubt(answer)
}

/** Corrects the answer to a request of which an earlier attempt may have run. */
export function afterDoubt<Response extends Judged>(
  answer: Response | Problem,
): Response | Problem {
  // nginx and browsers repeat a request after any 421, also after an author's own.
  if (!isRefused(verdictOf(answer)) && answer.status !== 421)
    return 'code' in answer ? answer : { ...answer, hasWritten: true, isInDoubt: true }
  drop(answer)
  return OUTCOME_PROBLEMS.unknown
}

function verdictOf(answer: Judged | Problem): Verdict {
  return 'code' in answer ? verdictOfProblem(answer) : answer.verdict
}

function mayRepeat(request: Attempts<Judged>['request'], answer: Judged | Problem): boolean {
  const verdict = verdictOf(answer)
  if (verdict === 'unfinished') return request.idempotencyKey !== null
  return verdict === 'not-leader' || (verdict === 'unavailable' && continuesRoute(request))
}

function drop(answer: Judged | Problem): void {
  if (!('code' in answer)) answer.stream?.destroy()
}
