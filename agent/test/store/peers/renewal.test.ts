// tier: rest

/** Credentials change while nodes are connected: new connections replace the old ones, and no message is lost. */

import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import { type Connector, PLAIN_TCP } from '../../../src/store/peers/connector.ts'
import type { Credentials } from '../../../src/store/peers/credentials.ts'
import { BODY_TYPE, FrameReader } from '../../../src/store/peers/frame.ts'
import { greetingFrame } from '../../../src/store/peers/handshake.ts'
import { encodeMessages, RENEW_FRAME } from '../../../src/store/peers/payload-codec.ts'
import type { TlsConnector } from '../../../src/store/peers/tls-connector.ts'
import { append, heartbeat, node0, node1, QUICK, texts } from './harness.ts'
import { freePorts, identity, raw, started } from './tcp-harness.ts'
import { certificates, connectorOf, createCa, issue, rawTls } from './tls-harness.ts'

type Certificates = Extract<Credentials, { kind: 'certificates' }>

const old = await createCa()
const next = await createCa()
const own = new Map<NodeId, { readonly old: Credentials; readonly next: Credentials }>()
/** Credentials after step 2 of a CA rotation: certificates of the new CA, and both CAs are trusted. */
const between = new Map<NodeId, Credentials>()
for (const id of [node0, node1]) {
  const before = await issue(old, id)
  const after = await issue(next, id)
  own.set(id, { old: certificates(before, old, next), next: certificates(after, next) })
  between.set(id, certificates(after, old, next))
}

function pick(from: ReadonlyMap<NodeId, Credentials>, id: NodeId): Certificates {
  const found = from.get(id)
  if (found?.kind !== 'certificates') throw new Error(`no certificate for ${id}`)
  return found
}

function pairOf(id: NodeId): { readonly old: Credentials; readonly next: Credentials } {
  const pair = own.get(id)
  if (pair === undefined) throw new Error(`no certificate for ${id}`)
  return pair
}

/** Two nodes that have connected with certificates of the old CA, and now have those after step 2. */
async function connectedPair(t: Test, handshakeMs = 5_000) {
  const ports = await freePorts()
  const limits = {
    ...QUICK,
    pingMs: 1_000,
    handshakeMs,
    backoffMinMs: 60_000,
    backoffMaxMs: 60_000,
  }
  const node = async (id: NodeId) => {
    const connector = connectorOf(id, pairOf(id).old)
    return { ...(await started(t, id, ports, { connector, limits })), connector, id }
  }
  const a = await node(node0)
  const b = await node(node1)
  await until('connected', () => a.connected(node1) && b.connected(node0))
  for (const { connector, id } of [a, b]) connector.replaceCredentials(pick(between, id))
  return { a, b, port: ports.get(node1) ?? 0 }
}

const trustOnlyNext = ({
  connector,
  id,
}: {
  readonly connector: TlsConnector
  readonly id: NodeId
}) => connector.replaceCredentials(pairOf(id).next)

for (const side of ['the connecting side', 'the accepting side', 'both sides'] as const) {
  t.test(`no message is lost or reordered when the old CA is removed on ${side}`, async t => {
    const { a, b } = await connectedPair(t)
    const connections = [a.recorder.connected.length, b.recorder.connected.length]
    const sent = Array.from({ length: 600 }, (_, at) => heartbeat(node0, node1, at))
    const large = append(node0, node1, new Uint8Array(200_000).fill(7))
    for (const [at, message] of sent.entries()) {
      a.transport.send(at % 20 === 0 ? [large, message] : [message])
      if (at === 100 && side !== 'the accepting side') trustOnlyNext(a)
      if (at === 100 && side !== 'the connecting side') trustOnlyNext(b)
      await new Promise(resolve => setImmediate(resolve))
    }
    const ends = [a.recorder, b.recorder]
    await until('a new connection is open', () =>
      ends.every(({ connected: now }, at) => now.length > (connections[at] ?? 0)),
    )
    const last = heartbeat(node0, node1, 1_000)
    a.transport.send([last])
    const all = [...sent.flatMap((each, at) => (at % 20 === 0 ? [large, each] : [each])), last]
    await until('all arrived', () => b.recorder.messages.length >= all.length)
    t.strictSame(texts(b.recorder.messages), texts(all))
    t.strictSame(
      [a.recorder.unreachable, b.recorder.unreachable],
      [[], []],
      'no connection was reported as broken',
    )
    t.equal(a.connected(node1) && b.connected(node0), true)
    await a.transport.close()
    await b.transport.close()
  })
}

