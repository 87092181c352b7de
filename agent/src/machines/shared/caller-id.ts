/** Who counts as one caller when a state machine's time or room is short. */
import { visitorIdOf } from '../../types/visitors.ts'
import type { NewRequest } from './protocol.ts'

export type CallerId = string

/**
 * A caller is identified by its token, else by the user that the site has verified, else by its address. The sender chooses none of them.
 */
export function callerIdOf({ caller, author }: Pick<NewRequest, 'caller' | 'author'>): CallerId {
  // Tokens may share a name, but not the accessor in `author`. Clients of the store without a token count as one.
  if (!caller?.site) return `token ${author ?? ''}`
  return visitorIdOf(caller.user, caller.address ?? '')
}

export function isVisitor(callerId: CallerId): boolean {
  return !callerId.startsWith('token ')
}
