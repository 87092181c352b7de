/**
 * Probes the backends of a site while the site is being written. The regular health check has no
 * result yet for new backends, but the response of `site set` should already say whether they work.
 * writer.ts and checks/backend-probes.ts use these probes.
 */
import { OWN_SOCKETS } from '../model/pools/details.ts'
import {
  type BackendProbe,
  checkWithShortTimeout,
  type Pool,
  type Prober,
  SiteRequests,
  upAddresses,
} from '../pools/feature.ts'
import { type SitePlan, type StoredRulesByKind, storedPool, toRuleView } from './changes.ts'

/**
 * Probes the backends that the site lists itself (option `to` or `php`), and returns the results by
 * pool. A pool is probed only if the write changes its backends, its health check or its group of
 * gateways. Never rejects.
 *
 * The `SitePlan` has the pools that store these backends, and all rules that the write changes.
 * `stored` returns the present rules of a kind.
 */
export function probeChangedPools(
  prober: Prober,
  { pools, changes }: SitePlan,
  stored: StoredRulesByKind,
): Promise<Map<string, readonly BackendProbe[]>> {
  // A probe imitates the requests that sites send to the pool, and `SiteRequests` describes these
  // requests. It is built from the site as it will be after the change.
  const sites = changes.flatMap(({ kind, id, rule }) =>
    kind === 'site' && rule ? [[id, { rule, index: 0 }] as const] : [],
  )
  const requests = new SiteRequests(
    toRuleView(kind => (kind === 'site' ? new Map(sites) : stored(kind))),
  )
  const results = [...pools].map(async ([name, after]) => {
    const change = { name, before: storedPool(name, stored), after }
    return [name, await probeIfChanged(prober, change, requests)] as const
  })
  return Promise.all(results).then(entries => new Map(entries))
}

interface PoolChange {
  readonly name: string
  readonly before: Pool | undefined
  readonly after: Pool
}

/**
 * Probes a pool's backends if the backends, the health check or the group of gateways have changed.
 * Otherwise returns an empty list, because the stored results of the health check still apply.
 * Never rejects.
 */
export async function probeIfChanged(
  prober: Prober,
  { name, before, after }: PoolChange,
  requests: SiteRequests,
): Promise<readonly BackendProbe[]> {
  // Without a health check, the probe would open a TCP connection, which a UDP backend refuses.
  if (after.check === undefined && requests.isForUdp(name)) return []

  const checkInputs = (pool?: Pool): string =>
    JSON.stringify([upAddresses(pool), pool?.check, pool?.group])
  if (checkInputs(before) === checkInputs(after)) return []
  // `upAddresses` returns the backends that are not drained or disabled. `checkOf` returns a
  // health check that imitates the sites' requests.
  const check = checkWithShortTimeout(requests.checkOf(name, after))
  const results = await prober.probe(upAddresses(after), check, after.group)
  // A unix socket is not probed. Its result is only the note `OWN_SOCKETS`, and is dropped.
  return results.filter(({ detail }) => detail !== OWN_SOCKETS)
}
