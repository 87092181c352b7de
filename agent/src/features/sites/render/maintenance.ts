/** A site's own maintenance page. */
import {
  directive,
  ifBlock,
  location,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import type { SiteScope } from './context.ts'
import { fixedResponse } from './fixed-response.ts'

const NAME = '@maintenance'

export function maintenanceErrorPage({ site }: SiteScope): Statements {
  return when(site.maintenance?.page, directive('error_page', 503, NAME))
}

export function maintenanceLocation({ site }: SiteScope): Statements {
  const body = site.maintenance?.page
  if (!body) return []
  return [
    location({ named: NAME }, [
      ifBlock(['$raft_rule', '!=', 'maintenance'], [directive('return', 503)]),
      ...fixedResponse({ status: 503, body, type: 'text/html; charset=utf-8' }),
    ]),
  ]
}
