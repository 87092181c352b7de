/**
 * `GET /readyz/{site}` tells a load balancer whether to send a site's visitors to this gateway.
 *
 * A gateway's "loss" is how much of the site it fails to serve: nothing, a part, or all. A gateway
 * responds with 503 only if it knows another gateway with a smaller loss. So if all gateways have
 * the same fault, the load balancer keeps using all of them. While the agent is down, nginx itself
 * responds with 200: see nginx/snippets/raft-nginx/server.conf.
 */
import { z } from 'zod'
import { isReason } from '../../../shared/model/gateways/reasons.ts'
import { inPath, TEXT_TYPE } from '../../../store/http/operation.ts'
import { contentReply, noStore, refuse } from '../../../store/http/reply.ts'
import { type RouteOf, route } from '../../../store/http/route.ts'
import { SharedResult } from '../../../store/platform/gather/shared-result.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import { siteConditionOf } from '../../legacy/model/older-agents.ts'
import type { GatewayReport } from '../../model/gateways/report.ts'
import { runsNginx } from '../../model/gateways/state.ts'
import { namesOf } from '../../model/sites/parts.ts'
import type { SiteHealth } from '../../model/traffic/problems.ts'
import type { Gateways, Reports } from '../compiler/feature.ts'
import { SITE } from './kind.ts'

const PATH = '/readyz/'
/**
 * How long a node caches the other gateways' reports. An edge (a gateway outside the Raft cluster)
 * caches them longer, because a thousand edges may be asking.
 */
const REUSE_MS = { member: 1_000, edge: 10_000 }
/** How much of a site a gateway cannot serve. */
const LOSS = { none: 0, part: 1, all: 2 } as const
const TEXT = { type: TEXT_TYPE, schema: z.string() } as const

export interface ReadinessOptions {
  readonly book: Pick<RuleBook, 'current' | 'all' | 'groups'>
  readonly gateways: Pick<Gateways, 'reportsWithShortWait' | 'ownHealth' | 'local'>
  readonly self: { readonly id: string; readonly isEdge: boolean }
}

/**
 * A gateway's report. `rules` describes the configuration that its nginx runs, and the fields of
 * `SiteHealth` list the sites that fail on that gateway.
 */
type Report = SiteHealth & { readonly rules: GatewayReport | null }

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
    const { book, gateways, self } = this.#options
    await book.current()
    const sites = book.all(SITE)
    // An agent that has just started may not have its rules yet.
    if (sites.size === 0) return true
    const id = sites.has(name)
      ? name
      : [...sites].find(entry => namesOf(...entry).includes(name))?.[0]
    if (id === undefined) return null

    // A gateway outside the site's group does not serve the site at all.
    const lossOn = (node: string, report: Report): number =>
      book.groups.isIn(node, sites.get(id)?.group) ? lossOf(id, report) : LOSS.all
    const ownLoss = lossOn(self.id, { rules: gateways.local.report(), ...gateways.ownHealth() })
    if (ownLoss === LOSS.none) return true

    const reports = await this.#reports.get(self.isEdge ? REUSE_MS.edge : REUSE_MS.member)
    const members = reports.gateways.map(report => ({ ...report, nodes: [report.node] }))
    return ![...members, ...reports.edges].some(
      report =>
        runsNginx(report.rules) &&
        report.nodes.some(node => node !== self.id && lossOn(node, report) < ownLoss),
    )
  }
}

/**
 * Returns how much of the site a gateway cannot serve, according to its report. `siteFaults` are
 * failures that the gateway sees while it serves a site. `siteProblems` are the parts of a site
 * that the compiler could not write into nginx's configuration.
 */
function lossOf(id: string, { rules, siteFaults = [] }: Report): number {
  const faults = siteFaults.filter(({ site }) => site === id)
  const problems = (rules?.siteProblems ?? [])
    .filter(({ sites }) => sites.includes(id))
    // `siteConditionOf` adds the reason code, which the report of an older agent lacks.
    .map(siteConditionOf)
  if (faults.some(({ isDown }) => isDown) || problems.some(({ isServed }) => !isServed))
    return LOSS.all
  const lacksPart =
    faults.some(({ backends }) => backends?.areAllDown) ||
    problems.some(problem =>
      (['directory-missing', 'directory-forbidden', 'certificate-missing'] as const).some(reason =>
        isReason(problem, reason),
      ),
    )
  return lacksPart ? LOSS.part : LOSS.none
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
