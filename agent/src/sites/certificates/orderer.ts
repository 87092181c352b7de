/**
 * Implements the tasks that talk to an ACME CA and store the result: ordering a certificate, asking
 * when to renew it, changing the account key, and a trial order (`cert add --trial`). `tasks.ts`
 * starts them on the member that holds the lock of the cluster job `certificates`. Each task gets
 * an `OrdererContext`: the context with the store, the logger and the abort signals.
 *
 * In a `Certificate` record, `wanted` says what to order, `issued` is the current certificate,
 * `order` is the ACME order in progress, and `orderAt` is the time of the next order. `advice` is
 * the CA's suggestion of when to renew. `leftOut` has the names of a site that have failed
 * validation, and that the next order omits.
 */

import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { assert } from '../../lib/pure/assert.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { type AccountSession, openAccount } from './accounts.ts'
import { AcmeClient, renewalId } from './acme.ts'
import { AcmeProblem, nullIfPermanentRefusal, retryAfterMs } from './acme-problem.ts'
import { completeOrder } from './order.ts'
import {
  type DecryptedOrder,
  type OrdererContext,
  OrderFailed,
  type RemoteOrder,
} from './order-context.ts'
import { encryptKeyPair, type KeyPair } from './pem.ts'
import { accountForCa } from './replacing.ts'
import {
  adviceIntervalMs,
  backOffMs,
  isSameAttempt,
  renewalTime,
  shortMessage,
  timeInWindow,
} from './schedule.ts'
import { namesToLeaveOut, namesToOrder } from './sites/fallback.ts'
import { stagingConflict } from './staging.ts'
import {
  type Certificate,
  type Order,
  put,
  type State,
  type Trial,
  type WantedCertificate,
} from './store.ts'

export { revoke } from './revoker.ts'

/** The wait after a rate limit without `Retry-After`. */
const RATE_LIMIT_WAIT_MS = 3_600_000
/**
 * An order is given up once the CA has refused all requests for the order for this long. A shorter
 * refusal may come from a lagging replica inside the CA.
 */
const GIVE_UP_AFTER_MS = 900_000

/** An operator has removed or changed the certificate meanwhile. */
class Superseded extends Error {}

/**
 * Makes one attempt to get a certificate. A failure is stored with the time of the next attempt.
 */
export async function orderCertificate(
  orderer: OrdererContext,
  certificate: Certificate,
): Promise<void> {
  const { name, order } = certificate
  assert(certificate.wanted !== null, 'only a wanted certificate is ordered')
  const wanted = { ...certificate.wanted, names: namesToOrder(certificate) }
  try {
    refuseStaging(orderer.store.state, wanted)
    orderer.logger.info({ name, resumed: order !== null }, 'ordering a certificate')
    await withAccount(orderer, wanted, session =>
      obtainCertificate(orderer, session, certificate, wanted),
    )
  } catch (error) {
    if (error instanceof Superseded || orderer.signal.aborted) return
    await recordFailure(orderer, certificate, error)
  }
}

/**
 * Runs `act` with the CA's account. The stored account URL may be wrong, or the CA may have lost
 * the account. So after an error about the account, the URL is verified. If that gives another URL,
 * `act` runs once more.
 */
async function withAccount<Result>(
  orderer: OrdererContext,
  { settings: { directory } }: WantedCertificate,
  act: (session: AccountSession) => Promise<Result>,
): Promise<Result> {
  const session = await openAccount(orderer, directory)
  try {
    return await act(session)
  } catch (error) {
    const accountErrors = ['accountDoesNotExist', 'unauthorized', 'malformed']
    if (!(error instanceof AcmeProblem && accountErrors.includes(error.type))) throw error
    const checked = await openAccount(orderer, directory, { verifiesUrl: true })
    if (checked.acme.account === session.acme.account) throw error
    return act(checked)
  }
}

/**
 * Completes an order and stores its certificate. `storeKey()` is the key that encrypts private keys
 * in the store, and `raft-nginx rotate` may replace it during the order. So each write encrypts the
 * private key anew.
 */
async function obtainCertificate(
  orderer: OrdererContext,
  session: AccountSession,
  certificate: Certificate,
  wanted: WantedCertificate,
): Promise<void> {
  const { name, issued: old, advice, leftOut } = certificate
  const { directory } = wanted.settings
  const change = async (changes: (state: State) => Partial<Certificate>): Promise<void> => {
    if (!(await updateCertificate(orderer, certificate, (_, state) => changes(state))))
      throw new Superseded()
  }
  const save = ({ key, ...rest }: DecryptedOrder) =>
    change(() => ({ order: { ...rest, encryptedKey: orderer.storeKey().encrypt(key) } }))

  const stored = (await orderer.store.read()).certificates.get(name)?.order
  const storedOrder = stored ? withDecryptedKey(stored, orderer) : null
  const { renewalInfo } = await session.acme.directory()
  const context = { ...orderer, ...session, wanted, replaces: advice?.id ?? null, save }
  const pair = await completeOrder(context, storedOrder)

  const origin = old === null || old.origin === 'imported' ? 'issued' : 'renewed'
  // If the CA suggests renewal times (RFC 9773), this id names the certificate in such requests.
  const id = renewalInfo && renewalId(pair.chain)
  await change(state => {
    refuseStaging(state, wanted, pair)
    const issued = { ...encryptKeyPair(pair, orderer.storeKey(), origin), directory }
    // With `askAt: 0`, the CA is asked for its suggestion at once.
    const advice = id ? { id, window: '', askAt: 0 } : null
    const done = { issued, advice, orderAt: renewalTime(issued), order: null }

    // If this order has left out failing names of a site, all names are tried again at `retryAt`.
    if (!leftOut) return { ...done, failure: null }
    return { ...done, orderAt: Math.min(done.orderAt, leftOut.retryAt), leftOut: null }
  })
  orderer.logger.info({ name, expires: new Date(pair.notAfter) }, `a certificate was ${origin}`)
}

