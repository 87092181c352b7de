import { CALLER_PATH, type CallerJson } from '../shared/model/caller.ts'
import { Scopes } from '../shared/model/scopes.ts'
import { CommandError } from './command-error.ts'
import type { Context } from './context.ts'

/** The scopes that limit the command's token. Null if it has none, or if there is no token. @throws CommandError */
export async function ownScopes({ client }: Context): Promise<Scopes | null> {
  if (client.token === null) return null
  const caller = await client.get<CallerJson>(CALLER_PATH).catch((error: unknown) => {
    // The agent is too old to have scopes.
    if (error instanceof CommandError && error.status === 404) return null
    throw error
  })
  return caller?.allow.length ? new Scopes(caller.allow) : null
}
