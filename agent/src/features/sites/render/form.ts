/**
 * Decides which of two forms a site has on a gateway. In the plain form, its backends are
 * `upstream` blocks, which change by a reload. A site that this form cannot serve correctly uses
 * the snippets for rules and pools, as the operator's own server blocks do.
 */
import type { Route, Routes } from '../../../model/pools/route.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import type { Site } from '../../../model/sites/site.ts'
import { moduleOf } from './protocols.ts'

export type SiteForm =
  | { readonly isPlain: true; readonly routes: readonly Route[] }
  | { readonly isPlain: false; readonly reason: string }

interface Facts {
  readonly hasSiteSnippets: boolean
  /** The directives in the operator's `http {}`, by name. */
  readonly inherited: ReadonlyMap<string, readonly string[]>
  readonly site: Site
  readonly routes: Routes
}

export function formOf(id: string, locations: readonly ResolvedLocation[], facts: Facts): SiteForm {
  if (!facts.hasSiteSnippets)
    return { isPlain: false, reason: 'the snippets on this host are of an older version' }
  const routes = new Map<string, Route>()
  for (const location of locations) {
    if (location.pool === undefined) continue
    const route = facts.routes(location.pool)
    if (typeof route === 'string') return { isPlain: false, reason: route }
    const reason = obstacleOf(id, location, route, facts)
    if (reason !== null) return { isPlain: false, reason }
    routes.set(route.pool, route)
  }
  return { isPlain: true, routes: [...routes.values()] }
}

/** Returns undefined in the snippet form, and for a location without a pool. */
export function routeFor({ pool }: { readonly pool?: string | undefined }, form: SiteForm) {
  return form.isPlain ? form.routes.find(route => route.pool === pool) : undefined
}

/**
 * Whether retries need their own location (retry.ts). nginx alone would not fall back from a canary
 * to the stable pool, and would move a sticky session when a keepalive connection has just been
 * closed. But only nginx itself can retry a gRPC call.
 */
export function needsRetryLocation(route: Route, location: ResolvedLocation, site: Site): boolean {
  const isSpecial = route.canary !== undefined || route.balance?.cookie !== undefined
  return moduleOf(location) !== 'grpc' && (site.defaults === undefined || isSpecial)
}

/** Whether a failed request has another backend to go to. */
export function hasAlternative({ servers, backups, canary }: Route): boolean {
  return servers.length > 1 || backups !== undefined || canary !== undefined
}

function obstacleOf(
  id: string,
  location: ResolvedLocation,
  route: Route,
  { inherited, site }: Facts,
): string | null {
  const { protocol, serverTls, bufferRequests } = location
  const module = moduleOf(location)
  // An upstream block would resume the TLS session of one name for another.
  if (protocol?.endsWith('s') && (serverTls?.name ?? id).startsWith('*'))
    return 'the name for TLS to its backends depends on the request'
  if (module === 'grpc') return route.canary ? 'it has gRPC with a canary' : null
  if (!needsRetryLocation(route, location, site)) return null
  const isBuffered =
    bufferRequests ?? !inherited.get(`${module}_request_buffering`)?.includes('off')
  // Only a script can tell whether nginx still has the body for another attempt.
  return !isBuffered && hasAlternative(route)
    ? 'it passes unbuffered request bodies to several backends'
    : null
}
