/**
 * Limits what a token with scopes may do with certificates. It may change a certificate only if its
 * `site:` and `cert:` scopes cover all the names, before and after the change. CAs and their
 * accounts are shared by all sites, so it may order only from a CA that an admin has used.
 */
import type { Caller } from '../../http/permissions.ts'
import { isRefusal } from '../../http/reply.ts'
import type { Scopes } from '../../model/scopes.ts'
import type { CertificateList } from './api-types.ts'
import type { IssueRequest } from './messages.ts'
import { settingsOf } from './requests.ts'
import {
  type Certificate,
  type CertificateStore,
  recordIn,
  type State,
  type Write,
} from './store.ts'

export class Forbidden extends Error {}

/**
 * Returns the caller's scopes, or null if the caller may do everything.
 * @throws Forbidden
 */
function scopesOf(caller: Caller): Scopes | null {
  const rights = caller.rights()
  if (isRefusal(rights)) throw new Forbidden(rights.detail)
  return rights.unrestricted ? null : rights.scopes
}

function requireNames(scopes: Scopes, names: readonly string[]): void {
  const lack = scopes.lackForCertificate(names)
  if (lack !== null) throw new Forbidden(lack)
}

function namesOf(certificate: Certificate | undefined): string[] {
  if (certificate === undefined) return []
  const { name, wanted, issued } = certificate
  return [name, ...(wanted?.names ?? []), ...(issued?.names ?? [])]
}

/**
 * Checks the caller's right to order, before the leader sends anything to a CA.
 * @throws Forbidden
 */
export function checkOrder(caller: Caller, state: State, request: IssueRequest): void {
  const scopes = scopesOf(caller)
  if (scopes === null) return
  const { names = [], list, directory, email, ca, binding } = request
  const stored = state.certificates.get(names[0] ?? '')
  requireNames(scopes, [...names, ...namesOf(stored)])
  const usual = state.authorities.get(settingsOf({}, stored?.wanted?.settings, state).directory)
  const [need] =
    Object.entries({
      '--from-key': list !== undefined,
      'the first order at a CA': usual === undefined,
      'another --directory': directory !== undefined && directory !== usual?.directory,
      'another --email': email !== undefined && email !== usual?.email,
      '--directory-ca': ca !== undefined,
      '--eab-kid': binding !== undefined,
    }).find(([, isUsed]) => isUsed) ?? []
  if (need !== undefined) throw new Forbidden(scopes.lacking(`the role admin for ${need}`))
}

/**
 * Checks the records that a request is about to write. `CertificateStore.change` fails such a write unless the state is still
 * the one that was checked.
 */
export function checkedWrite(caller: Caller, store: CertificateStore, write: Write): Write {
  return operations => {
    const scopes = scopesOf(caller)
    if (scopes === null) return write(operations)
    for (const operation of operations) {
      if (recordIn('lists', operation) !== null)
        throw new Forbidden(scopes.lacking('the role admin for --from-key'))
      const written = recordIn('certificates', operation)
      if (written === null) continue
      const before = store.state.certificates.get(written.id)
      requireNames(scopes, [...namesOf(before), ...namesOf(written.record ?? undefined)])
    }
    // An order by such a token does not make its CA the default.
    return write(operations.filter(each => recordIn('authorities', each) === null))
  }
}

/**
 * Filters the list for the caller. A client token sees only the certificates that have one of its
 * names, and other roles see all.
 */
export function visibleTo(caller: Caller, list: CertificateList): CertificateList {
  const rights = caller.rights()
  if (!isRefusal(rights) && rights.role !== 'client') return list
  const certificates = list.certificates.filter(({ names }) =>
    names.some(name => !isRefusal(rights) && rights.scopes.certifies(name)),
  )
  return { certificates, gateways: list.gateways, lists: [] }
}
