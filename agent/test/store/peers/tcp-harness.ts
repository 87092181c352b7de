import { once } from 'node:events'
import { connect } from 'node:net'
import type { Test } from 'tap'
import type { Identity, NodeId } from '../../../src/raft/types.ts'
import type { LocalNode } from '../../../src/store/peers/handshake.ts'
import type { TcpTransportOptions } from '../../../src/store/peers/tcp-transport.ts'
import { addressesOf, freePort, node0, node1, node2, Recorder, tcp } from './harness.ts'

/** A free port for each of the three nodes. */
export async function freePorts(): Promise<ReadonlyMap<NodeId, number>> {
  const ports = new Map<NodeId, number>()
  for (const id of [node0, node1, node2]) ports.set(id, await freePort())
  return ports
}

type Ports = ReadonlyMap<NodeId, number>

/** Starts a transport and closes it after the test. */
export async function started(
  t: Test,
  id: NodeId,
  ports: Ports,
  options: Partial<TcpTransportOptions> = {},
) {
  const created = tcp(id, ports, options)
  const recorder = new Recorder()
  t.teardown(() => created.transport.close())
  await created.transport.start(recorder)
  const error = (peer: NodeId) =>
    created.transport.links().find(link => link.peer === peer)?.lastError ?? ''
  const connected = (peer: NodeId) =>
    created.transport.links().some(link => link.peer === peer && link.connected)
  return { ...created, recorder, error, connected }
}

/** Identity and addresses of a node, as its greetings contain them. */
export function identity(nodeId: NodeId, change: Partial<Identity> = {}): LocalNode {
  const { address, raftBind, gateway } = addressesOf(nodeId)
  const addresses = { address, raftBind, gateway }
  return { clusterId: 'test', nodeId, incarnation: `${nodeId}-1`, ...addresses, ...change }
}

/** Opens a TCP connection to a node, sends `data`, and records what comes back. */
export async function raw(t: Test, port: number, ...data: readonly (Uint8Array | string)[]) {
  const socket = connect({ port, host: '127.0.0.1' })
  const received: Buffer[] = []
  t.teardown(() => socket.destroy())
  let closed = false
  socket.on('data', chunk => received.push(chunk))
  socket.on('close', () => {
    closed = true
  })
  socket.on('error', () => {})
  await once(socket, 'connect')
  for (const bytes of data) socket.write(bytes)
  return {
    socket,
    text: () => Buffer.concat(received).toString('latin1'),
    closed: () => closed,
  }
}
