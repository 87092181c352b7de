/**
 * Renders the lines that a site's server block needs if it has FastCGI (PHP) or uwsgi backends:
 * buffering, retries and buffer sizes. proxy.ts adds them to the corresponding lines for HTTP
 * backends.
 *
 * `scope.inherited` has the directives of the operator's `http {}`.
 */

import { directive, type Statements, when } from '../../compiler/output/directives.ts'
import { responseBuffers } from './buffers.ts'
import { override, type SiteScope } from './context.ts'
import { nginxModuleOf } from './protocols.ts'

const MODULES = ['fastcgi', 'uwsgi'] as const

/** Returns the server block's lines for each of the two modules that the site uses. */
export function cgiDefaults(scope: SiteScope): Statements {
  const usedModules = MODULES.filter(module =>
    scope.locations.some(location => nginxModuleOf(location) === module),
  )
  return usedModules.flatMap(module => [
    directive(`${module}_buffering`, 'off'),
    // With ordinary `upstream` blocks (`isPlain`), each location has its own line (retry.ts).
    // Otherwise an njs script chooses the backends and retries.
    ...when(!scope.form.isPlain, directive(`${module}_next_upstream`, 'off')),
    ...responseBuffers(module, scope),
    // The operator's `http {}` may allow invalid header names. The site forbids them again, because
    // PHP would read a visitor's header X.Real.IP as X-Real-IP.
    ...when(module === 'fastcgi', ...override(scope, 'ignore_invalid_headers', 'on')),
  ])
}
