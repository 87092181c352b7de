/**
 * A guard that warns when a backend of a TCP or UDP site leads back to that site. Each gateway
 * leaves out the backends that loop on its own host. Only the leader can see a loop through several
 * gateways, because it asks all of them for their addresses.
 */
import { parseHostPort } from '../../../lib/os/sockets.ts'
import type { Guard, GuardContext, Observation, RuleDiff } from '../../changes/guards/guard.ts'
import type { Site } from '../../model/sites/site.ts'
import { isStream, streamPortsOf } from '../../model/sites/streams.ts'
import {
  type EveryGateway,
  hasHostName,
  POOL,
  type Pool,
  resolveOrEmpty,
  upAddresses,
} from '../../pools/feature.ts'
import { SITE } from '../kind.ts'
import { findLoops, type Hop, loopText } from '../loops.ts'
import { remarkToObservation } from './site-check.ts'

const BACKEND_LOOP = 'BACKEND_LOOP'

type Gateways = Pick<EveryGateway, 'streamChances'>

interface StreamSite {
  readonly id: string
  readonly site: Site
  /** Only those with the port of some TCP or UDP site. No other backend can be part of a loop. */
  readonly backends: readonly string[]
}

export function streamLoopGuard(gateways: Gateways): Guard {
  return {
    reasons: { [BACKEND_LOOP]: 'warn' },
    losses: [BACKEND_LOOP],
    concerns: mayAddLoop,
    check(changes, context) {
      const sites = streamSitesOf(context)
      const changed = sites.filter(({ id, site }) =>
        changes.some(change => change.id === (change.kind === SITE.name ? id : site.pool)),
      )
      if (changed.length === 0) return []
      const serving = new Set(
        changed.filter(({ id }) => {
          const old = context.before(SITE, id)
          return old !== undefined && !old.off
        }),
      )
      return hopsOf(sites, gateways).then(hops =>
        changed.flatMap(site =>
          loopsOf(site.id, hops).map(found => ({ ...found, isLoss: serving.has(site) })),
        ),
      )
    },
  }
}

function mayAddLoop({ kind, before, after }: RuleDiff): boolean {
  if (kind === POOL.name) {
    const old = upAddresses((before ?? undefined) as Pool | undefined)
    return after !== null && upAddresses(after as Pool).some(address => !old.includes(address))
  }
  const routeOf = ({ tcp, udp, pool, group, off }: Site): string =>
    [tcp, udp, pool, group, off].join()
  const site: Site = after ?? {}
  return kind === SITE.name && isStream(site) && routeOf(before ?? {}) !== routeOf(site)
}

/** Returns the sites that may be part of a loop. */
function streamSitesOf({ rules }: GuardContext): StreamSite[] {
  const streams = [...rules.all(SITE)].filter(([, site]) => isStream(site))
  const ports = new Set(streams.flatMap(([, site]) => streamPortsOf(site).map(({ port }) => port)))
  return streams.flatMap(([id, site]) => {
    const all = upAddresses(rules.all(POOL).get(site.pool ?? ''))
    const backends = all.filter(address => ports.has(parseHostPort(address)?.port ?? 0))
    return backends.length > 0 ? { id, site, backends } : []
  })
}

async function hopsOf(sites: readonly StreamSite[], gateways: Gateways): Promise<Hop[]> {
  const groups = [...new Set(sites.map(({ site }) => site.group))]
  const answers = new Map(groups.map(group => [group, gateways.streamChances(group)]))
  const hops = sites.map(async ({ id, site, backends: names }) => {
    const resolved = names.map(name => (hasHostName(name) ? resolveOrEmpty(name) : [name]))
    const [chances, ...addressLists] = await Promise.all([answers.get(site.group), ...resolved])
    const common = { site: id, ports: streamPortsOf(site), backends: addressLists.flat() }
    return [...(chances?.values() ?? [])].map(({ network, address, addresses = [] }) => ({
      ...common,
      network: { id: network, address, addresses },
    }))
  })
  return (await Promise.all(hops)).flat()
}

/** Returns the first loop that some gateway has for this site. */
function loopsOf(id: string, hops: readonly Hop[]): Observation[] {
  for (const hop of hops.filter(({ site }) => site === id)) {
    const [loop] = findLoops(hop, hops)
    if (loop === undefined) continue
    const remedy = "name the application's address and port"
    return [remarkToObservation(BACKEND_LOOP, id, { field: 'to', message: loopText(loop), remedy })]
  }
  return []
}
