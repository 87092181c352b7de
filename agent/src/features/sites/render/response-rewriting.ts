/**
 * Changes the backends' redirects and cookies. For each directive, nginx applies the first line
 * that matches.
 */
import { directive, type Statements } from '../../../compiler/output/directives.ts'
import { text, verbatim } from '../../../compiler/output/values.ts'
import { attributeOf, type CookieFlag } from '../../../model/sites/options/forwarding.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { moduleOf } from './protocols.ts'

export function responseRewriting(location: SiteLocation): Statements {
  return moduleOf(location) === 'proxy' ? [...redirects(location), ...cookies(location)] : []
}

function redirects({ rewriteLocation = {} }: SiteLocation): Statements {
  return Object.entries(rewriteLocation)
    .sort(([one], [other]) => other.length - one.length)
    .map(([from, to]) => directive('proxy_redirect', text(from), text(to)))
}

function cookies({ cookieFlags = {} }: SiteLocation): Statements {
  const { '*': common = [], ...named } = cookieFlags
  const lines = Object.entries(named).map(([name, own]) => flagLine(name, [...common, ...own]))
  return common.length > 0 ? [...lines, flagLine('~.', common)] : lines
}

/** The last flag for each attribute wins. */
function flagLine(cookie: string, flags: readonly CookieFlag[]): Statements[number] {
  const byAttribute = new Map(flags.map(flag => [attributeOf(flag), verbatim(flag)]))
  return directive('proxy_cookie_flags', verbatim(cookie), ...byAttribute.values())
}
