/**
 * Renders the directives for TLS between visitors and a site: its certificate, the protocol
 * versions and ciphers, and the redirect from HTTP to HTTPS. Where the operator's `http {}`
 * (`inherited`) sets versions or ciphers, that setting is kept.
 */

import {
  type Directive,
  directive,
  entry,
  ifBlock,
  include,
  type Statements,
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
