/** A leader of 1.6 or 1.7 sends no verdict. This guesses it from the response, as those releases do. */
import { OUTCOME_PROBLEMS, type Problem } from '../../../../framework/http/reply.ts'
import type { Verdict } from '../../../shared/request-state.ts'

interface Unjudged {
  readonly status: number
  readonly body: string | null
  /** Only the answers of a batch have this field. */
  readonly hasWritten?: boolean
}

export function guessVerdict({ status, body, hasWritten = false }: Unjudged): Verdict {
  const is = (problem: Problem): boolean =>
    status === problem.status && body?.includes(`"${problem.code}"`) === true
  if (is(OUTCOME_PROBLEMS.unknown)) return 'unfinished'
  const mayBeRefusal = is(OUTCOME_PROBLEMS['not-leader']) || status === 503 || status === 507
  return mayBeRefusal && !hasWritten ? 'refused' : 'answered'
}
