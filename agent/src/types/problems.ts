/**
 * The forms of a problem: an alert of alerts.ts that holds now. Prometheus fires an alert only after its `for` period, but the
 * agent reports it at once. The page imports only the types.
 */
import { z } from 'zod'
import type { Json } from '../lib/pure/json-type.ts'
import type { AlertName, ProblemSource } from './alerts.ts'
import { reasonCode } from './gateways/condition-schema.ts'

/** An element of `problems` in a feature's field of `/status`. `name` stays the same while the problem lasts, and `risk` describes it. */
export const featureProblem = z.object({ name: z.string(), risk: z.string(), remedy: z.string() })

/** `subject` replaces `name` in the problem's `id`. */
export type FeatureProblem = Json<typeof featureProblem> & { readonly subject?: string | undefined }

/** An entry is missing if its feature is off. */
export type ProblemsByFeature = {
  [Source in ProblemSource]?: readonly FeatureProblem[] | undefined
}

/** Any string is accepted, because a newer member may know more alerts. */
export const alertName = z.string() as z.ZodType<string> as z.ZodType<AlertName>

/** A problem as one node reports it. The reports between agents call these `conditions`. */
export const nodeProblem = z.object({
  alert: alertName,
  since: z.number(),
  detail: z.string().describe('The cause in a few words.'),
  remedy: z.string().optional().describe('What to do about the problem.'),
  site: z.string().optional().describe('The affected site.'),
  pool: z.string().optional().describe('The affected pool.'),
  subject: z.string().optional().describe('Any other affected object, such as a certificate.'),
  reason: reasonCode.optional(),
  causedBy: z.string().optional().describe('The id of the problem that causes this problem.'),
})

export type NodeProblem = z.infer<typeof nodeProblem>

/** An entry of the fleet's list, in which equal problems of several nodes are merged, and each is linked to its cause. */
export const fleetProblem = nodeProblem.extend({
  id: z.string().describe('Stays the same while the problem lasts.'),
  sites: z
    .array(z.string())
    .optional()
    .describe('The sites that have problems because of this problem.'),
  hasFurtherSites: z
    .literal(true)
    .optional()
    .describe('The problem affects more sites than are listed.'),
  node: z.string().nullable().describe('Null for a problem of the whole cluster.'),
  gateways: z
    .array(z.string())
    .optional()
    .describe(
      'The gateways that report this problem of a site or pool. At most one edge is named.',
    ),
})

export type FleetProblem = Json<typeof fleetProblem>

/** What only the list adds to a problem. */
export type Listing = Pick<FleetProblem, 'id' | 'sites' | 'hasFurtherSites'>

/** A problem on its way into the list. A feature's field of `/status` does not tell `since`. */
export type ReportedProblem = Omit<FleetProblem, keyof Listing | 'since'> & {
  readonly since?: number
}
