/** The `server` block of one site. */

import {
  BLANK_LINE,
  directive,
  include,
  type Statements,
  set,
  slot,
} from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import { COMPILED_LINK } from '../../../model/rules/compiled.ts'
import { resolveLocations } from '../../../model/sites/locations.ts'
import { SITE_VARIABLE } from '../../../model/sites/own-rules.ts'
import type { Site } from '../../../model/sites/site.ts'
import { accessDirectives } from './access.ts'
import { accessLogs } from './access-log.ts'
import { serviceLocations } from './access-service.ts'
import {
  foreignCertificateGuard,
  missingCertificateGuard,
  verifyClients,
} from './client-certificates.ts'
import { limitVariables } from './connection-limit.ts'
import { type SiteContext, type SiteScope, snippet } from './context.ts'
import { siteCors } from './cors.ts'
import { errorLocations, serverErrorPages } from './error-pages.ts'
import { fileTypes } from './file-types.ts'
import { acceptedHeaders, longNameGuards } from './header-names.ts'
import { locationBlocks } from './locations.ts'
import { maintenanceLocation } from './maintenance.ts'
import { pathLengthGuard } from './matchers.ts'
import { probeLocation, probeRewrite } from './probe.ts'
import { proxyDefaults } from './proxy.ts'
import { Settings } from './settings.ts'
import { spellingGuards } from './spellings.ts'
import { httpsRedirect } from './tls.ts'

/** What is between the braces. @throws Error with a message for the operator */
export function serverDirectives(site: Site, context: SiteContext): Statements {
  const scope: SiteScope = { ...context, site, locations: resolveLocations(site) }
  const settings = new Settings(scope)
  return [
    ...scope.listen,
    ...verifyClients(scope),
    directive('server_name', ...scope.names.map(verbatim)),
    BLANK_LINE,
    ...beforeLocations(scope),
    BLANK_LINE,
    directive('absolute_redirect', 'off'),
    ...acceptedHeaders(scope, site.tls !== 'off'),
    ...serverErrorPages(scope),
    ...accessDirectives(scope.locations[0].access, undefined, scope),
    ...fileTypes(scope),
    ...proxyDefaults(scope),
    ...settings.ofServer,
    ...locationBlocks(scope, settings),
    ...serviceLocations(scope),
    ...errorLocations(scope),
    ...maintenanceLocation(scope),
    ...probeLocation(scope),
  ]
}

/** Otherwise the server applies the rules as one of the operator's does. Its own checks leave hits to the traffic log. */
export function hasOwnChecks({ isGenerated, hasTraffic, hasSiteSnippets }: SiteContext): boolean {
  return isGenerated && hasTraffic && hasSiteSnippets
}

/** compiler/rules/site-checks.ts fills the slot. The rest is as in rules.conf. */
function ownChecks(id: string): Statements {
  return [
    slot(`checks ${id}`),
    snippet('rules-answer'),
    snippet('rules-pools-server'),
    include(`${COMPILED_LINK}/server*.conf`),
  ]
}

/** nginx runs these in order, before it chooses a location. */
function beforeLocations(scope: SiteScope): Statements {
  const [id = ''] = scope.names
  return [
    ...probeRewrite(scope),
    set(SITE_VARIABLE, verbatim(id)),
    slot(`site ${id}`),
    ...siteCors(scope),
    ...(hasOwnChecks(scope) ? ownChecks(id) : [snippet('rules')]),
    ...accessLogs(scope),
    ...limitVariables(scope),
    ...longNameGuards(scope),
    ...pathLengthGuard(scope),
    ...foreignCertificateGuard(scope),
    // nginx skips a pattern that matches no file. So it still accepts this server if the host goes back to 1.2.0.
    snippet(scope.hasSiteSnippets ? 'acme-site*' : 'acme-challenge'),
    ...httpsRedirect(scope),
    ...missingCertificateGuard(scope),
    ...spellingGuards(scope),
  ]
}
