/**
 * Records in an nginx variable that a request's path has changed inside nginx, either by the option
 * `rewrite` or because nginx fetches an error page.
 *
 * In both cases, `$request_uri` still has the URI that the visitor has sent. The cache, the option
 * `strip` and the CGI parameters all read `$request_uri`. They use this file to learn that nginx is
 * now serving another path.
 *
 * A `map` without entries only declares its variable, so that `set` can change it.
 */

import {
  directive,
  entry,
  type Statements,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import { text, type Value, variable } from '../../compiler/output/values.ts'
import type { SiteScope } from './context.ts'
import { namedMap, settableVariable } from './variables.ts'

/** This variable is `rewrite` or `error` once the path has changed, and empty before. */
const CAUSE = settableVariable('rn_rewritten')

const IS_ERROR_PAGE = namedMap('rn_is_err_page', CAUSE, [VOLATILE, entry('error', 1)])

/** The path of the error page while nginx fetches one, and otherwise `$request_uri`. */
const REQUEST_URI_OR_PAGE = namedMap('rn_request_uri', IS_ERROR_PAGE, [
  VOLATILE,
  entry('1', '$uri'),
  entry('default', '$request_uri'),
])

/**
 * Returns the value for the CGI parameter `REQUEST_URI`. Applications choose the page by this
 * parameter. While nginx fetches an error page, the parameter must name that page. Otherwise the
 * application would serve the URI that nginx has just refused.
 */
export function requestTarget(scope: SiteScope): Value {
  return errorPageVariables(scope).length > 0 ? REQUEST_URI_OR_PAGE : variable('request_uri')
}

/**
 * Returns a list with one variable, which is 1 while nginx fetches an error page. The list is empty
 * if the site has no error pages.
 */
export function errorPageVariables({ locations }: SiteScope): readonly Value[] {
  const hasPages = locations.some(({ errorPages = {} }) => Object.keys(errorPages).length > 0)
  return when(hasPages, IS_ERROR_PAGE)
}

/**
 * Returns a variable that is `rewrite` or `error` once the request's path has changed, and empty
 * before. For a site that never changes a path, it returns an empty text.
 */
export function pathChangeVariable(scope: SiteScope): Value {
  const hasRewrites = scope.locations.some(({ rewrite }) => rewrite !== undefined)
  const mayChange = hasRewrites || errorPageVariables(scope).length > 0
  return mayChange ? CAUSE : text('')
}

/** Returns the line that records the cause, or none if the site never changes a path. */
export function recordPathChange(cause: 'rewrite' | 'error', scope: SiteScope): Statements {
  return when(pathChangeVariable(scope) === CAUSE, directive('set', CAUSE, cause))
}
