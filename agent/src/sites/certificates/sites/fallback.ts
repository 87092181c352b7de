/**
 * Lets a site get a certificate for its other host names when one name fails ACME validation. If
 * `www.shop.example` has no DNS record yet, `shop.example` still gets a certificate. `orderer.ts`
 * calls these functions.
 *
 * When the order for all names fails, a second order follows at once without the failing names. The
 * second order is sent only if it has a name that the current certificate lacks, or if the current
 * certificate is due for renewal. The order for all names is retried on the usual schedule.
 *
 * In a certificate's record, `wanted` has the names to order, and `wanted.site` is set if a site
 * has asked for them. `issued` is the current certificate, and `leftOut` has the names that the
 * next order omits.
 */
import { messageOf } from '../../../lib/pure/error-message.ts'
import { AcmeProblem } from '../acme-problem.ts'
import { OrderFailed } from '../order-context.ts'
import { renewalTime } from '../schedule.ts'
import type { Certificate, State } from '../store.ts'

/**
 * If the current certificate covers a failing name, a new certificate without that name would break
 * TLS for the name. So such a certificate is ordered only when less than this fraction of the
 * current certificate's lifetime is left.
 */
const LAST_FRACTION_OF_LIFETIME = 1 / 6

/** Returns the names of the next order: the wanted names, without those that are left out. */
export function namesToOrder({ wanted, leftOut }: Certificate): readonly string[] {
  const names = wanted?.names ?? []
  return wanted?.site === undefined ? names : names.filter(name => !leftOut?.names.includes(name))
}

/**
 * Returns the names to leave out of an immediate second order after this failure, or null if no
 * such order should follow.
 */
export function namesToLeaveOut(
  certificate: Certificate,
  state: Pick<State, 'replaced' | 'revocations'>,
  error: unknown,
  now: number,
): string[] | null {
  const { wanted, issued } = certificate
  if (wanted?.site === undefined) return null

  const tried = namesToOrder(certificate)
  const current = issued !== null && issued.notAfter > now ? issued : null
  const covered = wanted.names.filter(name => current?.names.includes(name))
  const blamed = namesBlamedBy(error)
  const unblamed = tried.filter(name => !blamed.includes(name))
  // If the error does not say which name has failed, the second order has only the names that the
  // current certificate covers.
  const toOrder =
    unblamed.length < tried.length ? unblamed : tried.filter(name => covered.includes(name))
  if (toOrder.length === 0 || toOrder.length === tried.length) return null

  const leftOut = wanted.names.filter(name => !toOrder.includes(name))
  if (current === null) return leftOut

  const { notBefore, notAfter, fingerprint, directory } = current
  const expiresSoon = notAfter - now < (notAfter - notBefore) * LAST_FRACTION_OF_LIFETIME
  if (leftOut.some(name => covered.includes(name))) return expiresSoon ? leftOut : null

  // The second order loses no covered name. It is worth sending if it adds a name, or if the
  // current certificate must be replaced anyway: it is due for renewal, is from another CA, has a
  // private key that may have leaked (`state.replaced`), or is being revoked.
  const isDue =
    now >= renewalTime(current) ||
    directory !== wanted.settings.directory ||
    state.replaced.has(fingerprint) ||
    state.revocations.has(fingerprint)
  return isDue || toOrder.length > covered.length ? leftOut : null
}

/**
 * Returns the host names that an error reports as failing. A CA that refuses a name quotes the name
 * in its message.
 */
function namesBlamedBy(error: unknown): readonly string[] {
  if (error instanceof OrderFailed) return error.names
  if (!(error instanceof AcmeProblem)) return []
  return messageOf(error).match(/(?:\*\.)?[a-z0-9][a-z0-9.-]*[a-z0-9]/g) ?? []
}
