/** Who counts as one caller when a module's time or room is short. */
import type { NewRequest } from './protocol.ts'

export type CallerId = string

/**
 * A caller is identified by its token, else by the user that the site has verified, else by its address. The sender chooses none of them.
 */
export function callerIdOf({ caller, author }: Pick<NewRequest, 'caller' | 'author'>): CallerId {
  // Tokens may share a name, but not the accessor in `author`. Clients of the store without a token count as one.
  if (!caller?.site) return `token ${author ?? ''}`
  if (caller.user) return `user ${caller.user}`
  return `address ${networkOf(caller.address ?? '')}`
}

export function isVisitor(callerId: CallerId): boolean {
  return !callerId.startsWith('token ')
}

/** An IPv6 host can choose any address in its /64. nginx writes addresses in one form, and mapped IPv4 addresses with dots. */
function networkOf(address: string): string {
  if (address.includes('.')) return address.slice(address.lastIndexOf(':') + 1)
  const [head = [], tail = []] = address.split('::').map(part => part.split(':').filter(Boolean))
  const zeros = Array.from({ length: 8 - head.length - tail.length }, () => '0')
  return [...head, ...zeros, ...tail].slice(0, 4).join(':')
}
