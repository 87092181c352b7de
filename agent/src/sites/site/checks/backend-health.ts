/**
 * A check that runs when a site is written, and tells the user if one of the site's pools has no
 * healthy backend. The guards of pools refuse a change that replaces a site's own working
 * backends with dead ones. This check refuses the other ways from a working target to dead backends.
 */
import type { GuardContext } from '../../changes/guards/guard.ts'
import { locationsOf, poolsOf } from '../../model/sites/parts.ts'
import { POOL, SiteRequests } from '../../pools/feature.ts'
import { probeIfChanged } from '../first-probes.ts'
import type { Sites } from '../sites.ts'
import {
  type CheckedSite,
  type Remark,
  type SiteChange,
  type SlowSiteCheck,
  versionsAt,
} from './site-check.ts'

/**
 * Caches one `SiteRequests` for each write, because building it takes a pass over all sites.
 * `SiteRequests` describes the requests that sites send to each pool, so that a health probe can
 * imitate them.
 */
const requestsByContext = new WeakMap<GuardContext, SiteRequests>()

export function deadBackendsCheck(sites: Pick<Sites, 'prober' | 'serversOf'>): SlowSiteCheck {
  const checkPool = async (
    site: CheckedSite,
    name: string,
    context: GuardContext,
  ): Promise<Remark[]> => {
    // `context.before` and `context.after` return a rule as it is before and after the change.
    const pool = context.after(POOL, name)
    if (pool === undefined) return []
    const requests = requestsByContext.get(context) ?? new SiteRequests(context.rules)
    requestsByContext.set(context, requests)

    const change = { name, before: context.before(POOL, name), after: pool }
    const probes = await probeIfChanged(sites.prober, change, requests)

    // A backend counts as unhealthy if it fails on all gateways, or on some of them (`isPartial`).
    // The state `up` only means that the operator has not drained or disabled the backend.
    const up = sites.serversOf(name, pool, probes).filter(({ state }) => state === 'up')
    const partial = probes.filter(({ isPartial }) => isPartial)
    const isHealthy = (server: (typeof up)[number]): boolean =>
      server.healthy !== false && partial.every(({ address }) => address !== server.name)
    if (up.some(isHealthy)) return []

    const partialFailures = partial
      .map(({ address, detail }) => `${address} (${detail})`)
      .join(', ')
    const partialNote = partialFailures && ` on every gateway: ${partialFailures}`
    return [
      {
        field: fieldOfPool(site, name),
        message: `no backend of the pool ${name} is healthy${partialNote}, so visitors may get errors until a backend recovers`,
        remedy: 'start the backends, or correct their addresses or their health check',
      },
    ]
  }
  return {
    reason: 'NO_HEALTHY_BACKEND',
    severity: 'inform',
    isLoss: leavesWorkingTarget,
    // `after` is the changed site, or null for a removal. It has two formats: `spec` as the user
    // has written it, and `stored`, in which pools replace the lists of backends.
    check({ after }, context) {
      const pools = poolsOf(after?.stored ?? {})
      if (after === null || after.spec.off || pools.length === 0) return []
      const remarks = pools.map(pool => checkPool(after, pool, context))
      return Promise.all(remarks).then(all => all.flat())
    },
  }
}

/** Whether the location had a target without backends, or moves to a shared pool. */
function leavesWorkingTarget(change: SiteChange, { field }: Remark): boolean {
  const { old, current } = versionsAt(change, field)
  if (old === undefined) return false
  if ((old.to ?? old.php ?? old.pool) === undefined)
    return (old.directory ?? old.machine ?? old.redirect) !== undefined
  return current?.pool !== undefined && current.pool !== old.pool
}

/** Returns the field of the spec that leads to this pool, such as `paths.0.to`. */
function fieldOfPool({ spec, stored }: CheckedSite, pool: string): string {
  const index = locationsOf(stored).findIndex(([, location]) => location.pool === pool)
  // `prefix` is empty for the site itself, and a text such as `paths.0.` for one of its paths.
  const [prefix = '', location] = locationsOf(spec)[index] ?? []
  if (location?.php) return `${prefix}php`
  return prefix + (location?.to ? 'to' : 'pool')
}
