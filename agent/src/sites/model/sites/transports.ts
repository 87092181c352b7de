/**
 * Describes how each site passes requests to the backends of its pools, as one row for each pool that
 * does not get everybody's requests in plain HTTP:
 *
 *     transport shop.example api    a digest of the protocol, the TLS settings, and who has access
 *
 * A site takes new backends without a reload only while that row stays the same. Backends that came
 * with other settings would otherwise get requests that they cannot read, get them without TLS, or
 * get them from visitors who must stay out.
 */
import { hash } from 'node:crypto'
import { setsAccess } from './access.ts'
import { locationsOf, poolsOf } from './parts.ts'
import type { Site } from './site.ts'
import { isStream } from './streams.ts'

/** The rows by name. */
export type Transports = Readonly<Record<string, string>>

/** njs/src/pools/handlers/pool-changed.ts has this name too. */
const PREFIX = 'transport '

export function transportRows(id: string, site: Site): [name: string, digest: string][] {
  if (isStream(site)) return []
  const restrictions = restrictionsOf(site)
  return poolsOf(site).flatMap(pool => {
    const used = locationsOf(site)
      .filter(([, location]) => location.pool === pool && (location.protocol ?? 'http') !== 'http')
      .map(([, { protocol, serverTls }]) => JSON.stringify([protocol, serverTls]))
    const facts = [...new Set([...used, ...restrictions])].sort()
    if (facts.length === 0) return []
    const digest = hash('sha256', facts.join(), 'base64url').slice(0, 16)
    return [[`${PREFIX}${id} ${pool}`, digest]]
  })
}

/** Those of all paths, because a path may inherit its pool. */
function restrictionsOf(site: Site): string[] {
  const ofPaths = (site.paths ?? []).filter(
    path => setsAccess(path) || path.internal || path.methods,
  )
  const { access, clientCertificates, methods } = site
  return [access, clientCertificates, methods, ...ofPaths].flatMap(part =>
    part === undefined ? [] : JSON.stringify(part),
  )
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
