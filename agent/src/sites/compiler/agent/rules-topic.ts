/**
 * Defines how an agent asks all gateways for their report on rules and sites. Such a definition is
 * a "topic" of platform/gather. Members are asked by `GET /status`. Edges (gateways that are not
 * Raft members) form a tree, and are asked through their parents in that tree; each parent merges
 * the equal responses of its children. gateways.ts registers and uses this topic.
 */
import { z } from 'zod'
import { requireFleet } from '../../../platform/gather/members.ts'
import type { GatewayRequest, Topic } from '../../../platform/gather/topic.ts'
import { type GatewayReport, gatewayReport } from '../../../types/gateways/rules-status.ts'
import { type ReportedFaults, serving, siteFaults } from '../../../types/gateways/serving-status.ts'

export interface RulesReport extends ReportedFaults {
  /** Null if the agent runs without the key-value state machine. */
  readonly rules: GatewayReport | null
}

/** The timeout for one member's report. */
export const REPORT_MS = 1_500

/** The fields of a member's `/status` that the report needs. */
const memberStatus = z.object({
  rules: gatewayReport.nullish(),
  // The field `serving` has the health of the gateway's sites.
  serving: serving.pick({ sitesWithErrors: true, siteFaults: true }).nullish(),
})

/**
 * The schema of an edge's report. It omits the fields that differ on every edge, because only equal
 * reports can be merged.
 */
const edgeReport = z.object({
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

/** The request that asks one member for its report. */
export const RULES_REQUEST: GatewayRequest<RulesReport> = {
  path: '/status',
  timeoutMs: REPORT_MS,
  parse(json) {
    const status = memberStatus.parse(requireFleet(json))
    return { rules: status.rules ?? null, ...status.serving }
  },
}

/**
 * Returns the topic. A topic may have an argument, which platform/gather calls its `question`. This
 * topic has none, so the `question` is null.
 * @param own returns the report of this node
 */
export function rulesTopic(own: () => RulesReport): Topic<null, RulesReport> {
  return {
    own,
    members: { request: () => RULES_REQUEST },
    edges: {
      name: 'rules',
      timeoutMs: 2_000,
      // Callers that ask within this time share one result.
      reuseMs: 100,
      question: () => null,
      value: json => edgeReport.parse(json),
    },
  }
}
