/** What this gateway's own checks say about the backends of its sites. The stored verdicts speak for one host only. Pure. */
import type { SiteFault } from '../../../model/traffic/problems.ts'
import { isLocal, type LocalChecks } from '../../pools/feature.ts'
import type { Catalog, KnownPool, KnownServer } from '../catalog.ts'
import type { ServerFailures } from './server-failures.ts'

const SERVERS_NAMED_MAX = 3

/** Replaces the stored verdicts on local backends by those of this gateway. */
export function withOwnVerdicts(catalog: Catalog, checks: Pick<LocalChecks, 'verdictOf'>): Catalog {
  const changed = new Map<string, KnownPool>()
  for (const [name, pool] of catalog.pools) {
    const servers = pool.servers.map(server => {
      const own = checks.verdictOf(name, server.address ?? '')
      return own
        ? { ...server, healthy: own.healthy, detail: own.detail, isCheckedHere: true }
        : server
    })
    if (servers.some(({ isCheckedHere }) => isCheckedHere)) changed.set(name, { ...pool, servers })
  }
  if (changed.size === 0) return catalog
  return { ...catalog, pools: new Map([...catalog.pools, ...changed]) }
}

export function backendFaults(
  node: string,
  catalog: Catalog,
  failures: Pick<ServerFailures, 'of'>,
): SiteFault[] {
  return [...catalog.pools].flatMap(([pool, { isOff, servers, sites }]) => {
    const up = isOff ? [] : servers.filter(({ state }) => state === 'up')
    const ownCause = ({ address, healthy, detail, isCheckedHere }: KnownServer): string => {
      if (healthy === false) return isCheckedHere ? detail : ''
      const failure = failures.of(pool, address)
      return failure?.isConfirmed ? failure.cause : ''
    }
    const failing = up.filter(ownCause)
    const isDown = up.every(server => failing.includes(server) || server.healthy === false)
    // While the pool still works, the stored verdicts name its other failing backends.
    const named = isDown ? failing : failing.filter(({ address }) => isLocal(address ?? ''))
    if (named.length === 0) return []
    const causes = listOf(named, ownCause)
    const problem = `pool ${pool}${isDown ? ' has no healthy backend' : ''}: ${causes}`
    return sites.flatMap(site => {
      const known = catalog.sites.get(site)
      if (known?.isOff !== false || known.isClosed || known.isFor?.(node) === false) return []
      const backends = { pool, areAllDown: isDown }
      return [{ site, problem, isDown: isDown && known.mainPool === pool, backends }]
    })
  })
}

export function listOf(
  servers: readonly KnownServer[],
  causeOf: (server: KnownServer) => string,
): string {
  const named = servers.slice(0, SERVERS_NAMED_MAX)
  const more = servers.length > named.length ? ` and ${servers.length - named.length} more` : ''
  return named.map(one => `${one.address ?? one.name} (${causeOf(one)})`).join(', ') + more
}
