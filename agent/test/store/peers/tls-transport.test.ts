// tier: rest

import { randomBytes } from 'node:crypto'
import { connect as connectPlain } from 'node:net'
import { createServer as createTlsServer } from 'node:tls'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { asNodeId, type NodeId } from '../../../src/raft/types.ts'
import type { Credentials } from '../../../src/store/peers/credentials.ts'
import { greetingFrame } from '../../../src/store/peers/handshake.ts'
import { encodeMessages } from '../../../src/store/peers/payload-codec.ts'
import { heartbeat, membersAt, node0, node1, node2, tcp } from './harness.ts'
import { freePorts, identity, raw, started } from './tcp-harness.ts'
import { certificates, connectorOf, createCa, issue, rawTls, secret } from './tls-harness.ts'
import { transportContract } from './transport.contract.ts'

const ca = await createCa()
const credentialsOf = new Map<NodeId, Credentials>()
for (const id of [node0, node1, node2]) {
  credentialsOf.set(id, certificates(await issue(ca, id), ca))
}
const SECRET = secret('shared by all nodes')

function certificateOf(id: NodeId): Credentials {
  return credentialsOf.get(id) ?? SECRET
}

const MODES = { certificates: certificateOf, secret: () => SECRET } as const

for (const [mode, credentials] of Object.entries(MODES)) {
  t.test(`TLS with ${mode} keeps the contract of all transports`, async t => {
    transportContract(t, async () => {
      const ports = await freePorts()
      return {
        transport: id => tcp(id, ports, { connector: connectorOf(id, credentials(id)) }).transport,
      }
    })
  })
}

/** Starts node1, and node0 with other credentials, which connects to it. */
async function connectWith(t: Test, own: Credentials, other: Credentials, cluster?: string) {
  const ports = await freePorts()
  const b = await started(t, node1, ports, { connector: connectorOf(node1, own) })
  const a = await started(t, node0, new Map(), {
    connector: connectorOf(node0, other, { clusterId: cluster }),
    listen: '127.0.0.1:0',
  })
  const port = ports.get(node1) ?? 0
  a.transport.setMembership({ members: membersAt(new Map([[node1, port]])), mayBeStale: false })
  return { a, b }
}

t.test(
  'row 31: a node without valid credentials is refused in the handshake, and both sides log why',
  async t => {
    const foreign = await createCa()
    const past = new Date(Date.now() - 20 * 86_400_000)
    const ofOtherCluster = await issue(ca, node0, { cluster: 'other' })
    const rows: readonly [string, Credentials, RegExp, RegExp][] = [
      [
        'a certificate of another CA, which trusts ours',
        certificates(await issue(foreign, node0), foreign, ca),
        /signed by a CA that is not in peer_tls\.ca/,
        /closed by the peer during the handshake/,
      ],
      [
        'a certificate that has expired',
        certificates(await issue(ca, node0, { from: past }), ca),
        /has expired/,
        /closed by the peer during the handshake/,
      ],
      [
        'a certificate of another cluster, by the same CA',
        certificates(ofOtherCluster, ca),
        /127\.0\.0\.1:\d+: its certificate is not for a node of this cluster; alternative names: URI:raft-nginx:\/\/other\/node0/,
        /closed by the peer during the handshake/,
      ],
      [
        'the certificate of another node',
        certificates(await issue(ca, node2), ca),
        /the credentials of node2 were used with the id node0/,
        /refused: the credentials of node2 were used/,
      ],
      [
        'a secret in place of a certificate',
        SECRET,
        /^/,
        /signed by a CA that is not in peer_tls\.ca/,
      ],
    ]
    for (const [name, other, line, error] of rows) {
      const { a, b } = await connectWith(t, certificateOf(node1), other)
      await until(`${name}, logged: ${b.lines}`, () => line.test(b.lines.join('\n')))
      await until(`${name}, known: ${a.error(node1)}`, () => error.test(a.error(node1)))
      t.equal(a.connected(node1), false, name)
      a.transport.send([heartbeat(node0, node1, 1)])
      await until('reported', () => a.recorder.unreachable.length === 1)
      t.strictSame(
        [b.recorder.messages, b.recorder.connected],
        [[], []],
        `${name}: nothing arrives`,
      )
      await a.transport.close()
    }
  },
)

