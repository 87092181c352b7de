/**
 * Decides when a certificate is ordered, renewed, or retried after a failure. The functions compute
 * times (Unix ms) and changed copies of a `Certificate` record, and do no I/O. In a record,
 * `wanted` is what to order, `issued` is the current certificate, and `orderAt` is the time of the
 * next order.
 */

import { randomInt, randomUUID } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { isWildcard } from '../model/host-names.ts'
import type { Certificate, IssuedCertificate, Retry, State, WantedCertificate } from './store.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 3_600_000
/**
 * The maximum length of a stored error. It leaves room for the link with which Let's Encrypt
 * unpauses an account.
 */
const MESSAGE_CHARS = 1_500

/**
 * Returns a new record. Its `round` is a random id. Changing that id later aborts the running
 * order, if there is one.
 */
export function emptyCertificate(name: string): Certificate {
  const nothing = { wanted: null, issued: null, order: null, advice: null, failure: null }
  return { name, round: randomUUID(), orderAt: 0, ...nothing }
}

/**
 * Returns the record with `wanted` replaced. If the names and settings are unchanged, no order
 * becomes due, unless the last order has failed.
 */
export function withWanted(before: Certificate, wanted: WantedCertificate): Certificate {
  if (isSameRequest(before.wanted, wanted)) {
    return { ...(before.failure === null ? before : withOrderDueNow(before)), wanted }
  }
  return { ...emptyCertificate(before.name), issued: before.issued, wanted }
}

/** Whether the names are proved by DNS-01, and not over HTTP. */
export function usesDns({ names, settings }: WantedCertificate): boolean {
  return settings.dns || names.some(isWildcard)
}

export function isSameRequest(a: WantedCertificate | null, b: WantedCertificate | null): boolean {
  const comparable = ({ names, settings }: WantedCertificate) => [[...names].sort(), settings]
  return a !== null && b !== null && isDeepStrictEqual(comparable(a), comparable(b))
}

/** Makes the next order due now, or at `limitedUntil`, when the CA's rate limit ends. */
export function withOrderDueNow(certificate: Certificate): Certificate {
  return { ...certificate, orderAt: certificate.failure?.limitedUntil ?? 0 }
}

/**
 * Makes a certificate due now and abandons any order in progress, whose private key may have
 * leaked.
 */
export function withOrderRestarted(certificate: Certificate): Certificate {
  return { ...withOrderDueNow(certificate), round: randomUUID(), order: null }
}

/**
 * Whether an order may go on: nobody has removed, changed or replaced the certificate since the
 * order began. `atStart` is the record as it was then.
 */
export function isSameAttempt(current: Certificate | undefined, atStart: Certificate): boolean {
  return (
    current !== undefined &&
    current.round === atStart.round &&
    current.issued?.fingerprint === atStart.issued?.fingerprint &&
    isSameRequest(current.wanted, atStart.wanted)
  )
}

/**
 * Returns the time of the next order, or Infinity for never. While the account has reached the CA's
 * rate limit, orders for new names wait. Renewals do not wait, because Let's Encrypt exempts them
 * from that limit.
 */
export function nextOrderAt(certificate: Certificate, { accounts }: State): number {
  const { wanted, issued, order, orderAt } = certificate
  if (wanted === null) return Number.POSITIVE_INFINITY
  const limitedUntil = accounts.get(wanted.settings.directory)?.limitedUntil ?? 0
  // An order with a URL has been placed already, so the limit on new orders does not affect it.
  if (limitedUntil <= orderAt || order?.url) return orderAt
  const isRenewal = issued && isDeepStrictEqual(new Set(issued.names), new Set(wanted.names))
  return isRenewal ? orderAt : limitedUntil
}

/**
 * Returns the time of renewal: after two thirds of the lifetime, as after 60 of 90 days. If the CA
 * has backdated the certificate, that time may come very soon. So the renewal also waits for at
 * least a third of the validity that was left when the certificate was stored (`storedAt`).
 */
export function renewalTime({ notBefore, notAfter, storedAt }: IssuedCertificate): number {
  const usual = notBefore + ((notAfter - notBefore) * 2) / 3
  return Math.round(Math.max(usual, storedAt + (notAfter - storedAt) / 3))
}

/**
 * Picks a random renewal time in the window that the CA suggests (RFC 9773, 4.2). The time is at
 * least a minute after the certificate was stored, and at most 95% of the way from then to its
 * expiry. So a wrong window causes neither a loop of orders nor an expiry.
 */
export function timeInWindow(
  { storedAt, notAfter }: IssuedCertificate,
  start: number,
  end: number,
): number {
  const usableMs = notAfter - storedAt
  const randomFraction = randomInt(1e6) / 1e6
  const chosen = Math.max(start + randomFraction * (end - start), storedAt + MINUTE_MS)
  return Math.round(Math.min(chosen, notAfter - usableMs / 20))
}

/**
 * Returns the wait after a failure: 15 s, then 1, 4, 16 and 64 minutes, then 4 hours. That allows
 * at most five attempts in any hour.
 */
export function backOffMs(failures: number): number {
  return Math.min(15_000 * 4 ** (failures - 1), 4 * HOUR_MS)
}

/** Returns the retry record after a failure. It obeys the error's `retryAfterMs`, if any. */
export function nextRetry(last: Retry | null, error: unknown): Retry {
  // If this attempt came before the scheduled retry, its failure does not lengthen the back-off.
  const wasEarly = last !== null && last.at > clusterClock.ms()
  const count = (last?.count ?? 0) + (wasEarly ? 0 : 1)
  const waitMs = Math.max(backOffMs(count), Object(error).retryAfterMs ?? 0)
  return { message: shortMessage(error), count, at: clusterClock.ms() + waitMs }
}

/** Cleans and shortens an error message for the store, since it may come from a CA or a hook. */
export function shortMessage(error: unknown): string {
  return messageOf(error)
    .replace(/\p{Cc}+/gu, ' ')
    .slice(0, MESSAGE_CHARS)
}

/** Returns the wait before the CA is asked for its renewal window again: 1 minute to 24 hours. */
export function adviceIntervalMs(retryAfterMs: number | null): number {
  return Math.min(Math.max(retryAfterMs ?? 6 * HOUR_MS, MINUTE_MS), 24 * HOUR_MS)
}

/** Returns what is wrong with a certificate, in words for the operator, or null. */
export function certificateErrorText(
  certificate: Certificate,
  state: State,
  now: number,
): string | null {
  const { wanted, issued, failure, orderAt } = certificate
  const isRevoked = state.revocations.get(issued?.fingerprint ?? '')?.state === 'revoked'
  const isRateLimited = wanted !== null && orderAt <= now && nextOrderAt(certificate, state) > now
  const errors = [
    isRevoked && 'it is revoked, and visitors get it until it is replaced or removed',
    failure?.message ??
      (isRateLimited && "the account has reached the CA's rate limit for new orders"),
  ]
  return errors.filter(Boolean).join('; ') || null
}