t.test(
  'a connection ends at once if the new one fails because the peer still has its old certificate',
  async t => {
    const { a, b } = await connectedPair(t)
    b.connector.replaceCredentials(pairOf(node1).old)
    trustOnlyNext(a)
    await until(a.error(node1), () =>
      /signed by a CA that is not in peer_tls\.ca/.test(a.error(node1)),
    )
    t.strictSame([a.connected(node1), a.recorder.unreachable], [false, [node1]])
    await until('in both directions', () => !b.connected(node0))
  },
)

/** Connects as node0 with a certificate of the old CA, and ignores the request to renew the connection. */
async function peerThatNeverRenews(t: Test, port: number) {
  const { cert, key } = pairOf(node0).old as Certificates
  const peer = rawTls(t, port, { cert, key })
  const reader = new FrameReader(4_096)
  const bodies: number[] = []
  peer.socket.on('data', chunk => {
    for (const body of reader.push(chunk)) bodies.push(body[0] ?? -1)
  })
  peer.socket.on('secureConnect', () =>
    peer.socket.write(greetingFrame('hello', identity(node0), node1)),
  )
  await until('welcomed', () => bodies.includes(BODY_TYPE.welcome))
  return { ...peer, bodies }
}

t.test(
  'a peer that does not renew its connection is disconnected after the handshake timeout',
  async t => {
    const ports = await freePorts()
    const connector = connectorOf(node1, pairOf(node1).old)
    const limits = { ...QUICK, pingMs: 60_000, handshakeMs: 300 }
    const b = await started(t, node1, ports, { connector, limits })
    const peer = await peerThatNeverRenews(t, ports.get(node1) ?? 0)
    trustOnlyNext({ connector, id: node1 })
    await until('asked to renew', () => peer.bodies.includes(BODY_TYPE.renew))
    await until('disconnected', () => peer.closed())
    t.match(
      b.lines.join('\n'),
      /node0 \(127\.0\.0\.1:\d+\).*: not replaced and ended within 0\.3 s/,
    )
  },
)

t.test('a TLS handshake that began before the old CA was removed is refused', async t => {
  const { b, port } = await connectedPair(t)
  const socket = connect(port, '127.0.0.1')
  t.teardown(() => socket.destroy())
  let isConnected = false
  socket.once('connect', () => {
    isConnected = true
  })
  await until('connected', () => isConnected)
  // Connections are accepted in order: once a later one is closed, the server has accepted this one.
  const later = rawTls(t, port, {})
  await until('a later connection was handled', () => later.closed())
  trustOnlyNext(b)
  const { cert, key } = pairOf(node0).old as Certificates
  const late = rawTls(t, port, { cert, key, socket })
  late.socket.on('secureConnect', () =>
    late.socket.write(greetingFrame('hello', identity(node0), node1)),
  )
  await until('closed', () => late.closed())
  t.equal(late.text(), '', 'there was no welcome')
})

t.test(
  'HTTP connections with a certificate of the old CA are closed after the handshake timeout',
  async t => {
    const ports = await freePorts()
    const connector = connectorOf(node1, pairOf(node1).old)
    const sockets: Socket[] = []
    await started(t, node1, ports, {
      connector,
      limits: { ...QUICK, handshakeMs: 300 },
      onHttp: socket => {
        sockets.push(socket)
        socket.resume()
      },
    })
    const port = ports.get(node1) ?? 0
    const dial = async (credentials: Credentials) => {
      const before = sockets.length
      const to = { host: '127.0.0.1', port }
      const socket = connectorOf(node0, credentials).dial(
        { to, peer: null, protocol: 'http' },
        () => {},
      )
      socket.on('error', () => {})
      t.teardown(() => socket.destroy())
      await until('accepted', () => sockets.length > before)
    }
    await dial(pairOf(node0).old)
    await dial(pick(between, node0))
    trustOnlyNext({ connector, id: node1 })
    await until('ended', () => sockets[0]?.destroyed === true)
    t.equal(sockets[1]?.destroyed, false, 'connections of the new CA stay open')
  },
)

