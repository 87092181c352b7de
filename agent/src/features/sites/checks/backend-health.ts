/**
 * Reports a pool that has no healthy backend. The pool guards refuse that only if working backends
 * are replaced.
 */
import type { GuardContext } from '../../../changes/guards/guard.ts'
import { locationsOf, poolsOf } from '../../../model/sites/parts.ts'
import { POOL, SiteRequests } from '../../pools/feature.ts'
import { probeIfChanged } from '../first-probes.ts'
import type { Sites } from '../sites.ts'
import type { CheckedSite, Remark, SlowSiteCheck } from './site-check.ts'

/**
 * Caches the index of the sites for each request, because building it takes a pass over all sites.
 */
const requestsByContext = new WeakMap<GuardContext, SiteRequests>()

export function deadBackendsCheck(sites: Pick<Sites, 'prober' | 'serversOf'>): SlowSiteCheck {
  const checkPool = async (
    site: CheckedSite,
    name: string,
    context: GuardContext,
  ): Promise<Remark[]> => {
    const pool = context.after(POOL, name)
    if (pool === undefined) return []
    const requests = requestsByContext.get(context) ?? new SiteRequests(context.rules)
    requestsByContext.set(context, requests)
    const change = { name, before: context.before(POOL, name), after: pool }
    const probes = await probeIfChanged(sites.prober, change, requests)
    const up = sites.serversOf(name, pool, probes).filter(({ state }) => state === 'up')
    const partial = probes.filter(({ isPartial }) => isPartial)
    const isHealthy = (server: (typeof up)[number]): boolean =>
      server.healthy !== false && partial.every(({ address }) => address !== server.name)
    if (up.some(isHealthy)) return []
    const where = partial.map(({ address, detail }) => `${address} (${detail})`).join(', ')
    const scope = where && ` on every gateway: ${where}`
    return [
      {
        field: fieldOfPool(site, name),
        message: `no backend of the pool ${name} is healthy${scope}, so visitors may get errors until a backend recovers`,
        remedy: 'start the backends, or correct their addresses or their health check',
      },
    ]
  }
  return {
    reason: 'NO_HEALTHY_BACKEND',
    severity: 'inform',
    check({ after }, context) {
      const pools = poolsOf(after?.stored ?? {})
      if (after === null || after.spec.off || pools.length === 0) return []
      const remarks = pools.map(pool => checkPool(after, pool, context))
      return Promise.all(remarks).then(all => all.flat())
    },
  }
}

function fieldOfPool({ spec, stored }: CheckedSite, pool: string): string {
  const at = locationsOf(stored).findIndex(([, own]) => own.pool === pool)
  const [prefix = '', own] = locationsOf(spec)[at] ?? []
  return prefix + (own?.php ? 'php' : own?.to ? 'to' : 'pool')
}
