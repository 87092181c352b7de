/** The keys of config sync. Whoever can write them controls nginx's master process, and private TLS keys are among them. */

import { parseHostPort } from '../../shared/os/sockets.ts'
import { isClosed } from '../platform/openings.ts'
import type { KeyScope } from '../store-api/kv/query.ts'
import { cameThroughGateway, checkOperator, hasToken, isLocal } from './access.ts'
import { isTrustedReplica } from './agent-rights.ts'
import type { Api, Exchange } from './exchange.ts'
import { needsNoToken, presentedRights } from './permissions.ts'
import { isRefusal, type Refusal, refuse } from './reply.ts'

/**
 * Refuses access to reserved keys, also by a shorter prefix, unless an operator or the holder of a token asks on the agent's
 * own port. What the token allows is checked later.
 * @param shows `names`: the request reads no value, so everybody may send it to that port
 */
export function checkReservedKeys(
  api: Api,
  sender: Pick<Exchange, 'incoming' | 'caller' | 'head'>,
  scopes: readonly KeyScope[],
  shows: 'names' | 'values' = 'values',
): Refusal | null {
  const { reservedPrefix, gatewayAccess } = api
  if (reservedPrefix === null || !includesReserved(scopes, reservedPrefix)) return null
  const isOpenToClients = gatewayAccess && api.peers.edgeOf(sender.incoming.socket) === null
  if (isOpenToClients && !isClosed(api.ledger, 'config-by-clients')) return null
  const prefix = Buffer.from(reservedPrefix).toString()
  const isDirect = !cameThroughGateway(sender.incoming)
  if ((isDirect || gatewayAccess) && hasTokenFor(api, sender, reservedPrefix)) return null
  if (isDirect) {
    const what = `access to nginx's configuration (the keys below ${prefix})`
    const isOpen = isTrustedReplica(api, sender) || isOpenToHost(api, sender)
    return shows === 'names' || isOpen ? null : checkOperator(api, sender, what)
  }
  const detail = `keys below ${prefix} are nginx configuration; they can be read and written only on an agent's own port${gatewayAccess ? ', or with a token' : ''}`
  return refuse(403, 'RESERVED', detail)
}

/** The opening `remote-config`. Not for a member's address: the services of that host would have what their own agent refuses. */
function isOpenToHost(
  api: Api,
  { incoming, caller }: Pick<Exchange, 'incoming' | 'caller'>,
): boolean {
  const { socket } = incoming
  if (isLocal(socket) || 'encrypted' in socket || !needsNoToken(caller)) return false
  if (isClosed(api.ledger, 'remote-config')) return false
  const from = socket.remoteAddress?.replace(/^::ffff:/, '')
  const addresses = api.node
    .status()
    .members.flatMap(({ address, raftBind }) => [address, raftBind])
  return addresses.every(address => parseHostPort(address)?.host !== from)
}

/** While tokens are off nobody checks the rules of a token later, so it must be one for all of these keys. */
function hasTokenFor(
  { acl }: Api,
  { caller, head }: Pick<Exchange, 'caller' | 'head'>,
  prefix: Uint8Array,
): boolean {
  if (hasToken(caller)) return true
  const rights = presentedRights(acl, head)
  if (rights === null || isRefusal(rights)) return false
  return rights.unrestricted || rights.rules.mayWriteAll(prefix)
}

export function includesReserved(scopes: readonly KeyScope[], reserved: Uint8Array): boolean {
  return scopes.some(
    ({ kind, bytes }) =>
      startsWith(bytes, reserved) || (kind === 'prefix' && startsWith(reserved, bytes)),
  )
}

function startsWith(bytes: Uint8Array, prefix: Uint8Array): boolean {
  if (bytes.length < prefix.length) return false
  for (let at = 0; at < prefix.length; at++) if (bytes[at] !== prefix[at]) return false
  return true
}
