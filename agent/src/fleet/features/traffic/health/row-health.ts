/**
 * Computes the column `health` of `top`: for each site, pool, backend, gateway and group, a verdict
 * such as `ok`, `degraded` or `failing`, with its cause. replies.ts creates one `RowHealth` for
 * each response, from the stored sites and pools and from the problems that the gateways report.
 *
 * The *catalog* is a summary of the stored sites and pools. In the names of fields and types,
 * `server` means a backend. A problem's `alert` names its kind, such as `RaftNginxPoolDown`.
 */

import { thousands } from '../../../../shared/lib/thousands.ts'
import { namesText } from '../../../../shared/model/gateways/progress-text.ts'
import { joinProblems } from '../../../model/problems.ts'
import type { Health } from '../../../model/traffic/api-types.ts'
import {
  type EdgeProblem,
  edgesOf,
  reportOfEdges,
  type ServingProblem,
} from '../../../model/traffic/problems.ts'
import { type Catalog, groupsOf, type KnownBackend } from '../catalog.ts'
import type { EdgePart } from '../edge-part.ts'
import { OTHER, type Series } from '../history/types.ts'
import {
  type GatewayHealthReport,
  gatewayVerdict,
  healthVerdict,
  OK,
  type Verdict,
} from './gateway-health.ts'

/**
 * The merged report of all edges (gateways that are not Raft members) that responded, with their names. `down` lists
 * the edges whose nginx is down, and `degraded` those that fail to serve some site. `gateways` has rows for only a few
 * edges. The row of an unhealthy edge has that edge's verdict in its field `trouble`.
 */
export type MergedEdgeReport = EdgePart & { readonly names: readonly string[] }

export class RowHealth {
  readonly #catalog: Catalog
  readonly #members: readonly GatewayHealthReport[]
  readonly #edges: MergedEdgeReport | null
  readonly #queriedSite: string | undefined
  /** The edges' `RaftNginxSiteNotServed` problem for each site. */
  readonly #notServed = new Map<string | undefined, EdgeProblem>()
  /** The gateways of each group. The map is built on first use. */
  #gatewaysByGroup: Map<string, string[]> | null = null
  /**
   * The reported problems, keyed by alert and by site or pool, such as `RaftNginxPoolDown shop`. If several problems
   * have the same key, the first is kept.
   */
  readonly #problems = new Map<string, ServingProblem>()
  /** The cause of each failing backend, by `POOL ADDRESS`. */
  readonly #failures = new Map<string, string>()

  /**
   * @param site the site that the query is about, if any. A gateway then also counts as failing if
   * this site fails on it.
   */
  constructor(
    catalog: Catalog,
    members: readonly GatewayHealthReport[],
    edges: MergedEdgeReport | null = null,
    site?: string,
  ) {
    this.#queriedSite = site
    this.#edges = edges
    this.#catalog = catalog
    this.#members = members

    const reported = members.flatMap(({ node, problems }) =>
      problems.map(problem => ({ ...problem, node })),
    )
    const edgeProblems = edges?.problems ?? []
    for (const problem of edgeProblems)
      if (problem.alert === 'RaftNginxSiteNotServed') this.#notServed.set(problem.site, problem)
    // `reportOfEdges` converts a problem that edges report into the format in which members report theirs.
    // `joinProblems` merges the problems that several gateways report about the same thing.
    for (const problem of joinProblems([...reported, ...edgeProblems.map(reportOfEdges)]).reverse())
      this.#problems.set(`${problem.alert} ${problem.site ?? problem.pool}`, problem)

    const failing = members.flatMap(({ node, failingServers }) =>
      failingServers.map(failure => ({ ...failure, node })),
    )
    for (const { node, pool, address, cause } of [...(edges?.failingServers ?? []), ...failing])
      this.#failures.set(`${pool} ${address}`, `requests fail on ${node}: ${cause}`)
  }

  /**
   * Returns the health of a site, pool, backend or gateway. The field `of` says which of these. For
   * a backend, `name` is its pool and `server` its address.
   * @param hasAnswered whether the row has a request without an error in the queried time range. If
   * so, a pool or backend without health checks counts as ok.
   */
  of({ of, name, server }: Series, hasAnswered: boolean): Verdict {
    if (of === 'site') return this.#siteHealth(name)
    if (of === 'gateway') return this.#gatewayHealth(name)
    const known = this.#catalog.pools.get(name)?.servers ?? []
    const found = known.find(backend => (backend.address ?? backend.name) === server)
    const verdict = of === 'pool' ? this.#poolHealth(name) : this.#backendHealth(name, found)
    return verdict.health === 'unknown' && hasAnswered ? OK : verdict
  }

  ofGroup(group: string): Verdict {
    this.#gatewaysByGroup ??= this.#groupGateways()
    const names = this.#gatewaysByGroup.get(group) ?? []
    return names.length === 0
      ? healthVerdict('unknown', 'none of its gateways answers')
      : this.#gatewaySetHealth(names)
  }

