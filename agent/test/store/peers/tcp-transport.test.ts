// tier: rest
// runs: own-process

import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import {
  FilePeerIdentities,
  MemoryPeerIdentities,
  type PeerIdentities,
} from '../../../src/store/peers/admission.ts'
import { BODY_TYPE, encodeFrame } from '../../../src/store/peers/frame.ts'
import { greetingFrame, refusalFrame } from '../../../src/store/peers/handshake.ts'
import { encodeMessages } from '../../../src/store/peers/payload-codec.ts'
import type { TcpTransportOptions } from '../../../src/store/peers/tcp-transport.ts'
import {
  append,
  freePort,
  heartbeat,
  membersAt,
  node0,
  node1,
  node2,
  QUICK,
  Recorder,
  tcp,
} from './harness.ts'
import { freePorts, identity, raw, started } from './tcp-harness.ts'
import { transportContract } from './transport.contract.ts'

t.test('the TCP transport keeps the contract of all transports', async t => {
  transportContract(t, async () => {
    const ports = await freePorts()
    return { transport: id => tcp(id, ports).transport }
  })
})

t.test('a node that is not accepted learns the reason, which both sides log', async t => {
  const cases: readonly [string, Partial<TcpTransportOptions>, NodeId, RegExp][] = [
    [
      'another cluster',
      { identity: identity(node0, { clusterId: 'other' }) },
      node0,
      /node0 belongs to cluster other, but node1 belongs to another cluster$/,
    ],
    ['an unknown id', { identity: identity('node9' as NodeId) }, node0, /node9 is not a member/],
    [
      'its own id',
      { identity: identity(node1) },
      node0,
      /another agent uses the id of this node, node1/,
    ],
  ]
  for (const [name, options] of cases) {
    t.test(name, async t => {
      const expected = cases.find(row => row[0] === name)?.[3] ?? /never/
      const ports = await freePorts()
      const port = ports.get(node1) ?? 0
      const b = await started(t, node1, ports)
      const a = await started(t, node0, new Map(), { ...options, listen: '127.0.0.1:0' })
      a.transport.setMembership({ members: membersAt(new Map([[node2, port]])), mayBeStale: false })
      await until(`the connecting node knows the reason: ${a.error(node2)}`, () =>
        expected.test(a.error(node2)),
      )
      t.match(b.lines.join('\n'), expected)
      t.equal(a.connected(node2), false)
      a.transport.send([heartbeat(node0, node2, 1)])
      await until('reported', () => a.recorder.unreachable.length === 1)
      t.same(b.recorder.messages, [])
    })
  }
})

t.test('a node that reaches another node than expected is refused with both names', async t => {
  const ports = await freePorts()
  const b = await started(t, node1, ports)
  const crossed = new Map(ports).set(node2, ports.get(node1) ?? 0)
  const a = await started(t, node0, crossed)
  await until('refused', () => a.error(node2) !== '')
  t.match(a.error(node2), /node0 tried to connect to node2, but reached node1/)
  await until('the correct address works', () => a.connected(node1))
  t.equal(
    b.lines.filter(line => line.includes('tried to connect to node2')).length,
    1,
    'logged once, although it connects again and again',
  )
})