function withDecryptedKey(
  { encryptedKey, ...rest }: Order,
  orderer: OrdererContext,
): DecryptedOrder {
  return { ...rest, key: orderer.storeKey().decrypt(encryptedKey) }
}

/** Throws if a certificate from a staging CA (a test CA) would replace one that browsers trust. */
function refuseStaging(state: State, wanted: WantedCertificate, pair?: KeyPair): void {
  const conflict = stagingConflict(state, wanted, pair?.issuer)
  if (conflict !== null) throw new Error(conflict)
}

/** Stores the error, the time of the next attempt, and any rate limit of the account. */
async function recordFailure(
  orderer: OrdererContext,
  certificate: Certificate,
  error: unknown,
): Promise<void> {
  const now = clusterClock.ms()
  const problem = error instanceof AcmeProblem ? error : null
  const requestedWaitMs = problem?.retryAfterMs ?? (problem?.isRateLimit ? RATE_LIMIT_WAIT_MS : 0)
  // Before the time `limitedUntil`, not even an operator can retry the order. So the field is set
  // only if the CA has sent `Retry-After`. Let's Encrypt omits that header if it has paused the
  // account. The operator can unpause the account at any time, and must then be able to retry at
  // once.
  const limitedUntil =
    problem?.isRateLimit && problem.retryAfterMs !== null ? now + requestedWaitMs : 0
  const count = (certificate.failure?.count ?? 0) + 1
  // A rate limit on the whole account does not lengthen this certificate's back-off.
  const orderAt = now + Math.max(requestedWaitMs, backOffMs(problem?.isAccountLimit ? 1 : count))

  const message = shortMessage(error)
  const fields = { name: certificate.name, retry: new Date(orderAt) }
  orderer.logger.warn(fields, `a certificate was not issued: ${message}`)

  const holdNewOrders = (state: State): Operation[] => {
    if (!problem?.isAccountLimit || limitedUntil === 0) return []
    const account = accountForCa(state, certificate.wanted?.settings.directory ?? '')
    return [put('accounts', account.directory, { ...account, limitedUntil })]
  }

  const failureFields = (current: Certificate, state: State): Partial<Certificate> => {
    const order = current.order && orderToKeepAfterError(current.order, error, now)
    const result = { order, orderAt, failure: { message, count, limitedUntil } }
    if (order !== null) return result
    // The order has been given up. For a site, a second order without the failing names may follow
    // at once.
    const names = limitedUntil === 0 ? namesToLeaveOut(current, state, error, now) : null
    if (names !== null) return { ...result, orderAt: 0, leftOut: { names, retryAt: orderAt } }
    return current.leftOut ? { ...result, leftOut: null } : result
  }
  await updateCertificate(orderer, certificate, failureFields, holdNewOrders)
}

/**
 * Returns the order to keep after an error, or null to give it up. The CA may already have issued
 * the order's certificate, and a new order would cause a second one. So an order is given up only
 * if it cannot succeed any more.
 */
export function orderToKeepAfterError(order: Order, error: unknown, now: number): Order | null {
  if (error instanceof OrderFailed) return null
  const { refusedSince = now, ...rest } = order
  const problem = error instanceof AcmeProblem ? error : null
  // An order without a URL may not exist at the CA. If the CA has refused the request, the order
  // certainly does not exist.
  if (order.url === null) return problem !== null && problem.status < 500 ? null : order
  if (now > (order.expires ?? now)) return null
  // A refusal is final if the same request would fail again. After any other error, the order is
  // kept without `refusedSince`, the time at which the refusals began.
  if (!problem?.isFinal) return rest
  return now - refusedSince < GIVE_UP_AFTER_MS ? { ...rest, refusedSince } : null
}

/**
 * Asks the CA when to renew (RFC 9773). The record keeps the response in its field `advice`. If the
 * CA does not respond, the planned renewal time stays.
 */
