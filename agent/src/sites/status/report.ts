/**
 * Defines the report that a member sends to other agents for the view of the fleet
 * (`GET /v1/fleet/self`). It has the member's state, the alerts that apply to it ("conditions"),
 * its elections and restarts ("marks"), and its request counts of the last hour in "steps" of 10
 * seconds. Times are Unix ms by the member's own clock.
 */
import { z } from 'zod'
import { nodeProblem } from '../../types/problems.ts'
import { recording } from '../../types/recording.ts'
import { memberState } from './fleet-types.ts'

export const report = recording.extend({
  node: z.string(),
  now: z.number(),
  status: memberState,
  conditions: z.array(nodeProblem),
  /** On a leader, the number of log entries that each peer has not confirmed. */
  lags: z.array(z.object({ peer: z.string(), lag: z.number() })),
})

/** The report as agents send it. An agent of 1.8.0 divides its conditions between two lists. */
export const sentReport = report.extend({
  newerConditions: z
    .array(nodeProblem)
    .optional()
    .describe('Further conditions. Only an agent of 1.8.0 sends the field.'),
})

export type Report = z.infer<typeof report>

/**
 * Parses a received report, and merges its two lists of conditions.
 * @throws ZodError if the JSON is not a report
 */
export function parseSentReport(json: unknown): Report {
  const { conditions, newerConditions = [], ...rest } = sentReport.parse(json)
  return { ...rest, conditions: [...conditions, ...newerConditions] }
}
