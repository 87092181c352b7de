/** Asks a CA to revoke a certificate (RFC 8555, 7.6), and stores the result. */
import { X509Certificate } from 'node:crypto'
import { POLICIES } from '../../model/gateways/policies.ts'
import { waitFor } from '../../platform/wait.ts'
import { openAccount } from './accounts.ts'
import { Acme } from './acme.ts'
import { AcmeProblem } from './acme-problem.ts'
import { isComing } from './edges/reports.ts'
import type { Orderer } from './order-context.ts'
import { accountAt, REASON_CODES } from './replacing.ts'
import { nextRetry } from './schedule.ts'
import { type CaAddress, put, type Revocation } from './store.ts'

const EDGES_MS = 5_000
const POLL_MS = 500

export async function revoke(orderer: Orderer, revocation: Revocation): Promise<void> {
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
    // The operator can ask again only while the certificate is stored.
    const { issued, wanted } = certificates.get(name) ?? {}
    const isLastTry = retry === null || (issued?.fingerprint === fingerprint && wanted === null)
    const state = retry === null ? 'revoked' : 'refused'
    const end = { state, encryptedKey: null, endedAt: Date.now() } as const
    return [put('revocations', fingerprint, { ...current, retry, ...(isLastTry && end) })]
  })
}

/**
 * Waits until the gateways serve the replacement. It does not wait for a gateway that does not
 * respond.
 */
async function awaitReplacement(
  orderer: Orderer,
  { name, fingerprint }: Revocation,
): Promise<void> {
  const { store, signal } = orderer
  const read = async () => {
    const next = (await store.read()).certificates.get(name)?.issued?.fingerprint ?? ''
    if (next === fingerprint) return { isReplaced: false, behind: undefined }
    const behind = (await orderer.reports()).find(
      ({ served, reload }) => served.includes(fingerprint) || (reload && !served.includes(next)),
    )
    return { isReplaced: true, behind }
  }
  const { isReplaced, behind } = await waitFor({
    first: await read(),
    read,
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
 * Waits briefly for the edges, and goes on whatever they report: the key may be revoked because an
 * edge was stolen.
 */
async function awaitEdges({ edgeReports, signal }: Orderer, name: string): Promise<void> {
  await waitFor({
    first: await edgeReports(),
    read: edgeReports,
    waitMs: reports =>
      reports.some(each => isComing(each) && each.lacking?.includes(name)) ? EDGES_MS : 0,
    pollMs: POLL_MS,
    signal,
  })
}

/** @throws the first error, if no CA has revoked it */
async function askAuthorities(orderer: Orderer, revocation: Revocation): Promise<void> {
  const { leaf, reason, authorities } = revocation
  const payload = { certificate: new X509Certificate(leaf).raw.toString('base64url'), reason }
  const errors: unknown[] = []
  for (const signer of authorities.flatMap(each => signersAt(orderer, revocation, each))) {
    try {
      const acme = await signer()
      const { revokeCert } = await acme.directory()
      if (!revokeCert) throw new Error(`${acme.authority.directory} revokes no certificates`)
      await acme.post(revokeCert, payload)
      return
    } catch (error) {
      if (error instanceof AcmeProblem && error.type === 'alreadyRevoked') return
      // A failure of the CA is no reason to sign in another way.
      const isRefused = !(error instanceof AcmeProblem) || error.isFinal
      if (!isRefused && authorities.length === 1) throw error
      errors.push(error)
    }
  }
  throw errors[0]
}

/**
 * Returns the ways to sign a revocation, in the order to try. The certificate's key comes first
 * only for a key compromise, because Boulder takes any request signed with it as a report of theft,
 * and bans the key.
 */
function signersAt(
  orderer: Orderer,
  { fingerprint, reason }: Revocation,
  { directory, ca }: CaAddress,
): (() => Promise<Acme>)[] {
  const { store, signal } = orderer
  const stored = accountAt(store.state, directory)
  const address = { ...stored, ca: ca ?? stored.ca }
  const byKey = async () => {
    const encrypted = (await store.read()).revocations.get(fingerprint)?.encryptedKey ?? ''
    return new Acme({ authority: address, key: orderer.storeKey().decrypt(encrypted), signal })
  }
  if (stored.url === null && !store.state.authorities.has(directory)) return [byKey]
  const byAccount = async () => (await openAccount(orderer, directory, { address })).acme
  return reason === REASON_CODES.keyCompromise ? [byKey, byAccount] : [byAccount, byKey]
}
