/** A secret that is shown only once must not stay in force if its output is lost. */
import { messageOf } from '../lib/pure/error-message.ts'
import { CommandError, EXIT } from './command-error.ts'
import type { Context } from './context.ts'

interface ShownSecret {
  /** Such as `the join token`. */
  readonly name: string
  /** Ends the secret. */
  revoke(): Promise<unknown>
  /** How the operator gets another one. */
  readonly again: string
  /** What the operator does if `revoke` fails. */
  readonly byHand: string
}

/**
 * Call it after printing a secret that the cluster has already stored.
 * @throws CommandError if the secret has not arrived, after revoking it
 */
export async function revokeUnlessShown(
  { flush }: Context,
  { name, revoke, again, byHand }: ShownSecret,
): Promise<void> {
  const fault = await flush?.({ durably: true })
  if (!fault) return
  const outcome = await revoke().then(
    () => `so it was revoked. ${again}`,
    error => `and could not be revoked (${messageOf(error)}). ${byHand}`,
  )
  throw new CommandError(EXIT.unsettled, `${fault}\n${name} was not shown, ${outcome}`, null)
}
