/** Warns of nginx's variables in a site. Users' text stays text, which surprises whoever comes from an nginx file. */
import { locationsOf } from '../../model/sites/parts.ts'
import type { Site } from '../../model/sites/site.ts'

const VARIABLE =
  /\$\{?(?:(?:http|upstream|ssl|arg|cookie|remote|request|server|proxy)_\w+|host|scheme|uri|args|is_args|query_string|connection_upgrade)\b/

export function variableWarnings(site: Site | null): string[] {
  const warnings = locationsOf(site ?? {}).flatMap(([, { redirect, headers, requestHeaders }]) => [
    ...warningsFor('the redirect', redirect, 'keepPath (--keep-path) appends the path'),
    ...Object.entries(headers ?? {}).flatMap(([name, value]) =>
      warningsFor(`the header ${name}`, value),
    ),
    ...Object.entries(requestHeaders ?? {}).flatMap(([name, value]) =>
      warningsFor(
        `the request header ${name}`,
        value,
        'the forwarding headers are set automatically, and requestHeadersFrom (--request-header-from) offers other values',
      ),
    ),
  ])
  return [...new Set(warnings)]
}

function warningsFor(subject: string, text = '', remedy?: string): string[] {
  const [variable] = VARIABLE.exec(text) ?? []
  if (variable === undefined) return []
  const warning = `${subject} has the text ${variable.replace('{', '')}, which is not replaced: site options do not support nginx variables`
  return [remedy === undefined ? warning : `${warning}; ${remedy}`]
}
