/**
 * nginx keeps `$request_uri` after a rewrite and for an error page. This module tells the code that
 * depends on it when the path has changed.
 */
import {
  directive,
  entry,
  map,
  type Statements,
  VOLATILE,
  when,
} from '../../../compiler/output/directives.ts'
import { text, type Value, variable } from '../../../compiler/output/values.ts'
import type { SiteScope } from './context.ts'

const CAUSE = variable('rn_rewritten', [map('', 'rn_rewritten', [])])

const IS_ERROR_PAGE = variable('rn_is_err_page', [
  map(CAUSE, 'rn_is_err_page', [VOLATILE, entry('error', 1)]),
])

const TARGET_OR_PAGE = variable('rn_request_uri', [
  map(IS_ERROR_PAGE, 'rn_request_uri', [
    VOLATILE,
    entry('1', '$uri'),
    entry('default', '$request_uri'),
  ]),
])

/**
 * Returns the value for `REQUEST_URI`. Applications route by it, so for an error page they would
 * otherwise serve the very target that was refused.
 */
export function requestTarget(scope: SiteScope): Value {
  return errorPageFlags(scope).length > 0 ? TARGET_OR_PAGE : variable('request_uri')
}

/**
 * Returns a variable that is 1 while nginx fetches an error page, or nothing if the site has no
 * error pages. `$request_uri` is then still the target that was refused.
 */
export function errorPageFlags({ locations }: SiteScope): readonly Value[] {
  const hasPages = locations.some(({ errorPages = {} }) => Object.keys(errorPages).length > 0)
  return when(hasPages, IS_ERROR_PAGE)
}

/**
 * Returns a variable that is not empty once the path differs from the one that the visitor has
 * sent.
 */
export function rewriteCause(scope: SiteScope): Value {
  const hasRewrites = scope.locations.some(({ rewrite }) => rewrite !== undefined)
  const mayChange = hasRewrites || errorPageFlags(scope).length > 0
  return mayChange ? CAUSE : text('')
}

export function markRewritten(cause: 'rewrite' | 'error', scope: SiteScope): Statements {
  return when(rewriteCause(scope) === CAUSE, directive('set', CAUSE, cause))
}
