/**
 * Explains a site's client certificates. It mirrors features/sites/render/client-certificates.ts. A
 * query cannot include a certificate.
 */
import type { Outcome } from '../../model/explain.ts'
import type { Site } from '../../model/sites/site.ts'
import type { Visit } from './visit.ts'
import { refused, type Trail } from './world.ts'

export const NO_CLIENT_CERTIFICATE: Outcome = refused(
  'authentication',
  403,
  'the site needs a client certificate, which cannot be sent over plain HTTP; use https://',
)

/** Whether the site needs a certificate that this request cannot have. */
export function lacksClientCertificate({ clientCertificates }: Site, { scheme }: Visit): boolean {
  return clientCertificates !== undefined && !clientCertificates.optional && scheme === 'http'
}

/** What nginx decides before any rule. Null: the request goes on, if it has a valid certificate. */
export function checkClientCertificate(site: Site, visit: Visit, trail: Trail): Outcome | null {
  if (site.clientCertificates === undefined || visit.scheme === 'http') return null
  const { optional } = site.clientCertificates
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
  trail.note('access', text, { effect: 'may-answer' })
  return null
}
