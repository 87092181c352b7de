/** The health of each site, pool, server and gateway, from the stored rules and from what the members report. Pure. */
import type { Health } from '../../../platform/traffic/api-types.ts'
import { joinProblems, type ServingProblem } from '../../../platform/traffic/problems.ts'
import type { Catalog, KnownServer } from '../catalog.ts'
import type { Series } from '../history/types.ts'
import type { Part } from '../part.ts'

export interface Verdict {
  readonly health: Health
  readonly cause: string
}

type Findings = Pick<Part, 'node' | 'nginx' | 'hasNginx' | 'problems' | 'failingServers'>

const OK: Verdict = { health: 'ok', cause: '' }
const is = (health: Health, cause: string): Verdict => ({ health, cause })

export class RowHealth {
  readonly #catalog: Catalog
  readonly #members: readonly Findings[]
  /** the first of each `ALERT NAME` */
  readonly #problems = new Map<string, ServingProblem>()
  /** by `POOL ADDRESS` */
  readonly #failures = new Map<string, string>()

  constructor(catalog: Catalog, members: readonly Findings[]) {
    this.#catalog = catalog
    this.#members = members
    const reported = members.flatMap(({ node, problems }) =>
      problems.map(one => ({ ...one, node })),
    )
    for (const problem of joinProblems(reported).reverse())
      this.#problems.set(`${problem.alert} ${problem.site ?? problem.pool}`, problem)
    for (const { node, failingServers } of members) {
      for (const { pool, address, cause } of failingServers)
        this.#failures.set(`${pool} ${address}`, `requests fail on ${node}: ${cause}`)
    }
  }

  /** @param hasAnswered it has given a good response within the range */
  of({ of, name, server }: Series, hasAnswered: boolean): Verdict {
    if (of === 'site') return this.#site(name)
    if (of === 'gateway') return this.#gateway(name)
    const known = this.#catalog.pools.get(name)?.servers ?? []
    const found = known.find(each => (each.address ?? each.name) === server)
    const verdict = of === 'pool' ? this.#pool(name) : this.#server(name, found)
    return verdict.health === 'unknown' && hasAnswered ? OK : verdict
  }

  #server(pool: string, server: KnownServer | undefined): Verdict {
    if (server === undefined) return is('off', 'not in the pool')
    const { state, address, healthy, detail } = server
    if (state !== 'up') return is('off', state === 'drain' ? 'drained' : 'set down')
    if (address === null) return is('failing', detail)
    if (healthy === false) return is('failing', `its check fails: ${detail}`)
    const failure = this.#failures.get(`${pool} ${address}`)
    if (failure !== undefined) return is('failing', failure)
    return healthy ? OK : is('unknown', detail)
  }

  #pool(name: string): Verdict {
    const pool = this.#catalog.pools.get(name)
    if (pool === undefined) return is('off', 'no such pool')
    if (pool.isOff) return is('off', 'switched off')
    const problem = this.#problems.get(`RaftNginxPoolDown ${name}`)
    if (problem !== undefined) return is('failing', problem.detail)
    const verdicts = pool.servers.map(server => this.#server(name, server).health)
    const count = (health: Health): number => verdicts.filter(one => one === health).length
    const [failing, up] = [count('failing'), verdicts.length - count('off')]
    if (up === 0) return is('off', 'no server is up')
    const cause = `${failing} of ${up} servers of pool ${name} ${failing === 1 ? 'fails' : 'fail'}`
    if (failing > 0) return is(failing === up ? 'failing' : 'degraded', cause)
    return count('ok') > 0 ? OK : is('unknown', 'not checked')
  }

  #site(name: string): Verdict {
    const site = this.#catalog.sites.get(name)
    if (site?.isOff) return is('off', 'switched off')
    if (site?.isClosed) return is('off', 'in maintenance')
    const errors = this.#problems.get(`RaftNginxSiteErrors ${name}`)
    if (errors !== undefined) return is('failing', errors.detail)
    const pools = (site?.pools ?? []).map(pool => this.#pool(pool))
    const failing = pools.find(({ health }) => health === 'failing')
    return failing ?? this.#onGateways(name) ?? pools.find(one => one.health === 'degraded') ?? OK
  }

  /** Null if every gateway serves the site. */
  #onGateways(site: string): Verdict | null {
    const { isFor = () => true } = this.#catalog.sites.get(site) ?? {}
    const gateways = this.#members.filter(({ node, nginx }) => nginx !== 'unknown' && isFor(node))
    const lacks = gateways.flatMap(
      ({ problems }) =>
        problems.find(
          one =>
            one.alert === 'RaftNginxNginxDown' ||
            (one.alert === 'RaftNginxSiteNotServed' && one.site === site),
        ) ?? [],
    )
    const [first] = lacks
    if (first === undefined) return null
    return is(lacks.length === gateways.length ? 'failing' : 'degraded', first.detail)
  }

  #gateway(id: string): Verdict {
    const member = this.#members.find(({ node }) => node === id)
    if (!member?.hasNginx) return is('off', 'it has no nginx')
    const find = (alert: string) => member.problems.find(problem => problem.alert === alert)
    const [down, lack] = [find('RaftNginxNginxDown'), find('RaftNginxSiteNotServed')]
    if (down !== undefined) return is('failing', down.detail)
    if (lack !== undefined) return is('degraded', lack.detail)
    return member.nginx === 'up' ? OK : is('unknown', 'its agent does not reach its nginx')
  }
}
