/**
 * Renders the directives for TLS from nginx to a backend or a login service (option `serverTls`):
 * the name that nginx sends by SNI, and how it verifies the backend's certificate.
 */
import { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import { type Directive, directive } from '../../compiler/output/directives.ts'
import { text, verbatim } from '../../compiler/output/values.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import type { SiteContext } from './context.ts'
import { type NginxModule, nginxModuleOf } from './protocols.ts'

/** Returns the TLS directives of a location, or none unless its protocol is `https` or `grpcs`. */
export function backendTls(location: SiteLocation, context: SiteContext): Directive[] {
  if (!location.protocol?.endsWith('s')) return []
  return tlsDirectives(nginxModuleOf(location), location.serverTls ?? {}, context)
}

/**
 * Returns the `proxy_ssl_*` or `grpc_ssl_*` lines. By default, the backend's certificate must be
 * for the site's first name, and is verified with the host's trusted roots.
 * @throws Error if `ca` is damaged
 */
export function tlsDirectives(
  module: NginxModule,
  { name, ca, verify = true }: NonNullable<SiteLocation['serverTls']>,
  context: SiteContext,
): Directive[] {
  const serverName = name ?? context.names[0] ?? ''
  const directives = [
    directive(`${module}_ssl_name`, serverName.startsWith('*') ? '$host' : text(serverName)),
    directive(`${module}_ssl_server_name`, isIP(serverName) ? 'off' : 'on'),
    directive(`${module}_ssl_verify`, verify ? 'on' : 'off'),
  ]
  if (!verify) return directives

  // `context.file` adds a file with this content to the output, and returns its path.
  // `context.roots` is the path of the host's trusted roots.
  const roots = ca ? context.file('pem', certificatesIn(ca)) : context.roots
  return [
    ...directives,
    directive(`${module}_ssl_verify_depth`, 5),
    directive(`${module}_ssl_trusted_certificate`, verbatim(roots)),
  ]
}

/**
 * Returns only the certificates of a PEM text, without any other text. Throws if one is damaged.
 */
function certificatesIn(pem: string): string {
  const certificates = pem.match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g) ?? [
    pem,
  ]
  try {
    return certificates
      .map(certificate => `${new X509Certificate(certificate.replace(/^[ \t]+/gm, ''))}`)
      .join('')
  } catch {
    throw new Error('serverTls.ca is damaged: it must be certificates as PEM')
  }
}
