/**
 * A name that does not validate must not hold back the other names of its site. When the order for all names fails, the
 * others are ordered at once, if that gains a name or renews what is due. All names are tried again as after any failure.
 */
import { messageOf } from '../../../lib/error-message.ts'
import { AcmeProblem } from '../acme-problem.ts'
import { OrderFailed } from '../order-context.ts'
import { renewalTime } from '../schedule.ts'
import type { Certificate, State } from '../store.ts'

/**
 * A name that the current certificate covers is given up only in this last share of the
 * certificate's lifetime.
 */
const LAST_PART = 1 / 6

/** The names of the next order. */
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
  const valid = issued !== null && issued.notAfter > now ? issued : null
  const held = wanted.names.filter(name => valid?.names.includes(name))
  const blamed = namesBlamedBy(error)
  const others = tried.filter(name => !blamed.includes(name))
  const rest = others.length < tried.length ? others : tried.filter(name => held.includes(name))
  if (rest.length === 0 || rest.length === tried.length) return null
  const leftOut = wanted.names.filter(name => !rest.includes(name))
  if (valid === null) return leftOut
  const { notBefore, notAfter, fingerprint, directory } = valid
  const isEnding = notAfter - now < (notAfter - notBefore) * LAST_PART
  if (leftOut.some(name => held.includes(name))) return isEnding ? leftOut : null
  const isDue =
    now >= renewalTime(valid) ||
    directory !== wanted.settings.directory ||
    state.replaced.has(fingerprint) ||
    state.revocations.has(fingerprint)
  return isDue || rest.length > held.length ? leftOut : null
}

/** Returns the names that an error blames. A CA that refuses a name quotes it in its message. */
function namesBlamedBy(error: unknown): readonly string[] {
  if (error instanceof OrderFailed) return error.names
  if (!(error instanceof AcmeProblem)) return []
  return messageOf(error).match(/(?:\*\.)?[a-z0-9][a-z0-9.-]*[a-z0-9]/g) ?? []
}