/** Plain TCP whose connections lose their trust when `distrust` is called. */
function revocableConnector() {
  let trusted = true
  let aged = false
  const changes = new Set<() => void>()
  const connector: Connector = {
    ...PLAIN_TCP,
    isTrusted: () => trusted,
    hasOldKeys: () => aged,
    onCredentialsChange: callback => {
      changes.add(callback)
      return () => changes.delete(callback)
    },
  }
  const distrust = () => {
    trusted = false
    for (const change of changes) change()
  }
  const age = () => {
    aged = true
  }
  return { connector, distrust, age }
}

/** Starts node0 and a fake node1, which calls `onSocket` for each connection after its hello. */
async function withFakePeer(
  t: Test,
  onSocket: (socket: Socket, number: number) => void,
  pingMs = 60_000,
) {
  const ports = await freePorts()
  const sockets: Socket[] = []
  const server = createServer(socket => {
    sockets.push(socket)
    const number = sockets.length
    socket.on('error', () => {})
    socket.once('data', () => onSocket(socket, number))
  })
  server.listen(ports.get(node1), '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  const { connector, distrust, age } = revocableConnector()
  const waits = { backoffMinMs: 60_000, backoffMaxMs: 60_000 }
  const limits = { ...QUICK, ...waits, pingMs, silentPingsMax: 1_000, renewKeysRetryMs: 0 }
  const a = await started(t, node0, ports, { connector, limits })
  await until('connected', () => a.connected(node1))
  return { a, sockets, distrust, age }
}

const WELCOME = greetingFrame('welcome', identity(node1), node0)

t.test(
  'if the peer closes the old connection instead (an older version), the new one is used at once',
  async t => {
    const { a, sockets, distrust } = await withFakePeer(t, (socket, number) => {
      if (number === 2) return
      socket.write(WELCOME)
      socket.on('data', () => socket.destroy())
    })
    distrust()
    await until('the old connection has ended', () => a.recorder.unreachable.length > 0)
    await until('the new connection is open', () => sockets.length === 2)
    t.equal(a.connected(node1), false)
    sockets[1]?.write(WELCOME)
    await until('connected without another attempt', () => a.connected(node1))
    t.strictSame([a.recorder.unreachable, a.recorder.down], [[node1], []])
  },
)

t.test('the old connection is closed if the new one fails', async t => {
  const { a, sockets, distrust } = await withFakePeer(t, (socket, number) => {
    if (number === 2) socket.destroy()
    else socket.resume().write(WELCOME)
  })
  distrust()
  await until('ended', () => sockets[0]?.destroyed === true)
  t.match(a.error(node1), /closed/)
  t.strictSame(a.recorder.unreachable, [node1])
})

t.test('a connection with old keys stays in use until a new one is open', async t => {
  const onSocket = (socket: Socket, number: number) => {
    if (number === 2) socket.destroy()
    else socket.resume().write(WELCOME)
  }
  const { a, sockets, age } = await withFakePeer(t, onSocket, 20)
  age()
  await until('connected at the second attempt', () => a.recorder.connected.length > 1)
  t.ok(sockets.length >= 3)
  t.strictSame(a.recorder.unreachable, [])
})

t.test('data queued on the old connection still arrives', async t => {
  let bytes = 0
  const { a, sockets, distrust } = await withFakePeer(t, (socket, number) => {
    socket.write(WELCOME)
    if (number === 1) socket.pause()
  })
  const payload = new Uint8Array(8 * 1024 * 1024)
  a.transport.send([append(node0, node1, payload)])
  await new Promise(resolve => setImmediate(resolve))
  const connections = a.recorder.connected.length
  distrust()
  await until('a new connection is open', () => a.recorder.connected.length > connections)
  let ended = false
  sockets[0]?.on('data', chunk => {
    bytes += chunk.length
  })
  sockets[0]?.on('end', () => {
    ended = true
  })
  sockets[0]?.resume()
  await until('the old connection was read to its end', () => ended)
  t.ok(bytes > payload.length, `${bytes} bytes`)
  t.strictSame(a.recorder.unreachable, [])
})

t.test('a new connection is read only after the old one has ended', async t => {
  const ports = await freePorts()
  const port = ports.get(node1) ?? 0
  const b = await started(t, node1, ports, { limits: { ...QUICK, pingMs: 60_000 } })
  const connectAsNode0 = async () => {
    const peer = await raw(t, port, greetingFrame('hello', identity(node0), node1))
    await until('welcomed', () => peer.text().includes('node1-1'))
    return peer
  }
  const frame = (commit: number) =>
    encodeMessages([heartbeat(node0, node1, commit)]).frames[0] ?? WELCOME
  const first = await connectAsNode0()
  first.socket.write(Buffer.concat([frame(1), RENEW_FRAME]))
  await until('arrived', () => b.recorder.messages.length === 1)
  const second = await connectAsNode0()
  second.socket.write(Buffer.concat([frame(3), RENEW_FRAME]))
  const third = await connectAsNode0()
  third.socket.write(frame(4))
  const noise = await raw(t, port, 'not a handshake: the connection is closed')
  await until('everything sent before was handled', () => noise.closed())
  t.equal(b.recorder.messages.length, 1, 'frames of the newer connections are not read yet')
  first.socket.end(frame(2))
  await until('the second connection is read', () => b.recorder.messages.length >= 3)
  second.socket.end()
  await until('the third connection is read', () => b.recorder.messages.length >= 4)
  const expected = [1, 2, 3, 4].map(commit => heartbeat(node0, node1, commit))
  t.strictSame(texts(b.recorder.messages), texts(expected))
})

t.test('a peer that keeps replacing its connection has at most five open', async t => {
  const ports = await freePorts()
  const port = ports.get(node1) ?? 0
  const limits = { ...QUICK, pingMs: 60_000, handshakeMs: 60_000 }
  const b = await started(t, node1, ports, { limits })
  const peers: Awaited<ReturnType<typeof raw>>[] = []
  const connectAsNode0 = async () => {
    const peer = await raw(t, port, greetingFrame('hello', identity(node0), node1))
    await until('welcomed', () => peer.text().includes('node1-1'))
    peers.push(peer)
    return peer
  }
  const first = await connectAsNode0()
  const message = encodeMessages([heartbeat(node0, node1, 1)]).frames[0] ?? WELCOME
  first.socket.write(Buffer.concat([message, RENEW_FRAME]))
  await until('the connection is marked for replacement', () => b.recorder.messages.length === 1)
  for (let at = 0; at < 20; at++) await connectAsNode0()
  const open = () => peers.filter(peer => !peer.closed())
  await until('the oldest are closed', () => open().length <= 5)
  t.equal(peers.at(-1)?.closed(), false)
})

for (const [limit, keyLimits] of Object.entries({
  bytes: { ms: 60_000, bytes: 400_000 },
  age: { ms: 300, bytes: 1e9 },
})) {
  t.test(`TLS keys are renewed by ${limit}, and no message is lost or reordered`, async t => {
    const ports = await freePorts()
    const start = (id: NodeId) =>
      started(t, id, ports, { connector: connectorOf(id, pairOf(id).old, { keyLimits }) })
    const a = await start(node0)
    const b = await start(node1)
    await until('connected', () => a.connected(node1) && b.connected(node0))
    const sent: ReturnType<typeof append>[] = []
    const before = a.recorder.connected.length
    await until('replaced twice', () => {
      sent.push(append(node0, node1, new Uint8Array(20_000).fill(sent.length)))
      a.transport.send(sent.slice(-1))
      return a.recorder.connected.length >= before + 2
    })
    await until('all arrived', () => b.recorder.messages.length >= sent.length)
    t.strictSame(texts(b.recorder.messages), texts(sent))
    t.strictSame([a.recorder.unreachable, b.recorder.unreachable], [[], []])
  })
}
