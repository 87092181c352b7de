/** An older agent refuses a body with scopes, and lists the fields that it knows. */
import { CommandError, failure } from '../../../cli/command-error.ts'
import { TOO_OLD_FOR } from '../../../shared/model/upgrade-messages.ts'

export function explainScopes({ allow }: { readonly allow?: unknown }): (error: unknown) => never {
  return error => {
    const isRefused = error instanceof CommandError && error.code === 'BAD_BODY'
    if (allow === undefined || !isRefused || /allow|scope/.test(error.message)) throw error
    throw failure(TOO_OLD_FOR.scopesCommand)
  }
}
