/**
 * Defines the types and helpers that the steps of an ACME order share (`orderer.ts`, `order.ts` and
 * `validation.ts`). Orders run on the one member that holds the lock of the cluster job
 * `certificates`. `RemoteOrder`, `RemoteChallenge` and `Authorization` are the CA's JSON objects
 * (RFC 8555, 7.1).
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { pauseAfter } from '../../lib/pure/backoff.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { AccountContext } from './accounts.ts'
import type { AcmeClient } from './acme.ts'
import { AcmeProblem, retryAfterMs } from './acme-problem.ts'
import type { EdgeReport } from './edges/reports.ts'
import type { MemberReport } from './messages.ts'
import type { Order, WantedCertificate } from './store.ts'

/**
 * Polling the CA fails after this long, so that operators see an error about the delay. The order
 * stays stored, and the next attempt resumes it.
 */
const POLL_TIMEOUT_MS = 120_000
/**
 * The pause between polls doubles from `firstMs` to `maxMs`. A `Retry-After` header is obeyed up to
 * `askedMax`, because some CAs ask for a wait of a day and then issue within a minute.
 */
const POLL_MS = { firstMs: 100, maxMs: 5_000, askedMax: 60_000 }

interface Resource {
  readonly status: string
  readonly error?: object
}

export interface RemoteOrder extends Resource {
  readonly identifiers: readonly { readonly value: string }[]
  readonly authorizations: readonly string[]
  readonly finalize: string
  readonly certificate?: string
}

export interface RemoteChallenge extends Resource {
  readonly type: string
  readonly url: string
  readonly token: string
}

export interface Authorization extends Resource {
  readonly url: string
  readonly identifier: { readonly value: string }
  readonly wildcard?: boolean
  readonly challenges: readonly RemoteChallenge[]
}

/** The order cannot succeed any more: the next attempt needs a new one. */
export class OrderFailed extends Error {
  override readonly name = 'OrderFailed'
  /** The names whose validation has failed. */
  readonly names: readonly string[]

  constructor(message: string, names: readonly string[] = []) {
    super(message)
    this.names = names
  }
}

/** An order with its private key decrypted, in PEM. */
export type DecryptedOrder = Omit<Order, 'encryptedKey'> & { readonly key: string }

export interface OrderContext {
  /** The ACME client, with the account's URL set. */
  readonly acme: AcmeClient
  /** The names and the settings of the certificate to order. */
  readonly wanted: WantedCertificate
  /**
   * The id (RFC 9773) of the certificate that this order renews, or null if there is no such id.
   */
  readonly replaces: string | null
  /** The thumbprint of the account key, which is part of each response to a challenge. */
  readonly thumbprint: string
  /** The path of the program that publishes TXT records, or null if none is configured. */
  readonly dnsHook: string | null
  /** This signal aborts when the attempt is no longer wanted, or the lock is lost. */
  readonly signal: AbortSignal
  readonly lockLost: AbortSignal
  readonly logger: Logger
  /**
   * Collects the names that the CA validates in this order. The set exists only in a test order
   * (`cert add --trial`).
   */
  readonly validated?: Set<string>
  /**
   * Stores the order's progress, so that another member can resume it.
   * @throws if this member has lost the lock, or the certificate is no longer wanted
   */
  save(order: DecryptedOrder): Promise<void>
  /** Waits until the reachable gateways can answer the challenges that `save` has stored. */
  publish(): Promise<unknown>
}

/**
 * The context in which the lock holder runs each task, such as an order or a revocation. It extends
 * `AccountContext`, which has the store and the key that encrypts private keys.
 */
export interface OrdererContext
  extends AccountContext,
    Pick<OrderContext, 'dnsHook' | 'lockLost' | 'logger' | 'publish'> {
  /** Asks each member which certificates its nginx serves. */
  reports(): Promise<MemberReport[]>
  /** Asks the connected edges which certificates they lack. Equal reports are merged. */
  edgeReports(): Promise<EdgeReport[]>
}

/** An order that the CA has accepted, and so has a URL. */
export type PlacedOrder = DecryptedOrder & { readonly url: string }

/**
 * Polls a resource until it is ready.
 * @param check returns null if the resource is ready, and otherwise says what is still awaited
 */
export async function poll<Body>(
  { acme, signal }: OrderContext,
  url: string,
  check: (body: Body) => Promise<string | null> | string | null,
): Promise<Body> {
  const deadline = performance.now() + POLL_TIMEOUT_MS
  for (let polls = 1; ; polls++) {
    const response = await acme.post<Body>(url)
    const awaited = await check(response.data)
    if (awaited === null) return response.data

    const askedMs = Math.min(retryAfterMs(response) ?? 0, POLL_MS.askedMax)
    const waitMs = Math.max(pauseAfter(polls, POLL_MS), askedMs)
    if (performance.now() + waitMs > deadline) throw new Error(awaited)
    await sleep(waitMs, undefined, { signal })
  }
}

/**
 * Turns a refusal by the CA into `OrderFailed`, so that the order is abandoned. A refusal that may
 * be due to lagging replicas inside the CA is returned unchanged, so that the order is retried.
 */
export function toOrderFailedUnlessLag(error: unknown): unknown {
  return error instanceof AcmeProblem && error.mayBeLag ? error : new OrderFailed(messageOf(error))
}
