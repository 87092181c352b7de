import { createServer, type Socket } from 'node:net'
import { mayRunAgents, TcpOwners } from '../../lib/os/tcp-owner.ts'
import { type Connector, PLAIN_TCP } from './connector.ts'

const OTHER_USER =
  'the connection belongs to another user of this host, a deployed state machine or nginx: run all agents as one user, or set peer_secret_file'

/** Plain TCP for agents that share a host and have no credentials. They know each other by their user, who has all their data. */
export const OWN_USER_TCP: Connector = {
  ...PLAIN_TCP,
  createListener(handler) {
    const owners = new TcpOwners()
    const pending = new Set<Socket>()
    const server = createServer({ noDelay: true, keepAlive: true }, async socket => {
      const address = socket.remoteAddress ?? ''
      const close = (): void => void socket.destroy()
      pending.add(socket.on('error', close))
      const owner = await owners.ofOtherEnd(socket)
      pending.delete(socket)
      if (socket.destroyed || owner === null) return close()
      if (!mayRunAgents(owner)) {
        close()
        return handler.onRejected(address, OTHER_USER)
      }
      handler.onConnection({ socket, authenticatedPeer: null, protocol: 'raft' })
    })
    return {
      server,
      closePending() {
        for (const socket of pending) socket.destroy()
      },
    }
  },
}
