/**
 * Lists the problems with rollouts that `raft-nginx status`, the web page and the alerts report.
 * There are two problems: a rollout waits for a person, or the leader has recently withdrawn a
 * change.
 */

import { z } from 'zod'
import type { FeatureProblem } from '../../types/problems.ts'
import { featureProblem } from '../../types/problems.ts'
import type { Rollout } from '../model/stages/api-types.ts'
import { withdrawalText } from '../model/stages/words.ts'

export const PROBLEM_NAMES = ['withdrawn', 'waiting'] as const
/** A withdrawal is reported for this long, unless a later rollout completes. */
const WITHDRAWAL_REPORTED_MS = 3_600_000

const problem = z.object({
  name: z.enum(PROBLEM_NAMES),
  subject: z.string().optional().describe('The number of the rollout.'),
  ...featureProblem.omit({ name: true }).shape,
})
/** The field `rollouts` of `/status`. */
export const rolloutsStatusSchema = z.object({ problems: z.array(problem) })

/** @param rollouts all rollouts, the newest first */
export function problemsOf(rollouts: readonly Rollout[], nowMs: number): FeatureProblem[] {
  const waiting = rollouts.find(({ state }) => state === 'waiting')
  // Rollouts that a person has aborted (`endedBy` is set) are skipped. An abort is not a problem,
  // and it does not end the report of an earlier withdrawal.
  const lastEnded = rollouts.find(
    ({ state, endedBy }) => state === 'completed' || (state === 'withdrawn' && endedBy === null),
  )

  const problems: FeatureProblem[] = []
  if (waiting) {
    const risk = `rollout ${waiting.id} (${waiting.summary}) waits: ${waiting.reason}`
    const remedy =
      'Try the change, then run "raft-nginx rollout promote" or "raft-nginx rollout abort"'
    problems.push({ name: 'waiting', subject: String(waiting.id), risk, remedy })
  }
  if (
    lastEnded?.state === 'withdrawn' &&
    nowMs < (lastEnded.endedAt ?? 0) + WITHDRAWAL_REPORTED_MS
  ) {
    const remedy = 'The change is not active. Correct it, and submit it again'
    problems.push({
      name: 'withdrawn',
      subject: String(lastEnded.id),
      risk: `the leader ${withdrawalText(lastEnded)}`,
      remedy,
    })
  }
  return problems
}
