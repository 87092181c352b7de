import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { pino } from 'pino'
import t from 'tap'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { listen } from '../../../src/lib/os/sockets.ts'
import { createPeerConnections } from '../../../src/main/peer-connections.ts'
import type { Config } from '../../../src/platform/settings/config.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { StreamMultiplexer } from '../../../src/store/peers/stream-multiplexer.ts'

t.test('a starting agent answers forwarded writes with 421 until it serves HTTP', async t => {
  const clock = new SystemClock()
  const config = { peers: null } as Config
  const peers = createPeerConnections(config, { clock, logger: pino({ level: 'silent' }) })
  const server = createServer(socket => peers.onHttp(socket, asNodeId('node1'), 'gateway'))
  await listen(server, { host: '127.0.0.1', port: 0 })
  const { port } = server.address() as AddressInfo
  const sender = new StreamMultiplexer(connect(port, '127.0.0.1'), { clock, onStream: null })
  t.teardown(() => {
    sender.socket.destroy()
    server.close()
  })
  const forward = async (label = '') => {
    const stream = sender.open(label)
    if (stream === null) throw new Error('no stream')
    stream.write('DELETE /key/a HTTP/1.1\r\nHost: a\r\n\r\n')
    return String((await Promise.race([once(stream, 'data'), once(stream, 'close')]))[0])
  }

  t.match(await forward(), /^HTTP\/1.1 421/)
  peers.attachHttp({
    acceptPeer: () => {},
    acceptForwarded: stream => stream.write('served'),
    acceptPeerStream: (stream, { peer }) => stream.write(peer),
  })
  t.equal(await forward(), 'served', 'the same connection then carries requests')
  t.equal(await forward('http'), 'node1', "only a stream with this label has the agent's rights")
})
