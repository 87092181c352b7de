/**
 * Implements `cert revoke`. The command stores the request, and polls until the CA has revoked the
 * certificate. If the cluster renews that certificate, the command also waits until the gateways
 * serve its replacement. Without `--now`, the cluster replaces the certificate first, and revokes
 * the old one afterwards.
 */

import { did, reportChange } from '../../../cli/changes.ts'
import { CommandError, failure, unsettled } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { pollUntil } from '../../../lib/os/wait.ts'
import type { CertificateList, RevokedName } from '../api-types.ts'
import { type RevokeRequest, revokeRequest } from '../messages.ts'
import {
  awaitServed,
  fetchList,
  fetchListForName,
  POLL_MS,
  postChange,
  requireActiveOnGateways,
  type WaitOptions,
} from './cluster.ts'
import { readCertificates } from './input-files.ts'
import { parseOrFail, requireCertificate } from './preview.ts'

/** The command's options. `directoryCa` is a file with the root certificate of a private CA. */
interface RevokeOptions extends WaitOptions, Pick<RevokeRequest, 'reason' | 'now' | 'directory'> {
  readonly directoryCa?: string
}

export async function revoke(
  context: Context,
  name: string,
  options: RevokeOptions,
): Promise<void> {
  const { wait, within, directoryCa, ...rest } = options
  const ca = directoryCa && (await readCertificates(directoryCa))
  const request = parseOrFail(revokeRequest, { name, ...rest, ca })
  if (context.preview) return preview(context, request)

  // The reply has the name and the serial number of the certificate to revoke.
  const toRevoke = await postChange<RevokedName>(context, 'revoke', request)
  if (!wait) {
    const line = `the revocation of ${titleOf(toRevoke)} has begun: see "raft-nginx cert list"`
    return reportChange(context, { summary: [line], json: toRevoke })
  }

  const listOnceRevoked = async (): Promise<CertificateList | null> => {
    const list = await fetchListForName(context, toRevoke.name)
    return list !== null && isRevoked(list, toRevoke, options.now === true) ? list : null
  }
  const after = await pollUntil(listOnceRevoked, { timeoutMs: within, pollMs: POLL_MS })
  if (!after) throw unsettled(`${titleOf(toRevoke)} is not revoked yet: see "raft-nginx cert list"`)
  const [certificate] = after.certificates
  const revoked = `${did(context, 'revoke')} ${titleOf(toRevoke)}`
  // A certificate without an ACME directory, such as an imported one, is not renewed, so no
  // replacement will come.
  if (!certificate?.directory) {
    reportChange(context, { summary: [revoked], json: { ...toRevoke, replacement: null } })
    if (certificate?.serial === toRevoke.serial)
      context.stderr.write(`warning: ${stillServedText(name)}\n`)
    return
  }

  const list = await awaitServed(context, toRevoke.name, { wait, within }).catch(error => {
    if (!(error instanceof CommandError)) throw error
    throw new CommandError(error.exitCode, `${revoked}, but ${error.message}`, null)
  })
  const replacement = list.certificates[0]?.serial
  const replaced = `${did(context, 'order')} a new certificate and private key for ${toRevoke.name} (serial ${replacement})`
  reportChange(context, { summary: [replaced, revoked], json: { ...toRevoke, replacement } })
  requireActiveOnGateways(list)
}

async function preview(context: Context, { name, now: isImmediate }: RevokeRequest): Promise<void> {
  const { serial, state, directory } = requireCertificate(await fetchList(context), name)
  if (serial === null || state === 'expired') {
    throw failure(`${name} has no valid certificate: there is nothing to revoke`)
  }
  const revoked = `${did(context, 'revoke')} ${titleOf({ name, serial })}`
  const replaced = `${did(context, 'order')} a new certificate and private key for ${name}`
  const steps = isImmediate ? [revoked, replaced] : [replaced, revoked]
  reportChange(context, { summary: directory === null ? [revoked, stillServedText(name)] : steps })
}

/**
 * Whether the revocation has succeeded. False means that it is still under way.
 * @throws CommandError if the revocation has failed, or if the renewal that it waits for has failed
 */
function isRevoked(list: CertificateList, toRevoke: RevokedName, isImmediate: boolean): boolean {
  const { state, error } = list.revocations?.find(({ serial }) => serial === toRevoke.serial) ?? {}
  if (state === 'revoked') return true

  const [certificate] = list.certificates
  const isStillStored = certificate?.serial === toRevoke.serial
  const notRevoked = `${titleOf(toRevoke)} is ${certificate?.serial && !isStillStored ? 'replaced, but ' : ''}not revoked`
  if (error) {
    const next = state === 'waiting' ? 'The cluster keeps trying.' : 'Name its CA with --directory.'
    throw failure(`${notRevoked}: ${error}\n${next}`)
  }

  // Without `--now`, the revocation waits for a replacement. If the old certificate is still stored
  // and no order is running, the order of the replacement has failed.
  if (isImmediate || !isStillStored || !certificate.directory || certificate.ordering) return false
  throw failure(
    `${notRevoked}, because it has no replacement yet: ${certificate.error}\nThe cluster tries again at ${certificate.nextOrder}, and then revokes it. To revoke it at once, add --now.`,
  )
}

function titleOf({ name, serial }: RevokedName): string {
  return `the certificate ${name} (serial ${serial})`
}

function stillServedText(name: string): string {
  return `${name} is not renewed, so visitors get the revoked certificate until you run "raft-nginx cert add", "cert import" or "cert remove"`
}
