/** The topic `rules`: what each gateway reports about its rules and sites. */
import { z } from 'zod'
import { type GatewayReport, gatewayReport } from '../../model/gateways/report.ts'
import { type SiteHealth, serving, siteFaults } from '../../model/traffic/problems.ts'
import type { GatewayRequest, Topic } from '../../platform/gather/topic.ts'

export interface RulesReport extends SiteHealth {
  /** Null if the agent is too old to report its rules. */
  readonly rules: GatewayReport | null
}

export const REPORT_MS = 1_500

const ofMember = z.object({
  rules: gatewayReport.nullish(),
  serving: serving.pick({ sitesWithErrors: true, siteFaults: true }).nullish(),
})

/** Omits the fields in which edges always differ, so that equal responses can be merged. */
const ofEdge = z.object({
  rules: gatewayReport.omit({
    loadedAt: true,
    labels: true,
    groups: true,
    crowdedLimits: true,
    capacity: true,
  }),
  sitesWithErrors: z.array(z.string()),
  siteFaults: siteFaults.optional(),
})

export const RULES_REQUEST: GatewayRequest<RulesReport> = {
  path: '/status',
  timeoutMs: REPORT_MS,
  parse(json) {
    const status = ofMember.parse(json)
    return { rules: status.rules ?? null, ...status.serving }
  },
}

export function rulesTopic(own: () => RulesReport): Topic<null, RulesReport> {
  return {
    own,
    members: { request: () => RULES_REQUEST },
    edges: {
      name: 'rules',
      timeoutMs: 2_000,
      reuseMs: 100,
      question: () => null,
      value: json => ofEdge.parse(json),
    },
  }
}