  #groupGateways(): Map<string, string[]> {
    const groups = new Map<string, string[]>()
    for (const name of [...this.#members.map(({ node }) => node), ...(this.#edges?.names ?? [])]) {
      for (const group of groupsOf(this.#catalog, name)) {
        const gateways = groups.get(group) ?? []
        gateways.push(name)
        groups.set(group, gateways)
      }
    }
    return groups
  }

  /**
   * Returns the health of several gateways together. The result is `failing` only if nginx is down
   * on all these gateways.
   */
  #gatewaySetHealth(names: readonly string[]): Verdict {
    const namesWithHealth = (health: Health, edges: readonly string[] = []): string[] => {
      const members = this.#members.filter(member => gatewayVerdict(member).health === health)
      const all = new Set([...members.map(({ node }) => node), ...edges])
      return names.filter(name => all.has(name))
    }
    const down = namesWithHealth('failing', this.#edges?.down)
    const degraded = namesWithHealth('degraded', this.#edges?.degraded)

    const countText = (affected: readonly string[]) =>
      `${thousands(affected.length)} of ${thousands(names.length)} gateways: ${namesText(affected)}`
    if (down.length > 0)
      return healthVerdict(
        down.length === names.length ? 'failing' : 'degraded',
        `nginx is down on ${countText(down)}`,
      )
    return degraded.length > 0
      ? healthVerdict('degraded', `a site is not served on ${countText(degraded)}`)
      : OK
  }

  #backendHealth(pool: string, server: KnownBackend | undefined): Verdict {
    if (server === undefined) return healthVerdict('off', 'not in the pool')
    const { state, address, healthy, detail } = server
    if (state !== 'up') return healthVerdict('off', state === 'drain' ? 'drained' : 'set down')
    if (address === null) return healthVerdict('failing', detail)
    if (healthy === false) return healthVerdict('failing', `its check fails: ${detail}`)
    const failure = this.#failures.get(`${pool} ${address}`)
    if (failure !== undefined) return healthVerdict('failing', failure)
    return healthy ? OK : healthVerdict('unknown', detail)
  }

  #poolHealth(name: string): Verdict {
    const pool = this.#catalog.pools.get(name)
    if (pool === undefined) return healthVerdict('off', 'no such pool')
    if (pool.isOff) return healthVerdict('off', 'switched off')
    const problem = this.#problems.get(`RaftNginxPoolDown ${name}`)
    if (problem !== undefined) return healthVerdict('failing', problem.detail)

    const verdicts = pool.servers.map(server => this.#backendHealth(name, server).health)
    const count = (health: Health): number => verdicts.filter(verdict => verdict === health).length
    const failing = count('failing')
    const up = verdicts.length - count('off')
    if (up === 0) return healthVerdict('off', 'no backend is up')
    const cause = `${failing} of ${up} backends of pool ${name} ${failing === 1 ? 'fails' : 'fail'}`
    if (failing > 0) return healthVerdict(failing === up ? 'failing' : 'degraded', cause)
    return count('ok') > 0 ? OK : healthVerdict('unknown', 'not checked')
  }

  #siteHealth(name: string): Verdict {
    const site = this.#catalog.sites.get(name)
    if (site?.isOff) return healthVerdict('off', 'switched off')
    if (site?.isClosed) return healthVerdict('off', 'in maintenance')
    const errors = this.#problems.get(`RaftNginxSiteErrors ${name}`)
    if (errors !== undefined) return healthVerdict('failing', errors.detail)
    const pools = (site?.pools ?? []).map(pool => this.#poolHealth(pool))
    const failing = pools.find(({ health }) => health === 'failing')
    return (
      failing ??
      this.#siteHealthOnGateways(name) ??
      pools.find(pool => pool.health === 'degraded') ??
      OK
    )
  }

  /**
   * Returns a verdict if some gateways do not serve the site: `failing` if none serves it, else
   * `degraded`. Returns null if all serve it.
   */
  #siteHealthOnGateways(site: string): Verdict | null {
    // A site may be limited to a group of gateways. `isFor` tests whether a gateway is in that
    // group.
    const { isFor = () => true } = this.#catalog.sites.get(site) ?? {}
    const gateways = this.#members.filter(({ node, nginx }) => nginx !== 'unknown' && isFor(node))
    const memberProblems = gateways.flatMap(
      ({ problems }) =>
        problems.find(
          problem =>
            problem.alert === 'RaftNginxNginxDown' ||
            (problem.alert === 'RaftNginxSiteNotServed' && problem.site === site),
        ) ?? [],
    )

    const notServed = this.#notServed.get(site)
    const down = this.#edges?.down.filter(isFor) ?? []
    const cause =
      memberProblems[0]?.detail ??
      (notServed && reportOfEdges(notServed).detail) ??
      (down.length > 0 ? `nginx is down on ${namesText(down)}` : null)
    if (cause === null) return null

    // `edgesOf` returns the number of edges that have the problem.
    const notServingCount =
      memberProblems.length + down.length + (notServed ? edgesOf(notServed) : 0)
    const gatewayCount = gateways.length + (this.#edges?.names.filter(isFor).length ?? 0)
    return healthVerdict(notServingCount >= gatewayCount ? 'failing' : 'degraded', cause)
  }

  /**
   * Returns a member's health. If the query is about one site, the member is also `failing` if that
   * site has errors there, or if one of the site's pools is down there.
   */
  #memberHealth(member: GatewayHealthReport): Verdict {
    const verdict = gatewayVerdict(member)
    if (verdict.health !== 'ok' || this.#queriedSite === undefined) return verdict
    const { pools = [] } = this.#catalog.sites.get(this.#queriedSite) ?? {}
    const problem = member.problems.find(({ alert, site, pool = '' }) =>
      alert === 'RaftNginxPoolDown'
        ? pools.includes(pool)
        : alert === 'RaftNginxSiteErrors' && site === this.#queriedSite,
    )
    return problem === undefined ? verdict : healthVerdict('failing', problem.detail)
  }

  #gatewayHealth(id: string): Verdict {
    const member = this.#members.find(({ node }) => node === id)
    if (member !== undefined) return this.#memberHealth(member)
    const { gateways = [], names = [] } = this.#edges ?? {}

    // The id names an edge, or the row `(other)` for all edges without a row of their own.
    if (id !== OTHER) return gateways.find(({ name }) => name === id)?.trouble ?? OK
    return this.#gatewaySetHealth(names.filter(name => !gateways.some(row => row.name === name)))
  }
}
