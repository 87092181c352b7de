/**
 * Authenticates visitors by client certificate. nginx verifies the certificate once, in the
 * handshake, with the roots of the server block that the client has named by SNI. Its variables
 * then hold that result for every server block that the connection or the session reaches.
 *
 * What must never happen: a site accepts a certificate that other roots have verified; a request
 * without a certificate reaches a location of a site that requires one.
 */
import {
  comment,
  directive,
  entry,
  ifBlock,
  map,
  type Statements,
  set,
  when,
} from '../../../compiler/output/directives.ts'
import { type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import type { SiteScope } from './context.ts'

/** nginx's default is 1. */
const INTERMEDIATES_MAX = 4
const LACKS_CERTIFICATE = ['$ssl_client_verify', '!=', 'SUCCESS'] as const

const ONLY_OUR_CHALLENGES = comment('This keeps unknown ACME challenges from the backends.')

/**
 * Returns a variable that is 1 for a certificate from a handshake that may have been with another
 * server block.
 * @param reused a regular expression for `$ssl_session_reused`
 */
function foreignCertificate(name: string, reused: string): Value {
  return variable(name, [
    map('$ssl_client_verify/$ssl_session_reused/$ssl_server_name/$host', name, [
      entry(String.raw`~*^SUCCESS/${reused}/([^/]+?)\.?/\1$`, ''),
      entry('~^SUCCESS/', 1),
    ]),
  ])
}

/**
 * The site issues no session tickets. So without a session cache, every resumed session comes from
 * another server block.
 */
const FOREIGN_OR_RESUMED = foreignCertificate('rn_other_sess', '[.]')
/**
 * A session cache also holds the site's own sessions. nginx tells them apart since 1.26.3
 * (CVE-2025-23419).
 */
const FOREIGN = foreignCertificate('rn_other_cert', '.')

export function verifyClients({ site, inherited, file }: SiteScope): Statements {
  if (site.clientCertificates === undefined) return []
  const { ca, optional } = site.clientCertificates
  const roots = verbatim(file('pem', ca))
  return [
    directive('ssl_client_certificate', roots),
    // nginx would otherwise trust the operator's roots for clients too.
    ...when(inherited.has('ssl_trusted_certificate'), directive('ssl_trusted_certificate', roots)),
    directive('ssl_verify_client', optional ? 'optional' : 'on'),
    directive('ssl_verify_depth', INTERMEDIATES_MAX),
    directive('ssl_session_tickets', 'off'),
  ]
}

/**
 * This guard runs before ACME challenges are served. A visitor who lacks a required certificate
 * gets only our own challenges: see acme-site.conf.
 */
export function foreignCertificateGuard(scope: SiteScope): Statements {
  if (scope.site.clientCertificates === undefined) return []
  return [
    comment('Refuses a client certificate from a TLS session that another server has verified.'),
    ifBlock([scope.hasSessionCache ? FOREIGN : FOREIGN_OR_RESUMED], [directive('return', 421)]),
    ...when(
      isRequired(scope),
      ifBlock(LACKS_CERTIFICATE, [ONLY_OUR_CHALLENGES, set('rn_ax', 'exempt')]),
    ),
  ]
}

/**
 * This guard runs after the redirect to HTTPS, which a plain HTTP request from a trusted proxy may
 * pass.
 */
export function missingCertificateGuard(scope: SiteScope): Statements {
  return when(isRequired(scope), ifBlock(LACKS_CERTIFICATE, [directive('return', 403)]))
}

export function certificateHeaders({ site }: SiteScope): [name: string, value: Value][] {
  if (site.clientCertificates === undefined) return []
  return [
    ['X-Client-Verify', variable('ssl_client_verify')],
    ['X-Client-Subject', variable('ssl_client_s_dn')],
  ]
}

/** Returns variables for the cache that are empty unless the visitor has a certificate. */
export function certificateCredentials({ site }: SiteScope): string {
  return site.clientCertificates === undefined ? '' : '$ssl_client_fingerprint'
}

function isRequired({ site: { clientCertificates } }: SiteScope): boolean {
  return clientCertificates !== undefined && !clientCertificates.optional
}
