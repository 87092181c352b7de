/** Asks the servers of a site once, and keeps a slip from replacing working ones. As the guard of `pool set` does. */
import { locationsOf, pathKey } from '../../model/sites/parts.ts'
import type { Pool, Prober, ServerProbe } from '../pools/feature.ts'
import { type SitePlan, type Stored, storedPool, storedSite } from './changes.ts'

/** A server that drops packets must not hold up the command. */
export const PROBE_MS_MAX = 1_500

export function upOf(pool: Pool | undefined): string[] {
  return (pool?.servers ?? []).filter(({ state }) => state === 'up').map(({ address }) => address)
}

function probe(
  prober: Prober,
  servers: readonly string[],
  { check, group }: Pick<Pool, 'check' | 'group'>,
): Promise<ServerProbe[]> {
  const { path = 'tcp', timeoutMs = PROBE_MS_MAX } = check ?? {}
  const usual = { intervalMs: 1_000, fall: 1, rise: 1 }
  return prober.probe(
    servers,
    {
      ...usual,
      ...check,
      path,
      timeoutMs: Math.min(timeoutMs, PROBE_MS_MAX),
    },
    group,
  )
}

/** By pool, for the own pools whose servers or check change. Never rejects. */
export function probeChanged(
  prober: Prober,
  { pools }: SitePlan,
  stored: Stored,
): Promise<Map<string, ServerProbe[]>> {
  const results = [...pools].flatMap(([name, pool]) => {
    const old = storedPool(name, stored)
    const isSame =
      JSON.stringify([upOf(old), old?.check, old?.group]) ===
      JSON.stringify([upOf(pool), pool.check, pool.group])
    // Each gateway has its own socket.
    const asked = upOf(pool).filter(address => !address.startsWith('unix:/'))
    return isSame ? [] : probe(prober, asked, pool).then(probes => [name, probes] as const)
  })
  return Promise.all(results).then(entries => new Map(entries))
}

/** Why the plan is refused: a working server would leave for a new one that does not answer. Null if it is not. */
export async function whySilent(
  prober: Prober,
  name: string,
  { plan, stored }: { readonly plan: SitePlan; readonly stored: Stored },
  probes: Promise<ReadonlyMap<string, readonly ServerProbe[]>>,
): Promise<string | null> {
  const old = storedSite(name, stored)
  if (old === undefined || old.off || plan.site === null) return null
  const reasons = locationsOf(plan.site).map(async ([, place]) => {
    const [, was] = locationsOf(old).find(([, each]) => pathKey(each) === pathKey(place)) ?? []
    const before = storedPool(was?.pool ?? '', stored)
    const after = plan.pools.get(place.pool ?? '')
    const leaving = upOf(before).filter(address => !upOf(after).includes(address))
    if (after === undefined || leaving.length === 0) return null
    // If all fail their check, all get requests. So one that accepts a connection may be working.
    const [results, left] = await Promise.all([
      probes,
      probe(prober, leaving, { group: before?.group }),
    ])
    const all = results.get(place.pool ?? '') ?? []
    const silent = all.filter(({ address, passed }) => !passed && !upOf(before).includes(address))
    const failing = silent.length === 0 && all.every(({ passed }) => !passed) ? all : silent
    if (failing.length === 0 || left.every(({ passed }) => !passed)) return null
    const list = failing.map(({ address, detail }) => `${address} (${detail})`).join(', ')
    return `${name}${place.path ?? ''} keeps ${upOf(before).join(', ')}, because these servers do not answer: ${list}`
  })
  return (await Promise.all(reasons)).find(Boolean) ?? null
}
