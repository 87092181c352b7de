/**
 * Decides in which of two forms a gateway renders a site:
 *
 *     plain form     The backends are in ordinary `upstream` blocks, and change by a reload.
 *                    Until that reload, the njs script chooses (changed-pool.ts).
 *     snippet form   The site includes our snippets, and an njs script chooses each backend.
 *
 * The "snippets" are the nginx configuration files that raft-nginx installs on each host. A site
 * gets the plain form whenever that form can serve the site correctly. A `Route` describes a pool
 * for the plain form: the backends that are up, the balancing method and the canary.
 */
import type { Route, Routes } from '../../model/pools/route.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { nginxModuleOf } from './protocols.ts'

export type SiteForm =
  | { readonly isPlain: true; readonly routes: readonly Route[] }
  | { readonly isPlain: false; readonly reason: string }

interface FormInputs {
  /** The arguments of the directives in the operator's `http {}`, by directive name. */
  readonly inherited: ReadonlyMap<string, readonly string[]>
  /** Returns the route of a pool, or the reason why only the snippets can serve that pool. */
  readonly routes: Routes
}

/**
 * Returns the plain form with the routes of the site's pools, or the snippet form with its reason.
 */
export function chooseSiteForm(
  id: string,
  locations: readonly ResolvedLocation[],
  facts: FormInputs,
): SiteForm {
  const routes = new Map<string, Route>()
  for (const location of locations) {
    if (location.pool === undefined) continue
    const route = facts.routes(location.pool)
    if (typeof route === 'string') return { isPlain: false, reason: route }
    const reason = plainFormObstacle(id, location, route, facts)
    if (reason !== null) return { isPlain: false, reason }
    routes.set(route.pool, route)
  }
  return { isPlain: true, routes: [...routes.values()] }
}

/** Returns the route of a location's pool. Undefined in the snippet form, or without a pool. */
export function routeFor({ pool }: { readonly pool?: string | undefined }, form: SiteForm) {
  return form.isPlain ? form.routes.find(route => route.pool === pool) : undefined
}

/** Whether a failed request has another backend to go to. */
export function hasAlternativeBackend({ servers, backups, canary }: Route): boolean {
  return servers.length > 1 || backups !== undefined || canary !== undefined
}

/** Returns why the plain form cannot serve this location, or null if it can. */
function plainFormObstacle(
  id: string,
  location: ResolvedLocation,
  route: Route,
  { inherited }: FormInputs,
): string | null {
  const { protocol, serverTls, bufferRequests } = location
  const module = nginxModuleOf(location)

  // The TLS name for the backends is `serverTls.name`, or else the site's id. If that is a
  // wildcard, the name differs from request to request, and an `upstream` block would reuse a TLS
  // session for one name in a request for another. The protocols with TLS, `https` and `grpcs`, end
  // in `s`.
  if (protocol?.endsWith('s') && (serverTls?.name ?? id).startsWith('*'))
    return 'the name for TLS to its backends depends on the request'
  if (module === 'grpc') return route.canary ? 'it has gRPC with a canary' : null

  const isBuffered =
    bufferRequests ?? !inherited.get(`${module}_request_buffering`)?.includes('off')
  // Without buffering, a retry works only if no part of the body was sent yet. A named location
  // cannot test that, but the njs script can.
  return !isBuffered && hasAlternativeBackend(route)
    ? 'it passes unbuffered request bodies to several backends'
    : null
}
