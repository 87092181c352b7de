/**
 * Opens the HTTP connections from config sync's companion process, which runs as root, to the local
 * agent. While the agent is down, any user of the host could listen on its port and feed root a
 * configuration. So nothing is sent until the user who owns the other end is known to be trusted.
 * That check is slow on a busy gateway, so connections are reused.
 */

import { once } from 'node:events'
import { Agent } from 'node:http'
import { connect, type NetConnectOpts, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Owner, TcpOwners } from '../../../lib/os/tcp-owner.ts'

/**
 * The idle timeout of a connection. It is shorter than the agent's timeout, so that the companion
 * closes an idle connection first.
 */
const IDLE_MS = 30_000
/**
 * The pauses between lookups of the user who owns the other end. That user is unknown until the
 * listener has accepted the connection.
 */
const ACCEPT_PAUSES_MS = [20, 100, 500, 2_000]

/**
 * Returns a `node:http` agent that hands out only connections to a trusted listener.
 * @param agentUid returns the agent's user id, or null if it is unknown. With null, every listener
 * is trusted.
 */
export function createTrustedConnections(
  agentUid: () => number | null,
  owners: Pick<TcpOwners, 'ofOtherEnd'> = new TcpOwners(),
): Agent {
  const ownerOf = async (socket: Socket, uid: number): Promise<Owner> => {
    let owner = await owners.ofOtherEnd(socket, uid)
    for (const pauseMs of ACCEPT_PAUSES_MS) {
      if (owner !== null || socket.destroyed) break
      await sleep(pauseMs)
      owner = await owners.ofOtherEnd(socket, uid)
    }
    return owner
  }

  const verify = async (socket: Socket): Promise<void> => {
    await once(socket, 'connect')
    const expected = agentUid()
    if (expected === null) return
    const owner = await ownerOf(socket, expected)

    // Root, the agent's user and this process's own user are trusted. The owner `untold` also
    // passes: it means that the system does not reveal owners.
    if (['untold', 0, expected, process.geteuid?.()].includes(owner ?? -1)) return
    const withoutId = owner === 'machine' ? 'a deployed state machine' : 'an unknown user'
    const who = typeof owner !== 'number' ? withoutId : `the user with the id ${owner}`
    throw new Error(
      `the process on the agent's port is not trusted: it belongs to ${who}, not to the owner of raft_dir. Check which program listens on that port`,
    )
  }

  const createConnection = (
    options: NetConnectOpts,
    created: (error: Error | null, socket?: Socket) => void,
  ): void => {
    // A socket error makes `verify` fail.
    const socket = connect(options).on('error', () => {})
    verify(socket).then(
      () => created(null, socket),
      (error: Error) => {
        socket.destroy()
        created(error)
      },
    )
  }

  return Object.assign(new Agent({ keepAlive: true, timeout: IDLE_MS }), { createConnection })
}
