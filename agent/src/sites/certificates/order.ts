/**
 * Runs one ACME order until the certificate is downloaded. `orderer.ts` calls it. Each step is
 * stored before the next request, and the CA is asked for the order's status, so any member can
 * resume the order after a crash:
 *
 *     store: private key ─► new order ─► store: URL ─► store: challenges ─► validation ─► finalize ─► download
 *
 * `context.wanted` has the names and settings to order. If a step throws `OrderFailed`, the order
 * is abandoned. After any other error the order stays stored, and the next attempt resumes it.
 */

import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { type AcmeClient, locationOf, newPrivateKey, signingRequest } from './acme.ts'
import { AcmeProblem, nullIfPermanentRefusal } from './acme-problem.ts'
import {
  type DecryptedOrder,
  type OrderContext,
  OrderFailed,
  type PlacedOrder,
  poll,
  type RemoteOrder,
  toOrderFailedUnlessLag,
} from './order-context.ts'
import { type KeyPair, readKeyPair } from './pem.ts'
import { validate, whyInvalid } from './validation.ts'

/** `findLostOrder` reads at most this many pages of the account's orders, and this many orders. */
const LOST_ORDER_REQUESTS = 50

/**
 * Returns the new certificate with its private key.
 * @param storedOrder the order of an earlier attempt, or null to start a new one
 */
export async function completeOrder(
  context: OrderContext,
  storedOrder: DecryptedOrder | null,
): Promise<KeyPair> {
  const order = await placeOrder(context, storedOrder)
  await validate(context, order)
  // `post` without a payload reads a resource (POST-as-GET).
  const { data: chain } = await context.acme.post(await finalize(context, order))

  // The response may be an error page or an incomplete chain. The next attempt downloads it again.
  if (!/END CERTIFICATE-----(?!.*-----BEGIN)/s.test(String(chain))) {
    throw new Error('the download of the certificate is incomplete')
  }

  try {
    const pair = readKeyPair(order.key + chain)
    const missing = context.wanted.names.find(name => !pair.names.includes(name))
    if (missing !== undefined) throw new Error(`it lacks the name ${missing}`)
    if (pair.notAfter <= clusterClock.ms())
      throw new Error("it has expired according to this host's clock")
    return pair
  } catch (error) {
    throw new OrderFailed(`the CA's certificate cannot be used: ${messageOf(error)}`)
  }
}

/** Returns the stored order if this account has placed it, and otherwise places a new order. */
async function placeOrder(
  context: OrderContext,
  storedOrder: DecryptedOrder | null,
): Promise<PlacedOrder> {
  const { acme, wanted } = context
  const account = acme.account ?? ''
  if (storedOrder?.url && (storedOrder.account ?? account) === account)
    return { ...storedOrder, url: storedOrder.url }

  const key = await newPrivateKey(wanted.settings.keyType)
  const unplaced = { key, account, url: null, challenges: storedOrder?.challenges ?? [] }
  await context.save(unplaced)

  // An earlier attempt may have placed an order without storing its URL.
  const lostUrl = storedOrder && (await findLostOrder(context).catch(nullIfPermanentRefusal))
  const order = { ...unplaced, ...(lostUrl ? { url: lostUrl } : await newOrder(context)) }
  await context.save(order)
  return order
}