export async function updateRenewalWindow(
  orderer: OrdererContext,
  certificate: Certificate,
): Promise<void> {
  const { name, advice, issued, wanted } = certificate
  assert(advice !== null && issued !== null, 'only an issued certificate has advice')
  let { window } = advice
  let { orderAt } = certificate
  let waitMs = adviceIntervalMs(null)

  try {
    const authority = accountForCa(orderer.store.state, wanted?.settings.directory ?? '')
    // The request is not signed, so it needs no account key.
    const acme = new AcmeClient({ authority, key: '', signal: orderer.signal })
    const base = (await acme.directory()).renewalInfo?.replace(/\/$/, '')
    if (!base) throw new Error('the CA no longer suggests renewal times')
    const response = await acme.request(`${base}/${advice.id}`)

    const suggested = Object(Object(response.data).suggestedWindow)
    const start = Date.parse(suggested.start)
    const end = Date.parse(suggested.end)
    if (!(start < end)) throw new Error("the CA's response has no valid renewal window")
    window = `${start}-${end}`
    if (window !== advice.window) orderAt = timeInWindow(issued, start, end)
    waitMs = adviceIntervalMs(retryAfterMs(response))
  } catch (error) {
    if (orderer.signal.aborted) return
    orderer.logger.warn(
      { name },
      `cannot ask the CA when to renew this certificate, so the planned renewal time stays: ${messageOf(error)}`,
    )
  }

  await updateCertificate(orderer, certificate, current => ({
    advice: { ...advice, window, askAt: clusterClock.ms() + waitMs },
    // An operator may have asked for a renewal meanwhile, or a renewal may have begun. The CA's
    // suggestion is then ignored.
    orderAt: current.orderAt === certificate.orderAt && !current.order ? orderAt : current.orderAt,
  }))
}

/** Asks the CA to switch the account to the new account key. `openAccount` does the work. */
export async function rollOverAccountKey(
  orderer: OrdererContext,
  directory: string,
): Promise<void> {
  await openAccount(orderer, directory)
  const failure = (await orderer.store.read()).accounts.get(directory)?.retry?.message
  if (failure === undefined) orderer.logger.info({ directory }, 'the CA has the new account key')
  else throw new Error(`${directory} still has the former account key: ${failure}`)
}

/**
 * Runs a whole order as a test, and stores only its outcome: neither certificate nor key. After a
 * crash the trial starts again.
 */
export async function runTrial(orderer: OrdererContext, trial: Trial): Promise<void> {
  // `round` is a random id, which tells this trial from a later one for the same name.
  const { name, round, wanted, challenges } = trial
  const change = (changes: Partial<Trial>) =>
    orderer.change(({ trials }) => {
      const current = trials.get(name)
      return current?.round === round ? [put('trials', name, { ...current, ...changes })] : []
    })

  const validated = new Set<string>()
  const runOrder = async (session: AccountSession): Promise<KeyPair> => {
    let url: string | null = null
    const save = (saved: DecryptedOrder) => {
      url = saved.url
      return change({ challenges: saved.challenges })
    }
    const unfinished = challenges.length > 0 ? { key: '', url, challenges } : null
    const context = { ...orderer, ...session, wanted, replaces: null, validated, save }
    try {
      return await completeOrder(context, unfinished)
    } finally {
      if (url !== null)
        await deactivateAuthorizations(orderer, session, wanted, url).catch(() => {})
    }
  }

  const result = await withAccount(orderer, wanted, runOrder).then(
    ({ issuer }) => ({
      error: null,
      issuer,
      // For these names the CA has reused an earlier validation.
      remembered: wanted.names.filter(hostName => !validated.has(hostName)),
    }),
    error => ({ error: shortMessage(error), issuer: null, remembered: [] }),
  )
  if (!orderer.signal.aborted)
    await change({ challenges: [], result: { ...result, at: clusterClock.ms() } })
}

/**
 * Deactivates a trial's authorizations. Otherwise the CA would reuse them for weeks, and the next
 * trial would validate nothing. They are kept if a real certificate from the same CA has one of the
 * names.
 */
async function deactivateAuthorizations(
  { store }: OrdererContext,
  { acme }: AccountSession,
  { names, settings }: WantedCertificate,
  orderUrl: string,
): Promise<void> {
  const isShared = [...(await store.read()).certificates.values()].some(
    ({ wanted }) =>
      wanted?.settings.directory === settings.directory &&
      wanted.names.some(name => names.includes(name)),
  )
  if (isShared) return

  for (const url of (await acme.post<RemoteOrder>(orderUrl)).data.authorizations) {
    await acme.post(url, { status: 'deactivated' }).catch(nullIfPermanentRefusal)
  }
}

/**
 * Changes the stored record of a certificate. It writes nothing and returns false if the
 * certificate was removed or changed since the task began.
 * @param atStart the record as it was when the task began
 */
async function updateCertificate(
  orderer: OrdererContext,
  atStart: Certificate,
  changes: (current: Certificate, state: State) => Partial<Certificate>,
  moreOperations: (state: State) => Operation[] = () => [],
): Promise<boolean> {
  let isWanted = false
  await orderer.change(state => {
    const current = state.certificates.get(atStart.name)
    isWanted = isSameAttempt(current, atStart)
    if (current === undefined || !isWanted) return []
    const changed = { ...current, ...changes(current, state) }
    return [put('certificates', atStart.name, changed), ...moreOperations(state)]
  })
  return isWanted
}
