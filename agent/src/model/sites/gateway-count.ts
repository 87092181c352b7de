/** How many gateways a site has. Its status lists only the first of the edges that lack it. For commands and the page. */
import { failureOf } from '../gateways/older-agents.ts'
import { countNodes, type NodesBehind, namesText } from '../gateways/progress-text.ts'
import { isReason } from '../gateways/reasons.ts'
import type { LackingGateway, SiteStatus } from './api-types.ts'

export function gatewayCount({ serving, lacking }: SiteStatus['gateways']): number {
  return serving + countNodes(lacksOf(lacking))
}

export function isOffEdge({ isEdge, state, detail, reason }: LackingGateway): boolean {
  return (
    isEdge === true &&
    state === 'down' &&
    isReason(failureOf({ failure: detail, reason }), 'edge-offline')
  )
}

export function areAllOff({ serving, lacking }: SiteStatus['gateways']): boolean {
  return serving === 0 && lacking.length > 0 && lacking.every(isOffEdge)
}

/** Those that count against a site. In a large fleet some edge is always off, so such edges count only if no gateway serves it. */
export function faultyOf(gateways: SiteStatus['gateways']): readonly LackingGateway[] {
  return areAllOff(gateways) ? gateways.lacking : gateways.lacking.filter(each => !isOffEdge(each))
}

export function lacksOf(lacking: readonly LackingGateway[]): NodesBehind[] {
  return lacking.map(({ node, others, detail }) => ({ nodes: [node], others, why: detail }))
}

/** Such as `node1, edge-7 and 30 more`. */
export function lackingNames(lacking: readonly LackingGateway[]): string {
  const nodes = lacking.map(({ node }) => node)
  return namesText(nodes, countNodes(lacksOf(lacking)) - nodes.length, nodes.length)
}
