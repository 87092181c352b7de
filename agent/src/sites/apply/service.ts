/**
 * Holds the dependencies that the routes for declarative files (`raft-nginx apply`) share, and the
 * check of the sites' TLS that two of these routes run before sites are written.
 */

import { isRefusal, type Refusal, refuse } from '../../platform/http/reply.ts'
import type { Request } from '../../platform/http/route.ts'
import { errorText, type FieldError } from '../../types/field-errors.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { SiteCertificates } from '../model/sites/certificate.ts'
import { namesOf } from '../model/sites/parts.ts'
import type { TlsCheckRequest, TlsFaults } from './api-types.ts'

export const NO_SITES: Refusal = refuse(501, 'NO_KEYS', 'sites need the key-value state machine')

/** The routes' dependencies. Both are null if this agent stores no sites. */
export interface Service {
  readonly rules: RuleBook | null
  readonly certificates: SiteCertificates | null
}

function tlsFaultOf(name: string, error: FieldError): TlsFaults['faults'][number] {
  return { name, fault: errorText([error]), field: error.field }
}

/**
 * Checks that the sites can get certificates, and returns a fault for each site that cannot. For an
 * admin's request that is no preview, it also creates the ACME accounts at the CAs that the sites
 * name.
 */
export async function checkTls(
  { certificates }: Service,
  { caller, body }: Pick<Request<TlsCheckRequest>, 'caller' | 'body'>,
): Promise<TlsFaults | Refusal> {
  const rights = caller.rights()
  if (isRefusal(rights)) return rights
  if (certificates === null) return NO_SITES

  // A token that is limited to certain sites (scopes) must have the scope `site:NAME` for each name
  // and alias.
  const { unrestricted, scopes } = rights
  const uncoveredName = body.sites
    .flatMap(site => namesOf(site.name, site))
    .find(name => !unrestricted && !scopes.covers('site', name))
  if (uncoveredName !== undefined)
    return refuse(403, 'FORBIDDEN', scopes.lacking(`site:${uncoveredName}`))

  // Read the current certificates, and ask for each site what would keep it from getting one.
  await certificates.refresh()
  const faults = body.sites.flatMap(site => {
    const fault = certificates.fault(site.name, site, !unrestricted)
    return fault === null ? [] : tlsFaultOf(site.name, fault)
  })
  // The loop below creates ACME accounts at the CAs that the sites name. Only an admin may name a
  // CA, so a token with scopes skips the loop.
  if (faults.length > 0 || body.preview || !unrestricted) return { faults }
  for (const site of body.sites) {
    const fault = await certificates.prepare(site.name, site)
    if (fault !== null) return { faults: [tlsFaultOf(site.name, fault)] }
  }
  return { faults }
}
