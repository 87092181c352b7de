/** A backend's X-Accel-Redirect must name a path, so that the request passes the checks of that path's location. */
import {
  comment,
  directive,
  ifBlock,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import type { SiteScope } from './context.ts'

/**
 * Sets an empty root for the server block. A value without a leading slash matches no location, and
 * nginx would append it to the `root` of `http {}`.
 */
export function emptyServerRoot(scope: SiteScope): Statements {
  return when<Statements[number]>(
    hasBackends(scope),
    comment('An X-Accel-Redirect that matches no location must find no file.'),
    directive('root', '/dev/null'),
  )
}

/**
 * Guards the start of a location whose name is not a path. nginx would otherwise enter it without
 * the checks of the location that leads there.
 */
export function accelRedirectGuard(scope: SiteScope): Statements {
  return when<Statements[number]>(
    hasBackends(scope),
    comment('A backend must not send a request here by name.'),
    ifBlock(['$upstream_http_x_accel_redirect', '~', '^[^/]'], [directive('return', 404)]),
  )
}

function hasBackends({ locations }: SiteScope): boolean {
  return locations.some(({ pool }) => pool !== undefined)
}