t.test('row 31: a node with a valid certificate that is not a member is refused', async t => {
  const node9 = asNodeId('node9')
  const ports = await freePorts()
  const b = await started(t, node1, ports, { connector: connectorOf(node1, certificateOf(node1)) })
  const a = await started(t, node0, new Map(), {
    connector: connectorOf(node9, certificates(await issue(ca, node9), ca)),
    identity: identity(node9),
    listen: '127.0.0.1:0',
  })
  const port = ports.get(node1) ?? 0
  a.transport.setMembership({ members: membersAt(new Map([[node1, port]])), mayBeStale: false })
  await until('refused', () => /node9 is not a member/.test(a.error(node1)))
  t.strictSame([b.recorder.messages, b.recorder.connected], [[], []])
})

t.test('a node with a different secret is refused', async t => {
  const { a, b } = await connectWith(t, SECRET, secret('a different one'))
  const closed = () => b.lines.find(line => line.startsWith('closed'))
  await until('refused', () => closed() !== undefined && a.error(node1) !== '')
  t.match(
    closed(),
    /closed a connection from 127\.0\.0\.1:\d+: the other side has a different secret/,
  )
  t.match(a.error(node1), /different secret/)
  t.strictSame([b.recorder.messages, b.recorder.connected, a.connected(node1)], [[], [], false])
})

t.test(
  'a node sends nothing to a server that does not authenticate as the expected peer',
  async t => {
    const foreign = await createCa()
    const rows: readonly [string, Credentials, Credentials, RegExp][] = [
      [
        'another CA',
        certificates(await issue(foreign, node1), foreign, ca),
        certificateOf(node0),
        /signed by a CA that is not in peer_tls\.ca/,
      ],
      [
        'another node',
        certificateOf(node2),
        certificateOf(node0),
        /must be for node1 of this cluster, but is for node2/,
      ],
      [
        'another cluster',
        certificates(await issue(ca, node1, { cluster: 'other' }), ca),
        certificateOf(node0),
        /is for no node of this cluster/,
      ],
      ['a certificate in place of the secret', certificateOf(node1), SECRET, /./],
    ]
    for (const [name, ofServer, ofClient, error] of rows) {
      const received: Buffer[] = []
      const { cert, key } = ofServer as Extract<Credentials, { kind: 'certificates' }>
      const server = createTlsServer({ cert, key, ALPNProtocols: ['raft-nginx'] }, socket => {
        socket.on('error', () => {})
        socket.on('data', chunk => received.push(chunk))
      })
      server.on('tlsClientError', () => {})
      server.listen(0, '127.0.0.1')
      await until('listening', () => server.listening)
      t.teardown(() => server.close())
      const { port } = server.address() as { port: number }
      const a = await started(t, node0, new Map([[node1, port]]), {
        connector: connectorOf(node0, ofClient),
        listen: '127.0.0.1:0',
      })
      await until(`${name}: ${a.error(node1)}`, () => error.test(a.error(node1)))
      t.equal(Buffer.concat(received).toString('latin1').includes('node0-1'), false, name)
      await a.transport.close()
    }
  },
)

