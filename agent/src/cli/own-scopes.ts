import { CALLER_PATH, type CallerJson } from '../types/caller.ts'
import { Scopes } from '../types/scopes.ts'
import type { Context } from './context.ts'

/** The scopes that limit the command's token. Null if it has none, or if there is no token. @throws CommandError */
export async function ownScopes({ client }: Context): Promise<Scopes | null> {
  if (client.token === null) return null
  const caller = await client.get<CallerJson>(CALLER_PATH)
  return caller.allow.length ? new Scopes(caller.allow) : null
}
