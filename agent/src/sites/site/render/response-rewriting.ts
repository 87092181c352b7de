/**
 * Renders two options that change the responses of HTTP backends: `rewriteLocation` becomes
 * `proxy_redirect`, and `cookieFlags` becomes `proxy_cookie_flags`. For each directive, nginx
 * applies only the first line that matches, so the most specific lines come first.
 */

import { directive, type Statements } from '../../compiler/output/directives.ts'
import { text, verbatim } from '../../compiler/output/values.ts'
import type { Statement } from '../../model/rules/directives.ts'
import { attributeOf, type CookieFlag } from '../../model/sites/options/forwarding.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { nginxModuleOf } from './protocols.ts'

export function responseRewriting(location: SiteLocation): Statements {
  return nginxModuleOf(location) === 'proxy' ? [...redirects(location), ...cookies(location)] : []
}

function redirects({ rewriteLocation = {} }: SiteLocation): Statements {
  return Object.entries(rewriteLocation)
    .sort(([prefixA], [prefixB]) => prefixB.length - prefixA.length)
    .map(([from, to]) => directive('proxy_redirect', text(from), text(to)))
}

/**
 * Returns the `proxy_cookie_flags` lines. The flags under `*` apply to all cookies, so the line of
 * each named cookie repeats these flags.
 */
function cookies({ cookieFlags = {} }: SiteLocation): Statements {
  const { '*': common = [], ...named } = cookieFlags
  const lines = Object.entries(named).map(([name, own]) => flagLine(name, [...common, ...own]))
  return common.length > 0 ? [...lines, flagLine('~.', common)] : lines
}

/** Returns the line for one cookie. Of two flags for the same attribute, the later one wins. */
function flagLine(cookie: string, flags: readonly CookieFlag[]): Statement {
  const byAttribute = new Map(flags.map(flag => [attributeOf(flag), verbatim(flag)]))
  return directive('proxy_cookie_flags', verbatim(cookie), ...byAttribute.values())
}
