/** Renders the defaults for FastCGI and uwsgi backends. */
import { directive, type Statements, when } from '../../../compiler/output/directives.ts'
import { responseBuffers } from './buffers.ts'
import type { SiteScope } from './context.ts'
import { moduleOf } from './protocols.ts'
import { attemptLimits } from './retry.ts'

const MODULES = ['fastcgi', 'uwsgi'] as const
/**
 * The values that a site needs, whatever the operator's `http {}` sets. An idle connection would
 * tie up a worker of php-fpm.
 */
const OVERRIDDEN = [
  ['cache', 'off'],
  ['store', 'off'],
  ['intercept_errors', 'off'],
  ['keep_conn', 'off'],
  ['pass_request_headers', 'on'],
  ['pass_request_body', 'on'],
] as const

/** Returns the directives for the whole site. */
export function cgiDefaults(scope: SiteScope): Statements {
  const used = MODULES.filter(module => scope.locations.some(each => moduleOf(each) === module))
  return used.flatMap(module => [
    directive(`${module}_buffering`, 'off'),
    // With the snippets, a script decides whether to retry.
    ...(scope.form.isPlain
      ? attemptLimits(module, scope)
      : [directive(`${module}_next_upstream`, 'off')]),
    ...responseBuffers(module, scope),
    // PHP would read X.Real.IP as X-Real-IP.
    ...when(
      module === 'fastcgi' && scope.inherited.has('ignore_invalid_headers'),
      directive('ignore_invalid_headers', 'on'),
    ),
    ...OVERRIDDEN.flatMap(([name, value]) =>
      when(scope.inherited.has(`${module}_${name}`), directive(`${module}_${name}`, value)),
    ),
  ])
}
