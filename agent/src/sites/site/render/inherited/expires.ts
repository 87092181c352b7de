/**
 * nginx's `expires` replaces the whole `Cache-Control` of a response. Inherited from the operator's
 * `http {}`, it would let shared caches store a backend's private responses. So a site repeats the
 * line with an exception for those, and turns it off where the site sets that header itself.
 */
import { type Directive, named, unescaped } from '../../../../nginx/config/syntax.ts'
import { comment, directive, entry, type Statements } from '../../../compiler/output/directives.ts'
import { variable, verbatim } from '../../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { isProxied } from '../../../model/sites/machines.ts'
import type { SiteScope } from '../context.ts'
import { namedMap } from '../variables.ts'
import { VariableCopies } from './variable-copies.ts'

const OFF = [directive('expires', 'off')]

/** Returns the line that stands for the operator's `expires` in sites, or null if there is none. */
export function guardedExpires(http: readonly Directive[]): Statements | null {
  const words = named(http, 'expires')[0]?.args.map(unescaped) ?? []
  const time = words.pop()
  if (time === undefined || time === 'off') return null
  const value = new VariableCopies('rn_expires', http).rewrite(time)
  if (value === null) return OFF
  const guarded = namedMap('rn_expires', variable('upstream_http_cache_control'), [
    comment('The "expires" of your http block, except for responses that caches must not share.'),
    entry('~*private|no-store|no-cache', 'off'),
    entry('default', value),
  ])
  return [directive('expires', ...words.map(verbatim), guarded)]
}

/** A site with neither backends nor a `Cache-Control` of its own inherits the operator's line. */
export function expiresLines(location: ResolvedLocation, scope: SiteScope): Statements {
  const isAffected = scope.locations.some(each => isProxied(each) || setsCaching(each))
  if (scope.operatorExpires === null || !isAffected) return []
  return setsCaching(location) ? OFF : scope.operatorExpires
}

function setsCaching({ cacheControl, headers = {} }: ResolvedLocation): boolean {
  const isCaching = (name: string): boolean => /^(?:cache-control|expires)$/i.test(name)
  return cacheControl !== undefined || Object.keys(headers).some(isCaching)
}
