/**
 * Limits what an API token with scopes may do with certificates; `routes.ts` applies these checks.
 * Such a token may change a certificate only if its `site:` and `cert:` scopes cover all the names,
 * before and after the change. CAs and their accounts are shared by all sites, so the token may
 * order only from a CA that an admin has already set up.
 */

import type { Caller } from '../../platform/http/permissions.ts'
import { isRefusal } from '../../platform/http/reply.ts'
import type { Scopes } from '../../types/scopes.ts'
import type { CertificateList } from './api-types.ts'
import type { IssueRequest } from './messages.ts'
import { orderSettingsFor } from './requests.ts'
import {
  type Certificate,
  type CertificateStore,
  decodeRecordWrite,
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

/** Throws unless the scopes cover all of these host names. */
function requireNames(scopes: Scopes, names: readonly string[]): void {
  const refusal = scopes.lackForCertificate(names)
  if (refusal !== null) throw new Forbidden(refusal)
}

/** Returns all names in a record: the requested ones, and those of the current certificate. */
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

  // The usual CA is the one that a request without options would use: the certificate's own CA, or
  // else the default CA. It is undefined if the cluster has no record of that CA yet.
  const usualCa = state.authorities.get(
    orderSettingsFor({}, stored?.wanted?.settings, state).directory,
  )
  const adminOnly = {
    '--from-key': list !== undefined,
    'the first order at a CA': usualCa === undefined,
    'another --directory': directory !== undefined && directory !== usualCa?.directory,
    'another --email': email !== undefined && email !== usualCa?.email,
    '--directory-ca': ca !== undefined,
    '--eab-kid': binding !== undefined,
  }
  const [usedOption] = Object.entries(adminOnly).find(([, isUsed]) => isUsed) ?? []
  // `scopes.lacking` builds the error message for a token that lacks a right.
  if (usedOption !== undefined)
    throw new Forbidden(scopes.lacking(`the role admin for ${usedOption}`))
}

/**
 * Wraps `write`, so that it throws `Forbidden` for a record outside the caller's scopes. The check
 * cannot be outdated, because `CertificateStore.change` fails the write if the state has changed.
 */
export function withScopeCheck(caller: Caller, store: CertificateStore, write: Write): Write {
  return operations => {
    const scopes = scopesOf(caller)
    if (scopes === null) return write(operations)
    for (const operation of operations) {
      // A `lists` record is the request of `--from-key`: a key of the store that lists host names.
      if (decodeRecordWrite('lists', operation) !== null)
        throw new Forbidden(scopes.lacking('the role admin for --from-key'))
      const written = decodeRecordWrite('certificates', operation)
      if (written === null) continue
      const before = store.state.certificates.get(written.id)
      requireNames(scopes, [...namesOf(before), ...namesOf(written.record ?? undefined)])
    }

    // The CA that was used last becomes the cluster's default. A token with scopes must not change
    // that default, so the write of the CA's record (in `authorities`) is dropped.
    return write(
      operations.filter(operation => decodeRecordWrite('authorities', operation) === null),
    )
  }
}

/**
 * Filters the list for the caller. A token with the role `client` sees only the certificates with a
 * name that its scopes cover. Other roles see all certificates.
 */
export function listVisibleTo(caller: Caller, list: CertificateList): CertificateList {
  const rights = caller.rights()
  if (!isRefusal(rights) && rights.role !== 'client') return list
  const certificates = list.certificates.filter(({ names }) =>
    names.some(name => !isRefusal(rights) && rights.scopes.certifies(name)),
  )
  return { certificates, gateways: list.gateways, lists: [] }
}
