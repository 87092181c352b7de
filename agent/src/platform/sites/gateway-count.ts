/** How many gateways a site has. Its status lists only the first of the edges that lack it. For commands and the page. */
import { countLacking, type Lack, namesText } from '../edges/in-force.ts'
import type { LackingGateway, SiteStatus } from './api-types.ts'

export function gatewayCount({ serving, lacking }: SiteStatus['gateways']): number {
  return serving + countLacking(lacksOf(lacking))
}

export function lacksOf(lacking: readonly LackingGateway[]): Lack[] {
  return lacking.map(({ node, others, detail }) => ({ nodes: [node], others, why: detail }))
}

/** Such as `node1, edge-7 and 30 more`. */
export function lackingNames(lacking: readonly LackingGateway[]): string {
  const nodes = lacking.map(({ node }) => node)
  return namesText(nodes, countLacking(lacksOf(lacking)) - nodes.length, nodes.length)
}
