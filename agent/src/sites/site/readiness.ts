/**
 * `GET /readyz/{site}` tells a load balancer whether to send a site's visitors to this gateway.
 *
 * A gateway's "loss" is how much of the site it fails to serve: nothing, a part, or all. A gateway
 * responds with 503 only if it knows another gateway with a smaller loss. So if all gateways have
 * the same fault, the load balancer keeps using all of them. While the agent is down, nginx itself
 * responds with 200, unless the site has a state machine and no relay serves it: see
 * nginx/snippets/raft-nginx/server.conf.
 */

import { SharedResult } from '../../platform/gather/shared-result.ts'
import { inPath, TEXT, TEXT_TYPE } from '../../platform/http/operation.ts'
import { contentReply, noStore, refuse } from '../../platform/http/reply.ts'
import { type RouteOf, route } from '../../platform/http/route.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { Gateways, Reports } from '../compiler/agent/feature.ts'
import { runsNginx } from '../model/gateways/state.ts'
import { LOSS } from '../model/health/site.ts'
import type { Site } from '../model/sites/site.ts'
import { type StoredRulesByKind, storedSite } from './changes.ts'

const PATH = '/readyz/'
/**
 * How long a node caches the other gateways' reports. An edge
 * caches them longer, because a thousand edges may be asking.
 */
const REUSE_MS = { member: 1_000, edge: 10_000 }

export interface ReadinessOptions {
  readonly sites: {
    readonly book: RuleBook
    stored(): Promise<StoredRulesByKind>
    idOf(name: string): string | undefined
    lossOn(
      name: string,
      site: Site,
      survey: { stored: StoredRulesByKind; reports: Reports },
      nodes: ReadonlySet<string>,
    ): number
  }
  readonly gateways: Pick<Gateways, 'reportsWithShortWait' | 'ownHealth' | 'local'>
  readonly self: { readonly id: string; readonly isEdge: boolean }
}

export class Readiness {
  readonly #options: ReadinessOptions
  readonly #reports: SharedResult<Reports>

  constructor(options: ReadinessOptions) {
    this.#options = options
    // `reportsWithShortWait` asks all gateways for their reports, without a token. `SharedResult` caches them.
    this.#reports = new SharedResult(() => options.gateways.reportsWithShortWait(null))
  }

  /**
   * Returns whether this gateway should get the site's visitors, or null if no site has this name.
   * The other gateways are asked only if this gateway has a loss.
   */
  async isReady(name: string): Promise<boolean | null> {
    const { sites, gateways, self } = this.#options
    const stored = await sites.stored()
    // An agent that has just started may not have its rules yet.
    if (stored('site').size === 0) return true
    const id = sites.idOf(name)
    const site = id === undefined ? id : storedSite(id, stored)
    if (id === undefined || site === undefined) return null

    const lossOn = (nodes: readonly string[], reports: Reports): number =>
      sites.lossOn(id, site, { stored, reports }, new Set(nodes))
    const own = {
      node: self.id,
      groups: sites.book.groups.groupsOf(self.id),
      rules: gateways.local.report(),
      failure: '',
      ...gateways.ownHealth(),
    }
    if (lossOn([self.id], { gateways: [own], edges: [] }) === LOSS.none) return true

    const cached = await this.#reports.get(self.isEdge ? REUSE_MS.edge : REUSE_MS.member)
    const members = cached.gateways.filter(({ node }) => node !== self.id)
    const edges = cached.edges.map(report => ({
      ...report,
      nodes: report.nodes.filter(node => node !== self.id),
    }))
    const reports = { gateways: [own, ...members], edges }
    const ownLoss = lossOn([self.id], reports)
    // Edges that share a report have the same loss, so one of them stands for all.
    return ![...members.map(report => ({ ...report, nodes: [report.node] })), ...edges].some(
      ({ rules, nodes }) => runsNginx(rules) && lossOn(nodes.slice(0, 1), reports) < ownLoss,
    )
  }
}

export const READINESS_ROUTE: RouteOf<{ readonly readiness: Readiness }> = route(
  `GET ${PATH}{site}`,
  {
    name: 'readyz-site',
    permission: 'open',
    parameter: 'id',
    tag: 'health',
    summary: "For load balancers: whether this gateway should get a site's visitors.",
    parameters: [inPath('site', 'A name of the site.')],
    reply: {
      description: 'This gateway serves the site, or no other gateway serves it better.',
      ...TEXT,
    },
    responses: {
      404: { description: 'No site has this name.' },
      503: {
        description:
          'This gateway cannot serve all of the site, and another gateway serves it better.',
        content: TEXT,
      },
    },
    examples: [{ name: 'a site', target: `${PATH}shop.example`, status: 200 }],
    async handle({ readiness }: { readonly readiness: Readiness }, { api, target }) {
      const isReady = await readiness.isReady(target.path.slice(PATH.length).toLowerCase())
      if (isReady === null) return refuse(404, 'NOT_FOUND', 'no site has this name')
      const text = isReady ? 'ok\n' : 'another gateway serves this site better\n'
      const reply = noStore(contentReply({ type: TEXT_TYPE, text }, api.node.status()))
      // An agent that is starting or stopping responds with 503 too. This header tells nginx that
      // the 503 is about the site.
      const headers = { ...reply.headers, 'X-Raft-Site': 'unready' }
      return isReady ? reply : { ...reply, status: 503, headers }
    },
  },
)