t.test(
  'a node that connects checks the id, the cluster and the version of the other side',
  async t => {
    const answers: readonly [Uint8Array, RegExp][] = [
      [
        greetingFrame('welcome', identity(node2), node0),
        /127\.0\.0\.1:\d+ is the address of node2, not of node1/,
      ],
      [greetingFrame('welcome', identity(node1, { clusterId: 'x' }), node0), /cluster x/],
      [greetingFrame('welcome', identity(node1), node2), /tried to connect to node2/],
      [greetingFrame('hello', identity(node1), node0), /hello where a welcome/],
      [refusalFrame('no\x1b[31m room'), /refused: no\?\[31m room/],
      [otherVersion(BODY_TYPE.welcome), /protocol version 9/],
      [Buffer.from('HTTP/1.1 400 Bad Request\r\n\r\n'), /unexpected data from the peer/],
    ]
    for (const [answer, expected] of answers) {
      const ports = await freePorts()
      const server = createServer(socket => {
        socket.on('error', () => {})
        socket.end(answer)
      })
      server.listen(ports.get(node1), '127.0.0.1')
      await once(server, 'listening')
      t.teardown(() => server.close())
      const a = await started(t, node0, ports)
      await until(`${expected}, was: ${a.error(node1)}`, () => expected.test(a.error(node1)))
      t.equal(a.connected(node1), false, `${expected}`)
    }
  },
)

function otherVersion(code: number): Uint8Array {
  return encodeFrame(body => {
    body.u8(code).raw(Buffer.from('RAFT-NGX')).u8(9).raw(new Uint8Array(30))
  })
}

t.test(
  'connections without a valid handshake are closed, with few log lines (attack rows 31, 45)',
  async t => {
    const ports = await freePorts()
    const b = await started(t, node1, ports)
    const port = ports.get(node1) ?? 0
    const noise = new Uint8Array(1_000_000).map((_, at) => (at * 7919) >>> 3)
    const hello = greetingFrame('hello', identity(node0), node1)
    const connections = await Promise.all([
      raw(t, port, `GET /raft HTTP/1.1\r\nHost: ${'x'.repeat(5_000)}\r\n\r\n`),
      raw(t, port, Buffer.from('16030100f8010000f40303', 'hex')),
      raw(t, port, 'SSH-2.0-OpenSSH_9.2\r\n'),
      raw(t, port, noise),
      raw(t, port, new Uint8Array(100_000)),
      raw(t, port),
      raw(t, port, hello.subarray(0, 20)),
      raw(
        t,
        port,
        encodeFrame(body => body.u8(BODY_TYPE.ping)),
      ),
      raw(t, port, encodeMessages([heartbeat(node0, node1, 1)]).frames[0] ?? ''),
      raw(t, port, Buffer.concat([hello, new Uint8Array(3)])),
      raw(t, port, otherVersion(BODY_TYPE.hello)),
      raw(t, port, greetingFrame('welcome', identity(node0), node1)),
    ])
    await until('all are closed', () => connections.every(connection => connection.closed()))
    t.same(b.recorder.messages, [])
    t.equal(
      b.lines.filter(line => line.startsWith('closed')).length <= 2,
      true,
      'at most one line a second',
    )
    t.equal(Math.max(...b.lines.map(line => line.length)) <= 1_000, true)
    t.match(connections[10]?.text(), /node1 does not support protocol version 9, only 3/)
    t.equal(connections[9]?.text(), '', 'data before the welcome is not answered with a welcome')
    const a = await started(t, node0, ports)
    await until('peers are still accepted', () => a.connected(node1))
  },
)

t.test('many silent connections do not keep a peer out', async t => {
  const ports = await freePorts()
  const limits = { ...QUICK, unauthenticatedMax: 4, handshakeMs: 60_000 }
  await started(t, node1, ports, { limits })
  const silent: { closed: () => boolean }[] = []
  for (let at = 0; at < 12; at++) silent.push(await raw(t, ports.get(node1) ?? 0))
  await until(
    'the oldest are closed',
    () => silent.filter(connection => connection.closed()).length >= 8,
  )
  const a = await started(t, node0, ports)
  await until('the peer is accepted', () => a.connected(node1))
})

t.test(
  'a malformed frame closes the connection, and nothing that arrived with it is handled',
  async t => {
    const ports = await freePorts()
    const b = await started(t, node1, ports)
    const hello = greetingFrame('hello', identity(node0), node1)
    const [good] = encodeMessages([heartbeat(node0, node1, 1)]).frames
    if (good === undefined) throw new Error('a frame')
    const flipped = Uint8Array.from(good)
    flipped[12] = (flipped[12] ?? 0) ^ 1
    const notANumber = encodeFrame(body => {
      body.u8(BODY_TYPE.messages).u8(6).f64(Number.NaN).f64(1)
    })
    const announced = new Uint8Array(8).fill(0xff)
    const unknown = encodeFrame(body => body.u8(99))
    for (const bad of [flipped, notANumber, announced, unknown]) {
      const peer = await raw(t, ports.get(node1) ?? 0, hello)
      await until('welcomed', () => peer.text().includes('node1-1'))
      peer.socket.write(Buffer.concat([good, bad, good]))
      await until('closed', () => peer.closed())
    }
    t.same(b.recorder.messages, [])
    const peer = await raw(t, ports.get(node1) ?? 0, hello)
    await until('welcomed', () => peer.text().includes('node1-1'))
    for (const byte of good) peer.socket.write(Uint8Array.of(byte))
    await until(
      'a valid frame is read even if it arrives byte by byte',
      () => b.recorder.messages.length === 1,
    )
    const newer = await raw(t, ports.get(node1) ?? 0, hello)
    await until(
      'a newer connection of the same node replaces the older one',
      () => peer.closed() && newer.text() !== '',
    )
  },
)

/** A server that completes the handshake as node1 and then calls `then`. */
async function fakePeer(t: Test, port: number, then: (socket: Socket) => void) {
  const sockets: Socket[] = []
  const server = createServer(socket => {
    sockets.push(socket)
    socket.on('error', () => {})
    socket.once('data', () => {
      socket.write(greetingFrame('welcome', identity(node1), node0))
      then(socket)
    })
  })
  server.listen(port, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  return sockets
}

t.test('a peer that stops reading uses bounded memory and is reported once', async t => {
  const ports = await freePorts()
  await fakePeer(t, ports.get(node1) ?? 0, socket => socket.pause())
  const queueBytesMax = 2 * 1024 * 1024
  const limits = { ...QUICK, queueBytesMax, pingMs: 60_000 }
  const a = await started(t, node0, ports, { limits })
  await until('connected', () => a.connected(node1))
  const payload = new Uint8Array(256 * 1024)
  const before = process.memoryUsage().arrayBuffers
  for (let at = 0; at < 400; at++) {
    a.transport.send([append(node0, node1, payload)])
    await new Promise(resolve => setImmediate(resolve))
  }
  const grown = process.memoryUsage().arrayBuffers - before
  t.equal(grown < 30 * 1024 * 1024, true, `100 MiB sent, ${grown} bytes buffered`)
  t.same(a.recorder.unreachable, [node1])
  t.equal(a.connected(node1), true)
})

t.test('the connection to a silent peer is closed and opened again', async t => {
  const ports = await freePorts()
  const sockets = await fakePeer(t, ports.get(node1) ?? 0, socket => socket.resume())
  const a = await started(t, node0, ports)
  await until('connected again', () => sockets.length >= 2)
  t.match(a.lines.join('\n'), /no response for 0\.2 s/)
  t.same(a.recorder.unreachable.length >= 1, true)
})

t.test('pings keep an idle connection open', async t => {
  const ports = await freePorts()
  const limits = { ...QUICK, pingMs: 20 }
  const a = await started(t, node0, ports, { limits })
  const b = await started(t, node1, ports, { limits })
  await until('connected', () => a.connected(node1) && b.connected(node0))
  const end = performance.now() + 400
  await until('time for twenty pings', () => performance.now() > end)
  t.same([a.recorder.unreachable, b.recorder.unreachable], [[], []])
  t.equal(a.connected(node1) && b.connected(node0), true)
})

t.test(
  'B17 a peer that lost its data directory is refused in both directions, also after a restart',
  async t => {
    const directory = t.testdir()
    const ports = await freePorts()
    const identities = await FilePeerIdentities.open(directory)
    const first = await started(t, node0, ports, { identities })
    const peer = await started(t, node1, ports)
    await until('connected', () => first.connected(node1) && peer.connected(node0))
    await peer.transport.close()
    await first.transport.close()

    const reopened = await FilePeerIdentities.open(directory)
    const again = await started(t, node0, ports, { identities: reopened })
    const wiped = await started(t, node1, ports, {
      identity: identity(node1, { incarnation: 'wiped' }),
    })
    const reason =
      /node1 was known with another data directory \(incarnation now wiped\).*may not vote/
    await until('refused by the node that connects', () => reason.test(again.error(node1)))
    await until('refused by the node that accepts', () => reason.test(wiped.error(node0)))
    t.strictSame([wiped.recorder.refusedBy[0], again.recorder.refusedBy], [node0, []])
    wiped.transport.send([heartbeat(node1, node0, 1)])
    await until('dropped', () => wiped.recorder.unreachable.length === 1)
    await wiped.transport.close()
    const restored = await started(t, node1, ports)
    await until(
      'accepted once its data directory is restored',
      () => again.connected(node1) && restored.connected(node0),
    )
    t.same(again.recorder.messages, [])
  },
)

t.test('in a cluster that keeps everything in memory, a restarted node is refused', async t => {
  const identities = new MemoryPeerIdentities()
  t.equal(await identities.verify(node1, 'a'), null)
  t.equal(await identities.verify(node1, 'a'), null)
  t.match(await identities.verify(node1, 'b'), /node1 has restarted/)
})

t.test('a peer is not accepted before its incarnation could be recorded', async t => {
  const ports = await freePorts()
  let broken = true
  const memory = new MemoryPeerIdentities()
  const identities: PeerIdentities = {
    record: async () => {},
    keepOnly: async () => {},
    mismatchReason: () => '',
    verify: async (peer: NodeId, incarnation: string) => {
      if (broken) throw new Error('record node1', { cause: new Error('disk full') })
      return memory.verify(peer, incarnation)
    },
  }
  const a = await started(t, node0, ports, { identities })
  const b = await started(t, node1, ports)
  await until(
    'the node that connects closes the connection',
    () => a.error(node1) === 'record node1: disk full',
  )
  await until(
    'and refuses connections of the peer',
    () => b.error(node0) === 'refused: record node1: disk full',
  )
  broken = false
  await until('accepted', () => a.connected(node1) && b.connected(node0))
})

t.test('the error for a port in use names the address and the cause', async t => {
  const ports = await freePorts()
  await started(t, node0, ports)
  const second = tcp(node0, ports)
  t.teardown(() => second.transport.close())
  await t.rejects(second.transport.start(new Recorder()), {
    message: /cannot listen for peers on 127.0.0.1:\d+: the address is in use.*EADDRINUSE/,
  })
  t.throws(() => tcp(node0, ports, { listen: 'nowhere' }), /must be host:port, not nowhere/)
})

t.test('when a peer connects, this node connects to it at once', async t => {
  const ports = await freePorts()
  const limits = { ...QUICK, backoffMinMs: 60_000, backoffMaxMs: 60_000 }
  const a = await started(t, node0, ports, { limits })
  await until('the peer is not running yet', () => a.error(node1).includes('refused'))
  await started(t, node1, ports)
  await until('connected long before the next attempt was due', () => a.connected(node1))
})

t.test('a member with a new address is found where its greeting says', async t => {
  const ports = await freePorts()
  const a = await started(t, node0, ports)
  const before = await started(t, node1, ports)
  await until('connected at the address in the membership', () => a.connected(node1))
  await before.transport.close()
  const port = await freePort()
  await started(t, node1, new Map(ports).set(node1, port))
  await until('connected at the new address', () => a.connected(node1))
  await until(
    'the node learns the address',
    () => a.recorder.connected.at(-1)?.raftBind === `127.0.0.1:${port}`,
  )
})
