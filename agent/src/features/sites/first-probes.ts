import { type Pool, type Prober, type ServerProbe, SiteRequests, upOf } from '../pools/feature.ts'
import { type SitePlan, type Stored, storedPool, viewOf } from './changes.ts'

/** A server that drops packets must not hold up the command. */
export const PROBE_MS_MAX = 1_500

function probe(
  prober: Prober,
  servers: readonly string[],
  { check, group }: Pick<Pool, 'check' | 'group'>,
): Promise<readonly ServerProbe[]> {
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
  { pools, changes }: SitePlan,
  stored: Stored,
): Promise<Map<string, readonly ServerProbe[]>> {
  const sites = changes.flatMap(({ kind, id, rule }) =>
    kind === 'site' && rule ? [[id, { rule, index: 0 }] as const] : [],
  )
  const requests = new SiteRequests(
    viewOf(kind => (kind === 'site' ? new Map(sites) : stored(kind))),
  )
  const results = [...pools].flatMap(([name, pool]) => {
    const old = storedPool(name, stored)
    const isSame =
      JSON.stringify([upOf(old), old?.check, old?.group]) ===
      JSON.stringify([upOf(pool), pool.check, pool.group])
    // Each gateway has its own socket.
    const asked = upOf(pool).filter(address => !address.startsWith('unix:/'))
    return isSame
      ? []
      : probe(prober, asked, requests.addedTo(name, pool)).then(probes => [name, probes] as const)
  })
  return Promise.all(results).then(entries => new Map(entries))
}
