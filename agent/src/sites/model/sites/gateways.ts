/** The field `gateways` of a site's status: a verdict in the form of the API, and back. For the leader, commands and the page. */

import { namesText } from '../../../lib/pure/format.ts'
import {
  countNodes,
  groupByReason,
  type NodesBehind,
} from '../../../types/gateways/progress-text.ts'
import { CHANGE_PENDING, isReason } from '../../../types/gateways/reasons.ts'
import { POLICIES, type Policy } from '../gateways/policies.ts'
import type { Obstacle } from '../gateways/progress.ts'
import {
  type Behind,
  type Receipt,
  type Statuses,
  type Verdict,
  verdict,
  verdictOn,
} from '../gateways/verdict.ts'
import type { LackingGateway, SiteStatus } from './api-types.ts'

export type SiteGateways = SiteStatus['gateways']
type State = LackingGateway['state']

/** A site's status names so many edges for each cause, and so many causes for each state. */
export const EDGES_LISTED = 5
const OTHER_CAUSES = 'other causes; see "raft-nginx status"'

const STATES: Readonly<Record<Obstacle, State>> = {
  unreachable: 'down',
  offline: 'down',
  stopped: 'down',
  silent: 'down',
  refused: 'refused',
  partial: 'partial',
  'stores-only': 'waiting',
  'memory-full': 'waiting',
  manual: 'waiting',
  blocked: 'waiting',
  held: 'waiting',
  pending: 'waiting',
}

export function siteGateways(receipt: Receipt, statuses: Statuses): SiteGateways {
  const { total, behind } = verdict(receipt, statuses, POLICIES.site)
  const all = behind.map(withOnePendingReason)
  const members = all.filter(({ isEdge }) => !isEdge)
  const edges = all.filter(({ isEdge }) => isEdge)
  const edgeStates = new Set(edges.map(({ obstacle }) => STATES[obstacle]))
  return {
    serving: total - countNodes(behind),
    lacking: [
      ...members.flatMap(({ nodes, obstacle, why, reason }) =>
        nodes.map(node => ({ node, state: STATES[obstacle], detail: why, reason })),
      ),
      ...[...edgeStates].flatMap(state => listedEdges(state, edges)),
    ],
    ...((statuses.hasEdges || (statuses.edges ?? []).length > 0) && { hasEdges: true }),
  }
}

/** The API has one reason for a change that is on its way. Commands wait while they see it. */
function withOnePendingReason(behind: Behind): Behind {
  if (behind.obstacle !== 'pending') return behind
  return { ...behind, reason: CHANGE_PENDING.reason, why: CHANGE_PENDING.message }
}

function listedEdges(state: State, edges: readonly Behind[]): LackingGateway[] {
  const own = edges.filter(({ obstacle }) => STATES[obstacle] === state)
  // Commands wait while the change is on its way, so that cause is never left out.
  own.sort((a, b) => Number(b.obstacle === 'pending') - Number(a.obstacle === 'pending'))
  const reasons = new Map(own.map(({ why, reason }) => [why, reason]))
  const causes = groupByReason(own)
  const rest = causes.splice(EDGES_LISTED).flatMap(({ nodes }) => nodes)
  return [...causes, { nodes: rest, why: OTHER_CAUSES }].flatMap(({ nodes, why }) => {
    const others = nodes.length - EDGES_LISTED
    return nodes.slice(0, EDGES_LISTED).map((node, at) => ({
      node,
      state,
      detail: why,
      reason: reasons.get(why) ?? 'unknown',
      isEdge: true as const,
      ...(others > 0 && at === EDGES_LISTED - 1 && { others }),
    }))
  })
}

export function siteVerdict(gateways: SiteGateways, policy: Policy = POLICIES.site): Verdict {
  const behind = gateways.lacking.map(behindOf)
  const total = gateways.serving + countNodes(behind)
  return verdictOn({ total, behind, hasEdges: behind.some(({ isEdge }) => isEdge) }, policy)
}

export function behindOf(gateway: LackingGateway): Behind {
  const { node, others, state, detail, isEdge = false, reason = 'unknown' } = gateway
  return { nodes: [node], others, isEdge, reason, why: detail, obstacle: obstacleIn(state, reason) }
}

function obstacleIn(state: State, reason: string): Obstacle {
  if (state === 'waiting') return isReason({ reason }, 'change-pending') ? 'pending' : 'blocked'
  if (state !== 'down') return state
  if (isReason({ reason }, 'edge-offline')) return 'offline'
  return isReason({ reason }, 'nginx-stopped') ? 'stopped' : 'unreachable'
}

export function noGatewayText({ group }: SiteGateways): string {
  return group === undefined
    ? 'no member has an nginx'
    : `no gateway is in the group ${group}; see "raft-nginx group list"`
}

export function areAllOff(gateways: SiteGateways): boolean {
  const { failures } = siteVerdict(gateways)
  return failures.length > 0 && failures.every(({ obstacle }) => obstacle === 'offline')
}

/** Such as `node1, edge-7 and 30 more`. */
export function namesBehind(behind: readonly NodesBehind[]): string {
  const nodes = behind.flatMap(each => each.nodes)
  return namesText(nodes, countNodes(behind) - nodes.length, nodes.length)
}

/** Such as `node1, node2: the change is on its way`. */
export function causeLines(behind: readonly NodesBehind[]): string[] {
  return groupByReason(behind).map(
    group => `${namesBehind([group])}: ${group.why.replace(/\p{Cc}+/gu, ' ')}`,
  )
}
