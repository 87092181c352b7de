/**
 * The part of `raft-nginx explain` that predicts how a site with client certificates (mutual TLS)
 * treats a request. The predictions must match the nginx configuration that
 * sites/site/render/client-certificates.ts writes.
 *
 * The request to explain, the `Visit`, cannot carry a certificate. So the explanation only notes in
 * its `Trail` of steps that nginx may refuse the certificate, and continues as if the visitor had a
 * valid certificate.
 */
import type { Outcome } from '../model/explain.ts'
import type { Site } from '../model/sites/site.ts'
import type { Visit } from './visit.ts'
import { refused, type Trail } from './world.ts'

export const NO_CLIENT_CERTIFICATE: Outcome = refused(
  'authentication',
  403,
  'the site needs a client certificate, which cannot be sent over plain HTTP; use https://',
)

/**
 * Whether the site requires a client certificate, but the request uses plain HTTP and so cannot
 * carry a certificate.
 */
export function lacksClientCertificate({ clientCertificates }: Site, { scheme }: Visit): boolean {
  return clientCertificates !== undefined && !clientCertificates.optional && scheme === 'http'
}

/**
 * Predicts the checks of the TLS handshake, which nginx makes before any rule. Returns the refusal,
 * or null if a request with a valid certificate goes on.
 */
export function checkClientCertificate(site: Site, visit: Visit, trail: Trail): Outcome | null {
  if (site.clientCertificates === undefined || visit.scheme === 'http') return null

  const { optional } = site.clientCertificates
  // `serverName` is the name in the TLS handshake (SNI), and `host` is the name in the Host header.
  if (visit.serverName === null && !optional) {
    const text =
      'the site needs a client certificate, which it accepts only if the TLS handshake has a server name (SNI)'
    return trail.end('access', refused('authentication', 400, text))
  }
  if (visit.serverName !== null && visit.serverName !== visit.host) {
    const text = `the site has client certificates, so the handshake must name ${visit.host} too`
    return trail.end('access', refused('bad-request', 421, text))
  }

  const text = optional
    ? "nginx answers 400 to a client certificate that is not from the site's roots; visitors without a certificate are let in"
    : 'nginx answers 400 unless the visitor has a client certificate from a CA that the site trusts'
  trail.mayAnswer('access', text)
  return null
}
