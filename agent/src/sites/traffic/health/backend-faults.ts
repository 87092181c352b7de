/**
 * Finds the sites whose backends fail on this particular gateway, for monitor.ts. Normally only one host checks the
 * health of a backend, and the cluster stores that host's result for all gateways. The stored result is not enough in
 * two cases: a backend such as 127.0.0.1:3000 is a different process on each gateway, and a remote backend may be
 * unreachable from this gateway alone. This file does no I/O.
 *
 * The *catalog* is a summary of the stored sites and pools. A backend has the state `up` unless an operator has drained it or set
 * it down.
 */
import { namesText } from '../../../lib/pure/format.ts'
import type { SiteFault } from '../../../types/gateways/serving-status.ts'
import { NAME_SERVER_FAILS } from '../../model/pools/details.ts'
import type { Observations } from '../../pools/feature.ts'
import { type Catalog, isOpenOn, type KnownBackend, type KnownPool } from '../catalog.ts'
import type { BackendWatch } from './backend-watch.ts'

const BACKENDS_NAMED_MAX = 3

/** What the monitor derives from all sites and pools. It changes only with them, or with a verdict. */
export interface Overview {
  /** It has this gateway's own health results for the backends on its host. */
  readonly catalog: Catalog
  /** The pools that may have a problem even if no request fails. */
  readonly impairedPools: readonly string[]
  readonly sitesWithMachines: Catalog['sites']
}

type LocalVerdicts = ReturnType<Observations['from']>

export function overviewOf(stored: Catalog, verdicts: LocalVerdicts): Overview {
  const catalog = withLocalHealthChecks(stored, verdicts)
  const impairedPools = [...catalog.pools].flatMap(([name, { backends }]) =>
    backends.length > 0 && backends.every(isInOrder) ? [] : name,
  )
  const sites = [...catalog.sites].filter(([, { machines }]) => machines?.length)
  return { catalog, impairedPools, sitesWithMachines: new Map(sites) }
}

function isInOrder({ state, address, healthy, detail }: KnownBackend): boolean {
  const isResolved = address !== null && !detail.endsWith(NAME_SERVER_FAILS)
  return state === 'up' && isResolved && healthy !== false
}

function withLocalHealthChecks(catalog: Catalog, verdicts: LocalVerdicts): Catalog {
  const changed = new Map<string, KnownPool>()
  for (const { pool: name, address, ok, cause } of verdicts) {
    const pool = changed.get(name) ?? catalog.pools.get(name)
    if (pool === undefined) continue
    const own = { healthy: ok, detail: cause, isCheckedHere: true }
    const backends = pool.backends.map(each =>
      each.address === address ? { ...each, ...own } : each,
    )
    changed.set(name, { ...pool, backends })
  }
  if (changed.size === 0) return catalog
  return { ...catalog, pools: new Map([...catalog.pools, ...changed]) }
}

/**
 * Returns a fault for each site whose pool has backends that fail on this gateway. A fault becomes
 * part of the site's status, and has a text such as `pool shop has no healthy backend:
 * 127.0.0.1:3000 (connection refused)`.
 * @param catalog needs only the pools that may have a problem
 * @param poolsDown the pools that this gateway reports as having no healthy backend
 */
export function backendFaults(
  node: string,
  catalog: Catalog,
  failures: Pick<BackendWatch, 'of'>,
  poolsDown: ReadonlySet<string | undefined>,
): SiteFault[] {
  return [...catalog.pools].flatMap(([pool, { isOff, backends, sites }]) => {
    const up = isOff ? [] : backends.filter(({ state }) => state === 'up')

    // Returns why this gateway itself considers the backend failing, or '' if it does not.
    const localCause = ({ address, healthy, detail, isCheckedHere }: KnownBackend): string => {
      if (healthy === false) return isCheckedHere ? detail : ''
      const failure = failures.of(pool, address)
      // Failed requests of visitors count only if the agent's own test of the backend has failed
      // too.
      return failure?.isConfirmed ? failure.cause : ''
    }
    const failing = up.filter(localCause)
    const isDown = up.every(backend => failing.includes(backend) || backend.healthy === false)

    // Until the agent's own test confirms failed requests, they do not take the site down.
    const causeOf = (backend: KnownBackend): string =>
      localCause(backend) || (failures.of(pool, backend.address)?.cause ?? '')
    const named =
      failing.length === 0 && poolsDown.has(pool)
        ? up.filter(backend => backend.healthy !== false && causeOf(backend))
        : failing
    if (named.length === 0) return []

    const causes = backendCausesText(named, causeOf)
    const problem = `pool ${pool}${isDown ? ' has no healthy backend' : ''}: ${causes}`
    return sites.flatMap(site => {
      const known = catalog.sites.get(site)
      if (!isOpenOn(node, known)) return []
      const backends = { pool, areAllDown: isDown }
      // The site is down only if the failing pool is its main pool: the pool of `/`, or its only
      // pool.
      return [{ site, problem, isDown: isDown && known?.mainPool === pool, backends }]
    })
  })
}

/** Formats the first few backends as `ADDRESS (CAUSE), ADDRESS (CAUSE) and 2 more`. */
export function backendCausesText(
  backends: readonly KnownBackend[],
  causeOf: (backend: KnownBackend) => string,
): string {
  const causes = backends.map(backend => `${backend.address ?? backend.name} (${causeOf(backend)})`)
  return namesText(causes, 0, BACKENDS_NAMED_MAX)
}