t.test(
  'rows 31 and 45: connections without certificate, ALPN, TLS 1.3 or TLS at all are closed',
  async t => {
    for (const [mode, credentials] of Object.entries(MODES)) {
      const ports = await freePorts()
      const port = ports.get(node1) ?? 0
      const b = await started(t, node1, ports, {
        connector: connectorOf(node1, credentials(node1)),
      })
      const hello = greetingFrame('hello', identity(node0), node1)
      const message = encodeMessages([heartbeat(node0, node1, 1)]).frames[0] ?? hello
      const own = certificateOf(node0) as Extract<Credentials, { kind: 'certificates' }>
      const { cert, key } = own
      const begun = performance.now()
      const tlsClients = [
        rawTls(t, port, {}),
        rawTls(t, port, { cert, key, ALPNProtocols: ['http/1.1'] }),
        rawTls(t, port, { cert, key, maxVersion: 'TLSv1.2' }),
        ...(mode === 'secret' ? [rawTls(t, port, { cert, key })] : []),
      ]
      for (const { socket } of tlsClients) socket.on('secureConnect', () => socket.write(hello))
      const plainClients = [
        await raw(t, port, hello, message),
        await raw(t, port, 'GET /status HTTP/1.1\r\nHost: x\r\n\r\n'),
        await raw(t, port, 'SSH-2.0-OpenSSH_9.6\r\n'),
        await raw(t, port, randomBytes(1024 * 1024)),
        await raw(t, port),
      ]
      const all = [...tlsClients, ...plainClients]
      await until(`${mode}: all are closed`, () => all.every(each => each.closed()))
      for (const each of all) t.notMatch(each.text(), /node1-1/, 'and received nothing')
      t.strictSame(
        [b.recorder.messages, b.recorder.connected],
        [[], []],
        `${mode}: nothing arrived`,
      )
      const closed = b.lines.filter(line => line.startsWith('closed'))
      const linesMax = 1 + (performance.now() - begun) / 1000
      t.ok(closed.length >= 1 && closed.length <= linesMax, `${mode}: a line a second: ${closed}`)
      for (const line of b.lines) t.ok(line.length <= 1024, 'log lines are short')
      // Peers with valid credentials are still accepted.
      const a = await started(t, node0, ports, {
        connector: connectorOf(node0, credentials(node0)),
      })
      await until('a peer connects', () => a.connected(node1) && b.connected(node0))
    }
  },
)

t.test('a resumed TLS session is refused, and so is a certificate without ALPN', async t => {
  const ports = await freePorts()
  const port = ports.get(node1) ?? 0
  const b = await started(t, node1, ports, { connector: connectorOf(node1, certificateOf(node1)) })
  const { cert, key } = certificateOf(node0) as Extract<Credentials, { kind: 'certificates' }>
  const first = rawTls(t, port, { cert, key })
  let session: Buffer | undefined
  first.socket.on('session', ticket => {
    session ??= ticket
  })
  first.socket.on('secureConnect', () =>
    first.socket.write(greetingFrame('hello', identity(node0), node1)),
  )
  await until('welcomed', () => first.text().includes('node1-1') && session !== undefined)
  const connections = b.recorder.connected.length
  const resumed = rawTls(t, port, { cert, key, session })
  let reused = false
  resumed.socket.on('secureConnect', () => {
    reused = resumed.socket.isSessionReused()
    resumed.socket.write(greetingFrame('hello', identity(node0), node1))
  })
  const withoutAlpn = rawTls(t, port, { cert, key, ALPNProtocols: [] })
  await until('closed', () => resumed.closed() && withoutAlpn.closed())
  t.equal(reused, true, 'TLS itself has accepted the session')
  t.equal(b.recorder.connected.length, connections)
})

t.test('many connections without a TLS handshake do not keep a peer out', async t => {
  const ports = await freePorts()
  const limits = { unauthenticatedMax: 4, handshakeMs: 60_000 }
  const b = await started(t, node1, ports, { connector: connectorOf(node1, SECRET), limits })
  const silent = Array.from({ length: 40 }, () => connectPlain(ports.get(node1) ?? 0, '127.0.0.1'))
  let closed = 0
  for (const socket of silent) {
    t.teardown(() => socket.destroy())
    socket.on('error', () => {})
    socket.on('close', () => closed++)
  }
  await until('the oldest are closed', () => closed >= 36)
  const a = await started(t, node0, ports, { connector: connectorOf(node0, SECRET) })
  await until('connected', () => a.connected(node1) && b.connected(node0))
})

