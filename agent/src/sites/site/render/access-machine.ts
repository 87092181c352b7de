/**
 * What access-service.ts adds if the service is a machine. A machine may count requests, so it may
 * refuse one with 429, and is asked only once for each. nginx would ask again after every internal
 * redirect, such as that to an index file. The agent puts the status and the body of a refusal, and
 * the headers about rate limits, into headers of its response. Scripts pass them on to the visitor.
 */

import {
  FIELDS_HEADER,
  RATES_HEADER,
  REFUSAL_HEADER,
  STATUS_HEADER,
} from '../../../types/visitors.ts'
import {
  comment,
  directive,
  entry,
  ifBlock,
  map,
  returnIf,
  type Statements,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { accessMachineOf, type MachineRoute } from '../../model/sites/machines.ts'
import type { SiteScope } from './context.ts'
import { agentHeaders, passToAgent } from './machines.ts'
import { type Header, setHeaders } from './request-headers.ts'
import { digestNamedMap, namedMap, responseHeader, settableVariable } from './variables.ts'

/** The location that was asked last, and its status. */
const VERDICT = settableVariable('rn_auth_last')
const REAL_STATUS = settableVariable('rn_auth_status')
const RETRY_AFTER = settableVariable('rn_auth_retry')
const BODY = settableVariable('rn_auth_body')
const RATES = settableVariable('rn_auth_rates')

/** This variable is always empty. The script that adds the headers runs only if the machine has given some. */
const SHOW_RATES = variable('rn_auth_show', [
  directive('js_set', '$rn_add_rates', 'raft_site.more.variables.showRates'),
  map(RATES, 'rn_auth_show', [entry('', ''), entry('default', '$rn_add_rates')]),
])

/** Returns the header of the machine's response, or `saved` if the machine was not asked again. */
export function headerOrSaved(name: string, saved: Value): Value {
  return digestNamedMap('saved', variable('upstream_status'), [
    VOLATILE,
    // The variable is declared, because `nginx -t` may run without the sites that set it.
    entry('', settableVariable(saved.source.slice(1))),
    entry('default', responseHeader(name)),
  ])
}

/** @param asked the name of the location that sends the subrequest */
export function saveVerdict(asked: string, scope: SiteScope): Statements {
  return when(
    asksMachine(scope),
    directive('auth_request_set', VERDICT, template`${asked} $status`),
    directive('auth_request_set', REAL_STATUS, responseHeader(STATUS_HEADER)),
    directive('auth_request_set', RETRY_AFTER, responseHeader('Retry-After')),
    directive('auth_request_set', BODY, responseHeader(REFUSAL_HEADER)),
    directive('auth_request_set', RATES, headerOrSaved(RATES_HEADER, RATES)),
  )
}

/** `fields` has the names of `--auth-header`. */
export function askMachine(
  { name, target, fields }: MachineRoute & { readonly fields: readonly string[] },
  asked: string,
  headers: readonly Header[],
  scope: SiteScope,
): Statements {
  return [
    comment('The machine has admitted this request before an internal redirect.'),
    returnIf(204, VERDICT, '~', verbatim(`^${asked} 2`)),
    ...setHeaders('proxy', [
      ['Host', variable('host')],
      ...headers,
      ...agentHeaders(name, 'access', '', scope),
      // nginx would send no empty header.
      [FIELDS_HEADER, text(fields.join().toLowerCase() || ',')],
    ]),
    ...passToAgent(text(target), scope),
  ]
}

/** For the location that gets each 401. A browser gets the site's error page, if there is one, in place of the machine's JSON. */
export function preferErrorPages({ locations }: SiteScope): Statements {
  const statuses = new Set(locations.flatMap(({ errorPages = {} }) => Object.keys(errorPages)))
  const wantsPage = digestNamedMap('page', template`${REAL_STATUS} $http_accept`, [
    entry(`~^(?:${[...statuses].join('|')}) .*text/html`, 1),
  ])
  return when(statuses.size > 0, ifBlock([wantsPage], [directive('set', BODY, '')]))
}

/** Returns a variable that is 1 once the access service has not admitted the request. Null if the site asks no machine. */
export function machineRefusal(scope: SiteScope): Value | null {
  return asksMachine(scope)
    ? namedMap('rn_auth_failed', VERDICT, [VOLATILE, entry('~ [^2]', 1)])
    : null
}

export function rateHeaders(scope: SiteScope): Statements {
  return when(
    asksMachine(scope),
    directive('add_header', 'Retry-After', RETRY_AFTER, 'always'),
    directive('add_header', 'RateLimit', SHOW_RATES, 'always'),
  )
}

export function asksMachine({ locations }: SiteScope): boolean {
  return locations.some(accessMachineOf)
}
