/** Finds the sites that send their visitors to the store's own port, where they are clients of the store. */

import { parseHostPort } from '../../../lib/os/sockets.ts'
import { isLoopback } from '../../../platform/settings/cross-checks.ts'
import { webServiceOf } from '../../model/sites/machines.ts'
import { locationsOf, type SpecLocation } from '../../model/sites/parts.ts'
import type { Site } from '../../model/sites/site.ts'
import { POOL, type Pool, upAddresses } from '../../pools/feature.ts'
import type { Remark, SiteCheck } from './site-check.ts'

/** Returns the URLs at which the members' gateways serve the store. */
export type StoreUrls = () => readonly string[]
type PoolNamed = (name: string) => Pool | undefined

/** A user who names a path has asked for no more than that path. */
const WHOLE_STORE = 'all keys and all commands of all state machines'

export function storePortCheck(urls: StoreUrls): SiteCheck {
  return {
    reason: 'STORE_EXPOSED',
    severity: 'inform',
    isLoss: (_, { message }) => message.includes(WHOLE_STORE),
    check: ({ stored }, context) => usesOfStore(stored, name => context.after(POOL, name), urls),
  }
}

export function usesOfStore(site: Site, poolNamed: PoolNamed, urls: StoreUrls): Remark[] {
  const stores = urls().flatMap(url => URL.parse(url) ?? [])
  const isStore = (address: string): boolean => {
    const { host = '', port } = parseHostPort(address) ?? {}
    return stores.some(url => url.port === `${port}` && (isLoopback(host) || url.host === address))
  }
  const remarks: Remark[] = []
  for (const [prefix, location] of locationsOf(site)) {
    const backend = upAddresses(poolNamed(location.pool ?? '')).find(isStore)
    if (backend !== undefined)
      remarks.push({
        field: `${prefix}to`,
        message: `${backend} is the store, so visitors can use ${exposedBy(location)}, as far as requests without a token may. They also see the nodes' addresses, and may be redirected to them`,
        remedy:
          'to publish a state machine, use --machine NAME, which serves only its public names',
      })
    const service = webServiceOf(location)?.host
    if (service !== undefined && isStore(service))
      remarks.push({
        field: `${prefix}access.service.url`,
        message: `${service} is the store, which takes a visitor's Authorization for one of its tokens; and nginx turns a 429 into 500`,
        remedy: 'to ask a state machine, use --auth-url machine:NAME/PATH',
      })
  }
  return remarks
}

function exposedBy({ path, strip }: SpecLocation): string {
  if (path === undefined || strip) return WHOLE_STORE
  return path.startsWith('/fsm') ? `every command and query in ${path}` : `everything in ${path}`
}
