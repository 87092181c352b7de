/**
 * Asks a CA to revoke a certificate (RFC 8555, 7.6), and stores the result. `tasks.ts` runs this
 * for each revocation that `cert revoke` or `rotate` has stored. Usually it first waits until the
 * gateways serve the replacement, so that no visitor gets a revoked certificate.
 *
 * `orderer` is the task's context: the store, the logger, the abort signal, and the queries to the
 * gateways. A revocation's `authorities` are the CAs that may have issued the certificate.
 */

import { X509Certificate } from 'node:crypto'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { pollUntil, waitFor } from '../../lib/os/wait.ts'
import { POLICIES } from '../model/gateways/policies.ts'
import { openAccount } from './accounts.ts'
import { AcmeClient } from './acme.ts'
import { AcmeProblem } from './acme-problem.ts'
import { type EdgeReport, willCatchUp } from './edges/reports.ts'
import type { OrdererContext } from './order-context.ts'
import { accountForCa, REASON_CODES } from './replacing.ts'
import { nextRetry } from './schedule.ts'
import { type CaAddress, put, type Revocation } from './store.ts'

const EDGES_WAIT_MS = 5_000
const POLL_MS = 500

export async function revoke(orderer: OrdererContext, revocation: Revocation): Promise<void> {
  const { name, fingerprint, serial } = revocation
  let failure: unknown = null
  try {
    if (revocation.isAfterRenewal) await awaitReplacement(orderer, revocation)
    await askAuthorities(orderer, revocation)
    orderer.logger.info({ name, serial }, 'a certificate was revoked')
  } catch (error) {
    if (orderer.signal.aborted) return
    failure = error
  }

  const retry = failure === null ? null : nextRetry(revocation.retry, failure)
  if (retry)
    orderer.logger.warn({ name, serial }, `a certificate was not revoked: ${retry.message}`)

  await orderer.change(({ revocations, certificates }) => {
    const current = revocations.get(fingerprint)
    if (current === undefined) return []
    // A failed revocation is normally retried. The exception is a certificate that is still stored
    // and is not renewed, such as an imported one. Its revocation ends as refused, because the
    // operator can simply run `cert revoke` again.
    const { issued, wanted } = certificates.get(name) ?? {}
    const hasEnded = retry === null || (issued?.fingerprint === fingerprint && wanted === null)
    const state = retry === null ? 'revoked' : 'refused'
    const end = { state, encryptedKey: null, endedAt: clusterClock.ms() } as const
    return [put('revocations', fingerprint, { ...current, retry, ...(hasEnded && end) })]
  })
}

/**
 * Waits until the gateways serve the replacement. It does not wait for a gateway that does not
 * respond.
 */
async function awaitReplacement(
  orderer: OrdererContext,
  { name, fingerprint }: Revocation,
): Promise<void> {
  const { store, signal } = orderer
  const read = async () => {
    const replacement = (await store.read()).certificates.get(name)?.issued?.fingerprint ?? ''
    if (replacement === fingerprint) return { isReplaced: false, behind: undefined }
    // A member is behind if it serves the old certificate, or needs a reload of nginx to serve the
    // replacement.
    const behind = (await orderer.reports()).find(
      ({ served, reload }) =>
        served.includes(fingerprint) || (reload && !served.includes(replacement)),
    )
    return { isReplaced: true, behind }
  }

  const { isReplaced, behind } = await waitFor({
    first: await read(),
    read,
    // A reload is `manual` if an operator must do it. Waiting for such a member is useless.
    waitMs: state =>
      state.behind && state.behind.reload !== 'manual' ? POLICIES.certificates.timeoutMs : 0,
    pollMs: POLL_MS,
    signal,
  })

  if (behind !== undefined)
    throw new Error(
      `${behind.node} still serves the old certificate: ${behind.problem ?? 'it is behind'}`,
    )
  if (isReplaced) await awaitEdges(orderer, name)
}

/**
 * Waits briefly until the edges serve the replacement, and then returns even if some do not. An
 * edge must not be able to block a revocation, because that edge may have been stolen.
 */
async function awaitEdges({ edgeReports, signal }: OrdererContext, name: string): Promise<void> {
  // `willCatchUp` says that an edge will get its missing certificates without an operator's help.
  const isComing = (report: EdgeReport) => willCatchUp(report) && report.lacking?.includes(name)
  const isSettled = async () => !(await edgeReports()).some(isComing)
  await pollUntil(isSettled, { timeoutMs: EDGES_WAIT_MS, pollMs: POLL_MS, signal })
}

/**
 * Tries each possible CA, with each way of signing, until one revokes the certificate.
 * @throws the first error, if none does
 */
async function askAuthorities(orderer: OrdererContext, revocation: Revocation): Promise<void> {
  const { leaf, reason, authorities } = revocation
  const payload = { certificate: new X509Certificate(leaf).raw.toString('base64url'), reason }
  const errors: unknown[] = []
  const signers = authorities.flatMap(authority => signersAt(orderer, revocation, authority))
  for (const signer of signers) {
    try {
      const acme = await signer()
      const { revokeCert } = await acme.directory()
      if (!revokeCert) throw new Error(`${acme.authority.directory} revokes no certificates`)
      await acme.post(revokeCert, payload)
      return
    } catch (error) {
      if (error instanceof AcmeProblem && error.type === 'alreadyRevoked') return
      // After a temporary failure of the only CA, signing with another key would not help.
      const isRefused = !(error instanceof AcmeProblem) || error.isFinal
      if (!isRefused && authorities.length === 1) throw error
      errors.push(error)
    }
  }
  throw errors[0]
}

/**
 * Returns the ACME clients that can sign a revocation, in the order to try: one signs with the
 * account key, and one with the certificate's key. Let's Encrypt treats a request that is signed
 * with the certificate's key as proof of a leak, and bans that key. So the certificate's key is
 * tried first only for the reason `keyCompromise`.
 */
function signersAt(
  orderer: OrdererContext,
  { fingerprint, reason }: Revocation,
  { directory, ca }: CaAddress,
): (() => Promise<AcmeClient>)[] {
  const { store, signal } = orderer
  const account = accountForCa(store.state, directory)
  // `ca` holds the root certificates that verify the CA's HTTPS server.
  const address = { ...account, ca: ca ?? account.ca }

  const withCertificateKey = async () => {
    const encrypted = (await store.read()).revocations.get(fingerprint)?.encryptedKey ?? ''
    const key = orderer.storeKey().decrypt(encrypted)
    return new AcmeClient({ authority: address, key, signal })
  }
  // If the cluster has no account at this CA, only the certificate's key can sign.
  if (account.url === null && !store.state.authorities.has(directory)) return [withCertificateKey]
  const withAccountKey = async () => (await openAccount(orderer, directory, { address })).acme
  return reason === REASON_CODES.keyCompromise
    ? [withCertificateKey, withAccountKey]
    : [withAccountKey, withCertificateKey]
}
