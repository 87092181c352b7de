/**
 * Implements `--preview` for `cert add`, `import`, `renew` and `remove`. A preview prints what
 * would change, and stores nothing. It also repeats the leader's checks, but only those checks that
 * need nothing except the list of certificates. It contacts no CA.
 *
 * In the list of certificates, `serial` is null until a certificate is issued. `directory` is the
 * URL of the CA that renews the certificate, or null if it is not renewed.
 */

import type { z } from 'zod'
import { did, reportChange } from '../../../cli/changes.ts'
import { failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { ownScopes } from '../../../cli/own-scopes.ts'
import { normalName } from '../../model/host-names.ts'
import type { CertificateInfo, CertificateList, RemovedName } from '../api-types.ts'
import {
  issueRequest,
  noSuchKeyText,
  notFollowedText,
  notRenewedText,
  type RemoveRequest,
} from '../messages.ts'
import { parseNameList } from '../name-lists.ts'
import type { KeyPair } from '../pem.ts'
import { isStaging } from '../staging.ts'
import { importText, orderText } from './list-text.ts'

/** @throws CommandError if there is no such certificate */
export function requireCertificate(
  { certificates }: CertificateList,
  name: string,
): CertificateInfo {
  const found = certificates.find(certificate => certificate.name === normalName(name))
  if (found === undefined)
    throw failure(`there is no certificate ${name}: see "raft-nginx cert list"`)
  return found
}

/**
 * Refuses a change that the scopes of the command's token do not cover.
 * @param names the host names, of which the first identifies the certificate; empty for
 * `--from-key`
 */
export async function checkScopes(
  context: Context,
  certificates: readonly CertificateInfo[],
  names: readonly string[],
): Promise<void> {
  const given = names.map(name => normalName(name) ?? name)
  const stored = certificates.find(({ name }) => name === given[0])?.names ?? []
  const scopes = await ownScopes(context)
  // `scopes` is null unless the command has a token with scopes. `lacking` and `lackForCertificate`
  // return an error message if the token does not allow the change.
  const refusal =
    given.length === 0
      ? scopes?.lacking('the role admin for --from-key')
      : scopes?.lackForCertificate([...given, ...stored])
  if (refusal) throw failure(refusal)
}

/** Prints what `cert add` would do with this request. */
export async function previewIssue(
  context: Context,
  { certificates }: CertificateList,
  request: object,
): Promise<void> {
  const { names = [], list: listKey, directory } = parseOrFail(issueRequest, request)
  await checkScopes(context, certificates, names)

  // `listKey` is the argument of `--from-key`: a key of the store whose value lists host names.
  if (listKey !== undefined) {
    const entry = await context.client.withKeys(listKey, keys => keys.get(listKey))
    if (entry === null) throw failure(noSuchKeyText(listKey))
    const [fault] = parseNameList(Buffer.from(entry.bytes)).faults
    if (fault !== undefined) throw failure(`${listKey}: ${fault}`)
    const line = `${did(context, 'order')} certificates for the names in the key ${listKey}, from now on`
    return reportChange(context, { summary: [line], json: { list: listKey } })
  }

  const old = certificates.find(({ name }) => name === names[0])
  // A staging CA is a test CA that browsers do not trust. A "live" certificate is valid, and is
  // renewed by a CA that is not a staging CA.
  const isLive =
    old?.serial && old.state !== 'expired' && old.directory && !isStaging(old.directory)
  if (isStaging(directory ?? '') && isLive) {
    throw failure(`a staging CA must not replace the live certificate ${old.name}: add --trial`)
  }

  const hasCertificate =
    old?.serial &&
    old.directory !== null &&
    old.directory === (directory ?? old.directory) &&
    old.names.join() === names.join()
  const line = hasCertificate
    ? `${did(context, 'set')} the options of ${old.name}, which has a certificate for these names`
    : orderText(context, names, old)
  reportChange(context, { summary: [line], json: { names } })
}

export function previewImport(
  context: Context,
  certificates: readonly CertificateInfo[],
  { names, serial, notAfter }: KeyPair,
): void {
  const expires = new Date(notAfter).toISOString()
  // An import replaces the stored certificate that has the same first name. If there is none, it
  // replaces a certificate whose names are all in the imported one.
  const old =
    certificates.find(({ name }) => name === names[0]) ??
    certificates.find(
      stored => stored.serial !== null && stored.names.every(name => names.includes(name)),
    )
  const summary = [importText(context, old, { names, serial, expires })]
  reportChange(context, { summary, json: { names, expires } })
}

/** Refuses to renew a certificate that the cluster does not order from a CA. */
export function checkRenewal(list: CertificateList, name: string): void {
  if (requireCertificate(list, name).directory !== null) return
  throw failure(notRenewedText(name))
}

/** Returns the response that the leader would give to `cert remove`. */
export function previewRemoval(
  stored: CertificateList,
  { name = '', list: listKey }: RemoveRequest,
): RemovedName {
  if (listKey === undefined) {
    const removed = requireCertificate(stored, name)
    // Removing the last issued certificate makes the cluster replace its ACME account key, and
    // usually the key that encrypts private keys.
    const issued = stored.certificates.filter(({ serial }) => serial !== null)
    const isLast = issued.length === 1 && issued[0] === removed
    return { name: removed.name, replacesKeys: isLast }
  }
  if (stored.lists.some(({ key }) => key === listKey)) return { name: listKey }
  throw failure(notFollowedText(listKey))
}

/** Checks a request against its schema, and turns each violation into a line of the error. */
export function parseOrFail<Value>(schema: z.ZodType<Value>, value: unknown): Value {
  const result = schema.safeParse(value)
  if (result.success) return result.data
  const lines = result.error.issues.map(({ path, message }) => `${path.join('.')}: ${message}`)
  throw failure(lines.join('\n'))
}
