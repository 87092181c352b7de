/**
 * Keeps a backend from bypassing a site's access rules with the response header X-Accel-Redirect,
 * which makes nginx serve another URI of the site.
 *
 * A value such as `/files/a.pdf` is safe, because the request then passes the checks of that path's
 * location. A value without a leading slash, such as `@retry-1`, would skip them, so the directives
 * of this file make it end in a 404.
 */
import {
  comment,
  directive,
  returnIf,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import type { Statement } from '../../model/rules/directives.ts'
import { isProxied } from '../../model/sites/machines.ts'
import type { SiteScope } from './context.ts'

/**
 * Sets an empty root for the server block. An X-Accel-Redirect without a leading slash matches no
 * location, so nginx would look for that file in the `root` of the operator's `http {}`.
 */
export function emptyServerRoot(scope: SiteScope): Statements {
  return when<Statement>(
    hasBackends(scope),
    comment('An X-Accel-Redirect that matches no location must find no file.'),
    directive('root', '/dev/null'),
  )
}

/**
 * Returns an `if` block for the start of a named location, or of an internal location whose name
 * has no leading slash. The block responds with 404 if a backend has sent the request to that
 * location by X-Accel-Redirect.
 */
export function accelRedirectGuard(scope: SiteScope): Statements {
  return when<Statement>(
    hasBackends(scope),
    comment('A backend must not send a request here by name.'),
    returnIf(404, '$upstream_http_x_accel_redirect', '~', '^[^/]'),
  )
}

function hasBackends({ locations }: SiteScope): boolean {
  return locations.some(isProxied)
}
