/** The fields of `GET /status` that `raft-nginx status` reads, from both halves of an agent. */

import type { RefusedClient } from '../../../access/operators/feature.ts'
import type * as cluster from '../../../cli/member-statuses.ts'
import type { TreeStatus } from '../../../cluster/recorder/feature.ts'
import type { EdgeFleet } from '../../../sites/status/commands.ts'
import { oldCopySubject } from '../../../store/node/copy-problems.ts'
import type { ProblemSource } from '../../../types/alerts.ts'
import type { GatewayReport } from '../../../types/gateways/rules-status.ts'
import type { Serving } from '../../../types/gateways/serving-status.ts'
import type { FeatureProblem, NodeProblem, ReportedProblem } from '../../../types/problems.ts'
import { siteManagerAbsence } from '../../../types/site-manager-absence.ts'

type FeatureFields = {
  readonly [Source in ProblemSource]?: { readonly problems?: readonly FeatureProblem[] } | null
}

/** A field is missing, null or empty if its feature is off, or if the caller may not see it. */
export interface Status extends cluster.Status, FeatureFields {
  readonly unmetVoters?: readonly string[]
  readonly sqlite?: { readonly version: string } | null
  readonly rules?: GatewayReport | null
  readonly operators?: FeatureFields['operators'] & { refusedClients?: readonly RefusedClient[] }
  /** The state of this gateway's nginx, and the problems that visitors notice. */
  readonly serving?: Serving | null
  readonly health?: { readonly problems: readonly NodeProblem[] } | null
  readonly tree?: TreeStatus | null
}

export type MemberStatus = cluster.MemberStatus<Status>

/**
 * Whether the asked node is an edge that reaches no member. Such an edge cannot tell whether the
 * members are down.
 */
export function isCutOffEdge({ me, tree }: Status, nodes: readonly MemberStatus[]): boolean {
  const isEdge = tree?.parent !== undefined
  return isEdge && nodes.every(({ id, status }) => id === me.id || status === null)
}

/**
 * Returns true if the node needs no "not ready" warning. Either it is ready, or the command already
 * lists the cause as a separate problem: the node is quarantined because its data differs from the
 * majority's, has gone back in time, or is an edge that does not follow the log.
 */
export function isReadyOrExplained({ me, ready, notReady, health, tree }: Status): boolean {
  const isQuarantined = health?.problems.some(({ alert }) => alert === 'RaftNginxQuarantined')
  const isOldCopy = health?.problems.some(({ subject }) => subject === oldCopySubject(me.id))
  return ready || isQuarantined || isOldCopy || notReady === tree?.problem?.message
}

/** Removes the fields that are only the last copy from a site manager that is away. */
export function withoutStaleFields(status: Status): Status {
  if (siteManagerAbsence(status) === null) return status
  const ofGateway = { rules: null, serving: null, structure: null }
  return { ...status, ...ofGateway, rollouts: null, certificates: null, webhook: null }
}

/** Returns the problems that affect the visitors of sites, as members and edges report them. */
export function servingProblems(
  nodes: readonly MemberStatus[],
  edges: EdgeFleet | null,
): ReportedProblem[] {
  const ofMembers = nodes.flatMap(({ id, status }) =>
    (status?.serving?.problems ?? []).map(problem => ({ ...problem, node: id })),
  )
  return [...ofMembers, ...(edges?.serving ?? [])]
}
