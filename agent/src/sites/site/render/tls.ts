/**
 * Renders the directives for TLS between visitors and a site: its certificate, the protocol
 * versions and ciphers, and the redirect from HTTP to HTTPS. Where the operator's `http {}`
 * (`inherited`) sets versions or ciphers, that setting is kept.
 */

import {
  comment,
  type Directive,
  directive,
  entry,
  ifBlock,
  include,
  returnIf,
  type Statements,
  set,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { COMPILED_LINK } from '../../model/rules/compiled.ts'
import { defaultsOf } from '../../model/sites/options/defaults.ts'
import { isForwarded, type Ports } from '../../model/sites/ports.ts'
import { includeSnippet, type SiteContext, type SiteScope } from './context.ts'
import { namedMap } from './variables.ts'

/** The ciphers for TLS 1.2. TLS 1.0 and 1.1 cannot use any of these ciphers. */
export const CIPHERS = ['AES128-GCM-SHA256', 'AES256-GCM-SHA384', 'CHACHA20-POLY1305'].flatMap(
  cipher => [`ECDHE-ECDSA-${cipher}`, `ECDHE-RSA-${cipher}`],
)
/**
 * For clients that have only ciphers with CBC, such as Java 7 and Safari 8. It has forward secrecy,
 * and no SHA-1.
 */
const CBC_CIPHERS = ['ECDHE-ECDSA-AES128-SHA256', 'ECDHE-RSA-AES128-SHA256']

export const REJECT_HANDSHAKE = directive('ssl_reject_handshake', 'on')

/**
 * Returns the `include` that gives a server block its certificate.
 * @param folder the name of the site's folder below the compiled `certificates/`. Without a folder,
 * a snippet chooses the certificate by the name that the client sends (SNI).
 */
export function certificateDirective(folder: string | undefined): Directive {
  if (folder === undefined) return includeSnippet('certificates')
  return include(`${COMPILED_LINK}/certificates/${folder}/*.conf`)
}

export function tlsVersions(inherited: { has(name: string): boolean }): Statements {
  return when(!inherited.has('ssl_protocols'), directive('ssl_protocols', 'TLSv1.2', 'TLSv1.3'))
}

/**
 * Returns the ciphers of Mozilla's intermediate profile, and one with CBC. A site with the defaults
 * of 1.3 keeps nginx's default ciphers, because its visitors may need them.
 */
export function tlsCiphers({ site, inherited, defaults }: SiteScope): Statements {
  // A site without TLS gets the line too if it uses the shared files of common directives
  // (`defaults`, not to be confused with `site.defaults`). The line has no effect there, but a site
  // can include a shared file only if it has every line of that file, and this line is one of them.
  const isWanted =
    defaultsOf(site) === '1.4' && (site.tls !== 'off' || defaults) && !inherited.has('ssl_ciphers')
  return when(isWanted, directive('ssl_ciphers', verbatim([...CIPHERS, ...CBC_CIPHERS].join(':'))))
}

/**
 * Returns the port for the redirect to HTTPS, such as `:8443`. Visitors may reach the gateway
 * through forwarded ports, as with `docker run -p 443:8143`. In that case, the redirect has a port
 * only if the visitor's request has named a port.
 */
export function httpsPortOf(ports: Ports): Value {
  const port = text(`:${ports.https}`)
  if (isForwarded(ports))
    return namedMap('rn_https_port', variable('http_host'), [entry('~:[0-9]+$', port)])
  return ports.https === 443 ? text('') : port
}

/** Redirects plain HTTP to HTTPS. ACME challenges are served before these lines run. */
export function httpsRedirect({ httpsPort }: SiteContext): Statements {
  if (httpsPort === null) return []
  const target = template`https://$host${httpsPort}$request_uri`
  return [ifBlock(['$raft_scheme', '=', 'http'], [directive('return', 308, target)])]
}

// Renders the option `clientCertificates` (mutual TLS) for a site's server block.
//
// nginx verifies a client certificate only once, in the handshake, with the roots of the server
// block that the client has named by SNI. The client can then send a request with another `Host` on
// the same connection, or resume the TLS session for another name. The other server block still
// sees `$ssl_client_verify` as SUCCESS. So besides `ssl_verify_client`, a site needs "guards": `if`
// blocks that refuse such requests. A certificate is "foreign" if another server block has verified
// it.
//
// What must never happen: a site accepts a certificate that other roots have verified; a request
// without a certificate reaches a location of a site that requires one.

/** The value of `ssl_verify_depth`. nginx's default of 1 is too low for many CAs. */
const INTERMEDIATES_MAX = 4
const LACKS_CERTIFICATE = ['$ssl_client_verify', '!=', 'SUCCESS'] as const

const ONLY_OUR_CHALLENGES = comment('This keeps unknown ACME challenges from the backends.')

/**
 * Returns a variable that is 1 if another server block may have verified the client's certificate.
 * A verified certificate counts as this site's only if the name in the handshake (SNI) equals the
 * request's host, and `$ssl_session_reused` matches `reused`.
 * @param reused a regular expression; `$ssl_session_reused` is `r` for a resumed session, and `.`
 * for a new one
 */
function foreignCertificate(name: string, reused: string): Value {
  const subject = template`$ssl_client_verify/$ssl_session_reused/$ssl_server_name/$host`
  return namedMap(name, subject, [
    entry(String.raw`~*^SUCCESS/${reused}/([^/]+?)\.?/\1$`, ''),
    entry('~^SUCCESS/', 1),
  ])
}

/**
 * Detects a foreign certificate if nginx has no TLS session cache. Every resumed session then
 * counts as foreign: the site issues no session tickets, so the session must come from another
 * server block.
 */
const FOREIGN_OR_RESUMED = foreignCertificate('rn_other_sess', '[.]')
/**
 * Detects a foreign certificate if nginx has a TLS session cache. Resumed sessions are then
 * accepted, because the cache also holds the site's own sessions. nginx 1.26.3 and later refuse to
 * resume a session from another server block (CVE-2025-23419).
 */
const FOREIGN = foreignCertificate('rn_other_cert', '.')

/** Returns the `ssl_*` lines that make nginx ask for a certificate and verify it. */
export function verifyClients({ site, inherited, file }: SiteScope): Statements {
  if (site.clientCertificates === undefined) return []
  const { ca, optional } = site.clientCertificates
  // `file` adds a file with this content to the output, and returns its path. `inherited` has the
  // directives of the operator's `http {}`.
  const roots = verbatim(file('pem', ca))
  return [
    directive('ssl_client_certificate', roots),
    // nginx also accepts client certificates from the roots in `ssl_trusted_certificate`. So the
    // operator's value of that directive is replaced.
    ...when(inherited.has('ssl_trusted_certificate'), directive('ssl_trusted_certificate', roots)),
    directive('ssl_verify_client', optional ? 'optional' : 'on'),
    directive('ssl_verify_depth', INTERMEDIATES_MAX),
    directive('ssl_session_tickets', 'off'),
  ]
}

/**
 * Responds with 421 if another server block has verified the certificate.
 *
 * These lines also handle ACME challenges, which must work without a client certificate because the
 * CA has none. If a required certificate is missing, the lines set `$rn_ax`. The snippet
 * acme-site.conf, which runs later, then serves the cluster's own challenges, but passes no other
 * challenge on to the backends.
 */
export function foreignCertificateGuard(scope: SiteScope): Statements {
  if (scope.site.clientCertificates === undefined) return []
  return [
    comment('Refuses a client certificate from a TLS session that another server has verified.'),
    returnIf(421, scope.hasSessionCache ? FOREIGN : FOREIGN_OR_RESUMED),
    ...when(
      isRequired(scope),
      ifBlock(LACKS_CERTIFICATE, [ONLY_OUR_CHALLENGES, set('rn_ax', 'exempt')]),
    ),
  ]
}

/**
 * Responds with 403 if the site requires a certificate and the request has none. This guard is for
 * plain HTTP, to which `ssl_verify_client` does not apply. The redirect to HTTPS is not enough,
 * because it is skipped if a trusted proxy reports that the visitor has already used HTTPS.
 */
export function missingCertificateGuard(scope: SiteScope): Statements {
  return when(isRequired(scope), returnIf(403, ...LACKS_CERTIFICATE))
}

/** Returns the request headers that tell backends about the visitor's certificate. */
export function certificateHeaders({ site }: SiteScope): [name: string, value: Value][] {
  if (site.clientCertificates === undefined) return []
  return [
    ['X-Client-Verify', variable('ssl_client_verify')],
    ['X-Client-Subject', variable('ssl_client_s_dn')],
  ]
}

/**
 * Returns the name of an nginx variable that is not empty if the visitor has a client certificate.
 * cache.ts counts that variable among the visitor's credentials.
 */
export function certificateCredentials({ site }: SiteScope): string {
  return site.clientCertificates === undefined ? '' : '$ssl_client_fingerprint'
}

function isRequired({ site: { clientCertificates } }: SiteScope): boolean {
  return clientCertificates !== undefined && !clientCertificates.optional
}
