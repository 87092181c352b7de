/** Takes the visitors of a member whose agent is away. `server/relay/visitor-relay.ts` sends them. */

import type { ServerResponse } from 'node:http'
import { Duplex } from 'node:stream'
import { isFromAgent } from '../../../../platform/http/access.ts'
import { isRefusal, refuse } from '../../../../platform/http/reply.ts'
import type { RouteOf } from '../../../../platform/http/route.ts'
import { MACHINE_BODY_BYTES, RELAYED_PATH, RELAYED_TYPE } from '../../../../types/visitors.ts'
import { VISITOR_LIMITS } from '../../../shared/visitor-limits.ts'
import { Bodies } from '../../admission/uploads.ts'
import { AGENTS_ONLY } from '../../leader/leader-route.ts'
import type { VisitorServer } from './server.ts'

const MESSAGE_BYTES_MAX = MACHINE_BODY_BYTES.max + 2 * VISITOR_LIMITS.headBytes
const NOT_TAKEN = refuse(503, 'NOT_SERVING', 'this agent takes no visitors; nothing was changed')

export const RELAYED_ROUTE: RouteOf<{ readonly visitorServer: VisitorServer }> = {
  name: 'machine-visits',
  // The handler checks the sender.
  permission: 'open',
  needsKeys: true,
  method: 'POST',
  path: new RegExp(`^${RELAYED_PATH}$`),
  doc: null,
  bodyBytesMax: MESSAGE_BYTES_MAX,
  bind({ service, off }) {
    const bodies = new Bodies()
    return {
      async stream(api, { incoming }, outgoing) {
        if (off !== null || api.isEdge || !isFromAgent(api, incoming)) return AGENTS_ONLY
        const sender = { machine: '', caller: incoming.socket.remoteAddress ?? '' }
        const message = await bodies.read(incoming, sender, MESSAGE_BYTES_MAX)
        if (isRefusal(message)) return message
        if (!service.visitorServer.takesVisitors || outgoing.destroyed) return NOT_TAKEN
        outgoing.writeHead(200, { 'Content-Type': RELAYED_TYPE })
        service.visitorServer.accept(connectionOf(message, outgoing))
        return null
      },
    }
  },
}

/** A connection on which `message` arrives. What is written to it becomes the body of `outgoing`. */
function connectionOf(message: Buffer, outgoing: ServerResponse): Duplex {
  const connection = new Duplex({
    read() {},
    write: (chunk, _encoding, done) => outgoing.write(chunk, done),
    final: done => outgoing.end(done),
  })
  connection.once('close', () => outgoing.writableEnded || outgoing.destroy())
  outgoing.on('error', () => connection.destroy()).once('close', () => connection.destroy())
  connection.push(message)
  return connection
}
