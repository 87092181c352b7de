/**
 * Renders the option `maintenance.page`: the HTML that visitors get with the status 503 while a
 * site is in maintenance. The maintenance rule itself refuses the request, and sets the nginx
 * variable `$raft_rule` to `maintenance`. A 503 with any other cause does not get this page.
 */
import {
  directive,
  location,
  returnIf,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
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
      returnIf(503, '$raft_rule', '!=', 'maintenance'),
      ...fixedResponse({ status: 503, body, type: 'text/html; charset=utf-8' }),
    ]),
  ]
}
