/** What operators learn about the rules on each gateway. For the agent, the command line and the page. */
import { z } from 'zod'
import type { Json } from '../../../shared/lib/json-type.ts'
import { reasonCode } from '../../../shared/model/gateways/reason-code.ts'
import { FITTED } from '../rules/api-types.ts'
import { gatewayRules } from '../rules/compiled.ts'

export const GATEWAYS_PATH = '/v1/rules/gateways'
export const WITH_EDGES_PATH = `${GATEWAYS_PATH}?with=edges`
export const COMPILE_PATH = '/v1/rules/compile'
export const COMPILE_MS_DEFAULT = 60_000
export const COMPILE_MS_MAX = 600_000

export const RULES_STATES = ['none', 'stored', 'compiled', 'live', 'changing', 'behind'] as const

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

export const memberRules = z
  .object({
    node: z.string(),
    rules: gatewayReport.nullable().describe('null: the member gives no report.'),
    failure: z.string().describe('Why it gives none, and the remedy; else empty.'),
    reason: reasonCode.optional(),
    groups: z
      .array(z.string())
      .optional()
      .describe('Those that it is in; missing if there is none.'),
  })
  .meta({ id: 'MemberRules' })

const edgeRules = memberRules
  .omit({ node: true })
  .extend({ nodes: z.array(z.string()).describe('Edges with this report and these groups.') })
  .meta({ id: 'EdgeRules' })

export const fleetRules = z.strictObject({
  node: z.string().describe('The member that responds.'),
  index: z.int().min(0).describe('Log index of the last write of rules; 0: there was none.'),
  gateways: z.array(memberRules),
  hasEdges: z.literal(true).optional().describe('Missing in a cluster without edges.'),
  edges: z.array(edgeRules).optional().describe('With `with=edges`, if there are any.'),
  rollout: z.int().optional().describe('The one whose staged change some gateways may apply.'),
})

export type RulesState = (typeof RULES_STATES)[number]
export type GatewayReport = Json<typeof gatewayReport>
export type MemberRules = Json<typeof memberRules>
export type EdgeRules = Json<typeof edgeRules>
export type FleetRules = Json<typeof fleetRules>
