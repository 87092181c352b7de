/** Records who was refused for lack of rights, so that `status` can name them: see `access/operators`. */
import { isIP } from 'node:net'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import { cameThroughGateway } from './access.ts'
import type { IncomingRequest } from './body.ts'
import type { HostUsers } from './host-users.ts'
import { quote, type Refusal } from './reply.ts'

const LACKS_TOKEN: ReadonlySet<string> = new Set(['TOKEN_NEEDED', 'BAD_TOKEN', 'PROVE_PEER'])

/** @param path of the request, without its query */
export function noteRefusal(
  users: HostUsers,
  incoming: IncomingRequest,
  path: string,
  { code }: Refusal,
): void {
  if (code !== 'NOT_AN_OPERATOR' && !LACKS_TOKEN.has(code)) return
  const request = quote(`${incoming.method} ${path}`)
  const user = users.of(incoming.socket)
  const known = user === 'untold' ? null : user
  if (code !== 'NOT_AN_OPERATOR')
    users.refusedClients.add(known?.name ?? addressOf(incoming), request)
  // A state machine cannot become an operator, and its visitors must not be able to raise an alert.
  else if (known !== null && users.mayBecomeOperator(known)) users.refused.add(known, request)
}

/** Anybody can send the headers of a gateway, so only well-formed values are shown. */
function addressOf(incoming: IncomingRequest): string {
  if (!cameThroughGateway(incoming)) return incoming.socket.remoteAddress ?? ''
  const { rawHeaders } = incoming
  const header = (name: string): string =>
    rawHeaders.find((_, at) => at % 2 === 1 && rawHeaders[at - 1]?.toLowerCase() === name) ?? ''
  const client = header('x-raft-client')
  const gateway = header('x-raft-gateway')
  const isAddress = isIP(client) !== 0 && !client.includes('%')
  return `${isAddress ? client : 'a client'} through ${NODE_ID.test(gateway) ? gateway : 'a gateway'}`
}
