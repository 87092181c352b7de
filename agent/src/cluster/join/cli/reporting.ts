/**
 * Turns the errors of commands such as `init` and `join` into messages without a stack trace, with
 * the right exit status.
 */
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { FailedAfterStart } from '../../../host/set-up.ts'
import { codeOf } from '../../../lib/os/files.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'

/**
 * Wraps a command's action, so that it throws only `CommandError`. A set-up that has failed after
 * the agent was started gets exit status 3, because the node may still become ready. Any other
 * error gets exit status 1.
 */
export function withCommandErrors<Args extends unknown[]>(
  action: (context: Context, ...args: Args) => Promise<void> | void,
): (context: Context, ...args: Args) => Promise<void> {
  return async (context, ...args) => {
    try {
      await action(context, ...args)
    } catch (error) {
      if (error instanceof CommandError) throw error
      if (error instanceof FailedAfterStart)
        throw new CommandError(EXIT.unsettled, error.message, null)
      throw failure(messageOf(error) + (codeOf(error) === 'EACCES' ? '; run this with sudo' : ''))
    }
  }
}