t.test(
  'the number of HTTP connections of a node is limited, and the oldest are closed',
  async t => {
    const ports = await freePorts()
    const port = ports.get(node1) ?? 0
    const came: string[] = []
    const b = await started(t, node1, ports, {
      connector: connectorOf(node1, SECRET),
      onHttp: (socket, peer, language) => {
        came.push(`${language} ${peer}`)
        socket.resume()
      },
    })
    const dial = async (names: readonly string[], protocol: 'http' | 'gateway') => {
      const closed: number[] = []
      const before = came.length
      for (const [at, name] of names.entries()) {
        const to = { host: '127.0.0.1', port }
        const connector = connectorOf(asNodeId(name), SECRET)
        const socket = connector.dial({ to, peer: node1, protocol }, () => {})
        t.teardown(() => socket.destroy())
        socket.on('error', () => {})
        socket.on('close', () => closed.push(at))
        socket.resume()
        await until('accepted', () => came.length > before + at)
      }
      return closed
    }
    const http = await dial(Array(20).fill('node0'), 'http')
    const other = await dial(Array(8).fill('node2'), 'gateway')
    const gateway = await dial(Array(20).fill('node0'), 'gateway')
    await until('the oldest of 20 are closed', () => gateway.length === 12)
    t.strictSame(
      gateway,
      Array.from({ length: 12 }, (_, at) => at),
    )
    const names = Array.from({ length: 20 }, (_, at) => `unknown${at}`)
    const unknown = await dial(names, 'gateway')
    await until('nodes that are not members share one allowance', () => unknown.length === 12)
    t.strictSame([http, other], [[], []], 'connections of other protocols and nodes stay open')
    t.match(b.lines.join('\n'), /node0: it has too many connections/)
  },
)

t.test(
  'replaced credentials are used for new connections, and connections of a removed CA are replaced',
  async t => {
    const next = await createCa()
    const ports = await freePorts()
    const connectors = new Map(
      [node0, node1].map(id => [id, connectorOf(id, certificateOf(id))] as const),
    )
    const connector = (id: NodeId) => connectors.get(id) ?? connectorOf(id, SECRET)
    const a = await started(t, node0, ports, { connector: connector(node0) })
    const b = await started(t, node1, ports, { connector: connector(node1) })
    const linked = () => until('connected', () => a.connected(node1) && b.connected(node0))
    await linked()
    const connections = () => a.recorder.connected.length + b.recorder.connected.length
    const before = connections()
    const own = (id: NodeId) => certificateOf(id) as Extract<Credentials, { kind: 'certificates' }>
    const kept = (id: NodeId) => ({ certificate: own(id).cert, key: own(id).key })
    for (const id of [node0, node1])
      connector(id).replaceCredentials(certificates(kept(id), ca, next))
    const fresh = new Map<NodeId, Credentials>()
    for (const id of [node0, node1]) {
      const issued = await issue(next, id)
      connector(id).replaceCredentials(certificates(issued, ca, next))
      fresh.set(id, certificates(issued, next))
    }
    t.equal(connections(), before, 'no connection ends while both CAs are trusted')
    for (const id of [node0, node1]) connector(id).replaceCredentials(fresh.get(id) ?? SECRET)
    await until('new connections are open', () => connections() > before)
    await linked()
    const old = await started(t, node2, ports, {
      connector: connectorOf(node2, certificateOf(node2)),
    })
    await until(
      'a certificate of the old CA is refused',
      () => old.error(node1) !== '' && old.error(node0) !== '',
    )
    t.equal(b.connected(node2), false)
  },
)
