/**
 * Describes how each site reaches the backends of its pools, as one row for each pool that does not
 * get plain HTTP:
 *
 *     transport shop.example api    a digest of the protocol and the TLS settings
 *
 * A site follows a change of its pool without a reload only while that row stays the same. New
 * backends that came with another protocol would otherwise get requests that they cannot read, or
 * get them without TLS.
 */
import { hash } from 'node:crypto'
import { locationsOf, poolsOf } from './parts.ts'
import type { Site } from './site.ts'
import { isStream } from './streams.ts'

/** The rows by name. */
export type Transports = Readonly<Record<string, string>>

/** njs/src/pools/handlers/pool-changed.ts has this name too. */
const PREFIX = 'transport '

export function transportRows(id: string, site: Site): [name: string, digest: string][] {
  if (isStream(site)) return []
  return poolsOf(site).flatMap(pool => {
    const used = locationsOf(site)
      .filter(([, location]) => location.pool === pool && (location.protocol ?? 'http') !== 'http')
      .map(([, { protocol, serverTls }]) => JSON.stringify([protocol, serverTls]))
    if (used.length === 0) return []
    const digest = hash('sha256', [...new Set(used)].sort().join(), 'base64url').slice(0, 16)
    return [[`${PREFIX}${id} ${pool}`, digest]]
  })
}

/** @param rows all rows of the kind `site` */
export function transportsIn(rows: ReadonlyMap<string, string>): Transports {
  return Object.fromEntries([...rows].filter(([name]) => name.startsWith(PREFIX)))
}

/** Returns the pools that some site reaches in another way than before. */
export function poolsWithNewTransport(before: Transports, now: Transports): Set<string> {
  const changed = Object.keys({ ...before, ...now }).filter(name => before[name] !== now[name])
  return new Set(changed.map(name => name.slice(name.lastIndexOf(' ') + 1)))
}
