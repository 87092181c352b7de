/** The keys of config sync. Whoever can write them controls nginx's master process, and private TLS keys are among them. */

import type { KeyScope } from '../../store/api/kv/query.ts'
import { cameThroughGateway, checkOperator, hasToken } from './access.ts'
import type { Api, Exchange } from './exchange.ts'
import { startsWith } from './prefix-rules.ts'
import { type Refusal, refuse } from './reply.ts'

/**
 * Refuses access to reserved keys, also by a shorter prefix, unless an operator or the holder of a token asks on the agent's
 * own port. What the token allows is checked later.
 * @param shows `names`: the request reads no value, so the caller's rules suffice on that port
 */
export function checkReservedKeys(
  api: Api,
  sender: Pick<Exchange, 'incoming' | 'caller'>,
  scopes: readonly KeyScope[],
  shows: 'names' | 'values' = 'values',
): Refusal | null {
  const { reservedPrefix, gatewayAccess } = api
  if (reservedPrefix === null || !includesReserved(scopes, reservedPrefix)) return null
  const prefix = Buffer.from(reservedPrefix).toString()
  const isDirect = !cameThroughGateway(sender.incoming)
  if ((isDirect || gatewayAccess) && hasToken(sender.caller)) return null
  if (isDirect) {
    const what = `access to nginx's configuration (the keys below ${prefix})`
    return shows === 'names' ? null : checkOperator(api, sender, what)
  }
  const detail = `keys below ${prefix} are nginx configuration; they can be read and written only on an agent's own port${gatewayAccess ? ', or with a token' : ''}`
  return refuse(403, 'RESERVED', detail)
}

export function includesReserved(scopes: readonly KeyScope[], reserved: Uint8Array): boolean {
  return scopes.some(
    ({ kind, bytes }) =>
      startsWith(bytes, reserved) || (kind === 'prefix' && startsWith(reserved, bytes)),
  )
}
