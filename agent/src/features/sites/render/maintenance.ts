/** A site's own maintenance page. It is part of the configuration, so it needs no file, and responds to every method. */
import {
  block,
  directive,
  ifBlock,
  location,
  type Statements,
  set,
  when,
} from '../../../compiler/output/directives.ts'
import { template } from '../../../compiler/output/values.ts'
import type { SiteScope } from './context.ts'

const NAME = '@maintenance'
/** Each must fit into one word, and escaping makes a character up to 8 bytes. */
const PAGE_PART = /.{1,480}/gsu

export function maintenanceErrorPage({ site }: SiteScope): Statements {
  return when(site.maintenance?.page, directive('error_page', 503, NAME))
}

export function maintenanceLocation({ site }: SiteScope): Statements {
  const page = site.maintenance?.page
  if (!page) return []
  const parts = page.replaceAll('\0', '').match(PAGE_PART) ?? []
  return [
    location({ named: NAME }, [
      ifBlock(['$raft_rule', '!=', 'maintenance'], [directive('return', 503)]),
      block('types', [], []),
      directive('default_type', 'text/html; charset=utf-8'),
      set('raft_key', ''),
      ...parts.map(part => set('raft_key', template`\${raft_key}${part}`)),
      directive('return', 503, '$raft_key'),
    ]),
  ]
}