async function newOrder(context: OrderContext): Promise<Pick<PlacedOrder, 'url' | 'expires'>> {
  const { acme, wanted, replaces } = context
  const { newOrder: url } = await acme.directory()
  const { profile } = wanted.settings
  const identifiers = wanted.names.map(value => ({ type: 'dns', value }))
  const send = (more: object) =>
    acme.post<{ expires?: string }>(url, { identifiers, ...(profile && { profile }), ...more })

  // `replaces` tells the CA which certificate is being renewed, and exempts the order from rate
  // limits. So it is left out only if the CA refuses it: an earlier attempt has used it, or another
  // account has ordered that certificate. The test CA Pebble refuses some serial numbers with 500,
  // so a second 500 counts as a refusal too.
  const isInternal = (error: unknown): boolean =>
    error instanceof AcmeProblem && error.status === 500
  const sendHinted = () =>
    send({ replaces })
      .catch(error => (isInternal(error) ? send({ replaces }) : Promise.reject(error)))
      .catch(error => (isInternal(error) ? null : nullIfPermanentRefusal(error)))
  const response = (replaces && (await sendHinted())) || (await send({}))
  const expires = Date.parse(response.data.expires ?? '')
  return { url: locationOf(response), ...(expires > 0 && { expires }) }
}

/**
 * Finds an unfinished order for the same names at the CA. Such an order exists if a member has
 * placed it, and has crashed before storing its URL.
 */
async function findLostOrder({ acme, wanted }: OrderContext): Promise<string | null> {
  const listUrl = (await acme.post<{ orders?: string }>(acme.account ?? '')).data.orders || null
  const urls: string[] = []
  for (let page = listUrl, count = 0; page !== null && count < LOST_ORDER_REQUESTS; count++) {
    const { data, headers } = await acme.post<{ orders?: string[] }>(page)
    urls.push(...(data.orders ?? []))
    page = /<([^>]+)>;\s*rel="?next/.exec(headers.link ?? '')?.[1] ?? null
  }

  for (const url of urls.slice(-LOST_ORDER_REQUESTS).reverse()) {
    // `false` turns off the retries that allow for lagging replicas inside the CA.
    const found = await acme.post<RemoteOrder>(url, null, false).catch(nullIfPermanentRefusal)
    const { status, identifiers = [] } = found?.data ?? {}
    const hasSameNames =
      identifiers.length === wanted.names.length &&
      identifiers.every(({ value }) => wanted.names.includes(value))
    if (hasSameNames && (status === 'pending' || status === 'ready')) return url
  }
  return null
}

/**
 * Sends the signing request once the order is ready, and returns the certificate's URL. `poll`
 * reads the CA's copy of the order (`remote`) until the callback returns null.
 */
async function finalize(context: OrderContext, order: PlacedOrder): Promise<string> {
  const { acme, wanted } = context
  let isSent = false
  // A lagging replica of the CA may still say `ready` after the signing request was sent. `isSent`
  // prevents a second request.
  const { certificate = '' } = await poll<RemoteOrder>(context, order.url, async remote => {
    if (remote.certificate) return null
    if (remote.status === 'invalid') throw new OrderFailed(await whyInvalid(context, remote))
    if (remote.status === 'ready' && !isSent) {
      const csr = signingRequest(wanted.names, order.key)
      // The signing request counts against the CA's rate limits. `save` throws if this member has
      // lost the lock, so that only the lock holder sends the request.
      await context.save({ ...order, challenges: [] })
      isSent = await sendSigningRequest(acme, order.url, remote, csr)
    }
    return `the order is still ${remote.status} at the CA`
  })
  return certificate
}

/**
 * Sends the certificate signing request, and returns whether the CA has accepted it. It returns
 * false if the CA says that the order is not ready: either the CA lags, or another member has sent
 * the request before it crashed.
 */
async function sendSigningRequest(
  acme: AcmeClient,
  url: string,
  remote: RemoteOrder,
  csr: string,
): Promise<boolean> {
  try {
    await acme.post(remote.finalize, { csr })
    return true
  } catch (error) {
    // An error that a retry may fix is thrown here.
    nullIfPermanentRefusal(error)
    if (error instanceof AcmeProblem && error.type === 'orderNotReady') return false
    const { status } = (await acme.post<RemoteOrder>(url)).data
    if (status === 'processing' || status === 'valid') return true
    // The order is abandoned, unless the refusal may be due to a lagging replica inside the CA.
    throw toOrderFailedUnlessLag(error)
  }
}
