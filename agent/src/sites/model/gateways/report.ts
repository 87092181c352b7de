/** What operators learn about the rules on each gateway. For the agent, the command line and the page. */

import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'
import { reasonCode } from '../../../types/gateways/condition-schema.ts'
import { gatewayReport } from '../../../types/gateways/rules-status.ts'

export const GATEWAYS_PATH = '/v1/rules/gateways'
export const WITH_EDGES_PATH = `${GATEWAYS_PATH}?with=edges`
export const COMPILE_PATH = '/v1/rules/compile'
export const COMPILE_MS_DEFAULT = 60_000
export const COMPILE_MS_MAX = 600_000

export const RULES_STATES = ['none', 'stored', 'compiled', 'live', 'changing', 'behind'] as const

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
export type MemberRules = Json<typeof memberRules>
export type EdgeRules = Json<typeof edgeRules>
export type FleetRules = Json<typeof fleetRules>
