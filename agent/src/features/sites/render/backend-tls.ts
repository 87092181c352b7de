/** TLS between nginx and a backend or an access service. */
import { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import { type Directive, directive } from '../../../compiler/output/directives.ts'
import { text, verbatim } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteContext } from './context.ts'
import { type Module, moduleOf } from './protocols.ts'

/** Returns no directives without TLS. */
export function backendTls(location: SiteLocation, context: SiteContext): Directive[] {
  if (!location.protocol?.endsWith('s')) return []
  return tlsDirectives(moduleOf(location), location.serverTls ?? {}, context)
}

/** @throws Error if `ca` is damaged */
export function tlsDirectives(
  module: Module,
  { name, ca, verify = true }: NonNullable<SiteLocation['serverTls']>,
  context: SiteContext,
): Directive[] {
  const own = name ?? context.names[0] ?? ''
  const directives = [
    directive(`${module}_ssl_name`, own.startsWith('*') ? '$host' : text(own)),
    directive(`${module}_ssl_server_name`, isIP(own) ? 'off' : 'on'),
    directive(`${module}_ssl_verify`, verify ? 'on' : 'off'),
  ]
  if (!verify) return directives
  const roots = ca ? context.file('pem', certificatesIn(ca)) : context.roots
  return [
    ...directives,
    directive(`${module}_ssl_verify_depth`, 5),
    directive(`${module}_ssl_trusted_certificate`, verbatim(roots)),
  ]
}

function certificatesIn(pem: string): string {
  const found = pem.match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g) ?? [pem]
  try {
    return found.map(each => `${new X509Certificate(each.replace(/^[ \t]+/gm, ''))}`).join('')
  } catch {
    throw new Error('serverTls.ca is damaged: it must be certificates as PEM')
  }
}
