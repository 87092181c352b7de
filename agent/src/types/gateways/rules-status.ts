/** The field `rules` of `/status`: how far the rules are active on one gateway. */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import { siteBudgetSchema } from './capacity-schema.ts'
import { conditionList, reasonCode, subjectList } from './condition-schema.ts'

const index = z.int().min(0).nullable()

export const siteProblem = z.object({
  sites: z.array(z.string()).readonly(),
  isServed: z
    .boolean()
    .describe(
      'true: a part is missing, or the earlier version stays. false: the site is left out.',
    ),
  problem: z.string().max(2_000).describe('Cause and remedy.'),
  reason: reasonCode.optional(),
  subjects: subjectList.optional(),
})

/** What keeps one gateway from serving these sites as they are stored. */
export type SiteProblem = Json<typeof siteProblem>

const gatewayRules = z
  .strictObject({
    inForce: index.describe('Log index of the rules that visitors meet. null: none, or unknown.'),
    exceptBackends: index
      .optional()
      .describe('The same for all rules but pools, while sites await a reload for their backends.'),
    compiled: index.describe('The same for the files that nginx runs.'),
    written: index.describe('The same for the files with which nginx would start.'),
    reloaded: index.optional().describe('The same for the sites and all else that needs a reload.'),
    siteProblems: z
      .array(siteProblem)
      .readonly()
      .optional()
      .describe('Of the sites in the newest files. Missing: none.'),
    latest: index.describe('Log index of the newest rules that this agent knows.'),
    isSettled: z.boolean().describe('nginx runs files with the newest rules and certificates.'),
    hasMemory: z
      .boolean()
      .describe('false: a change needs a reload, limits count for each gateway, and no hits.'),
    crowdedLimits: z
      .array(z.string())
      .optional()
      .describe(
        'Rate limits that had no memory for a new visitor within the last minute. Missing: none.',
      ),
    reload: z.enum(['auto', 'manual']).describe('The setting `rules.reload`.'),
    compiler: z.enum(['running', 'absent']),
    loadedAt: z.number().optional().describe('Changes with each start or reload of nginx.'),
    hasEdit: z
      .literal(true)
      .optional()
      .describe("A file of nginx's configuration was changed since then."),
    capacity: siteBudgetSchema
      .optional()
      .describe('What nginx can hold. Missing without sites, and for edges in the list of all.'),
    conditions: conditionList.optional().describe('`waiting` and `problem` with reason codes.'),
    waiting: z.string().describe('Why nginx is not reloaded yet; empty if nothing waits.'),
    problem: z.string().describe('Cause and remedy; empty if all is well.'),
  })
  .meta({ id: 'GatewayRules' })

/** The rules on one gateway. */
export type GatewayRules = Json<typeof gatewayRules>

export const FITTED =
  "Only while nginx's memory is full: log index of the last change that has fitted nevertheless."

/** Accepts any word and drops unknown fields: a newer member may have more of both. */
export const gatewayReport = z
  .object({
    ...gatewayRules.shape,
    state: z
      .string()
      .describe(
        'none: there are no rules, so `problem` does no harm. stored: no nginx of this member applies them. compiled, live: the newest rules are active, as static configuration or from shared memory. changing: a change is being applied. behind: it has not arrived for seconds.',
      ),
    fitted: z.int().min(0).optional().describe(FITTED),
    labels: z.record(z.string(), z.string()).optional().describe('Missing if it has none.'),
    groups: z.array(z.string()).optional().describe('Those that it is in; missing without labels.'),
    hasNginx: z.boolean().describe('false: its configuration names no nginx.'),
    withoutNginx: z.literal(true).optional().describe('It only votes, and is no gateway.'),
    isExpected: z
      .boolean()
      .describe(
        'false: this member only stores rules, or its nginx is stopped, so commands do not wait for it.',
      ),
  })
  .meta({ id: 'GatewayReport' })

export type GatewayReport = Json<typeof gatewayReport>
