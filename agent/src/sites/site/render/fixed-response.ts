/**
 * Renders a response whose text is part of the configuration, for the option `respond` and for the
 * maintenance page. It needs no file, and nginx sends it for every method.
 */

import { block, directive, type Statements, set } from '../../compiler/output/directives.ts'
import { template, verbatim } from '../../compiler/output/values.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'

/**
 * Matches one part of the body. Each part must fit into one argument of a directive, which nginx
 * limits to 4 kB. After escaping, a character takes up to 12 bytes, so 320 characters always fit.
 */
const BODY_PART = /.{1,320}/gsu

export function fixedResponse(response: NonNullable<SiteLocation['respond']>): Statements {
  const { status, body, type = 'text/plain; charset=utf-8' } = response
  if (body === undefined) return [directive('return', status)]

  // The `set` lines join the parts again in `$raft_key`, a variable of our snippets that is free
  // for temporary use. With the empty `types` block, nginx uses `default_type` whatever the URL's
  // extension is.
  const parts = body.replaceAll('\0', '').match(BODY_PART) ?? []
  return [
    block('types', [], []),
    directive('default_type', verbatim(type)),
    set('raft_key', ''),
    ...parts.map(part => set('raft_key', template`\${raft_key}${part}`)),
    directive('return', status, '$raft_key'),
  ]
}
