// tier: rest

import { once } from 'node:events'
import type { ServerResponse } from 'node:http'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { parseRequestHead, RequestFraming } from '../../../src/server/forwarder/request-framing.ts'
import { certificates, createCa, issue, secret } from '../../store/peers/tls-harness.ts'
import {
  bodyOf,
  type Client,
  leader,
  self,
  startForwarderHost,
  startLeader,
} from './forwarder-parts.ts'

const SECRET = secret('of all')

function echo(incoming: Parameters<typeof bodyOf>[0], outgoing: ServerResponse): void {
  void bodyOf(incoming).then(body => outgoing.end(body.length > 0 ? body : 'none'))
}

const status = (answer: Awaited<ReturnType<Client['answer']>>) =>
  answer === 'closed' ? answer : answer.status

/** Answers a request that a handler has kept. */
function finish(held: ServerResponse | null, body: string): void {
  held?.setHeader('Content-Length', body.length)
  held?.end(body)
}

t.test(
  'a request head names the target node and the length, and any other form is refused',
  async t => {
    const read = (text: string) => parseRequestHead(Buffer.from(text))
    t.equal(read('POST /key HTTP/1.1\r\nX-Raft-To: node1\r\n'), null)
    const head = 'DELETE /key/a HTTP/1.1\r\nX-Raft-To: node1\r\nX-Raft-Hop: 1\r\n\r\n'
    t.strictSame(read(`${head}x`), { targetNode: 'node1', totalBytes: head.length })
    const long =
      'PUT /key/a HTTP/1.1\r\nX-Raft-To: a.b\r\nX-Raft-Hop: 1\r\ncontent-length: 12\r\n\r\n'
    t.strictSame(read(long), { targetNode: 'a.b', totalBytes: long.length + 12 })
    for (const none of [
      'GET / HTTP/1.1\r\n\r\n',
      `POST / HTTP/1.1\r\nX-Raft-To: ${'x'.repeat(65)}\r\nX-Raft-Hop: 1\r\n\r\n`,
      'POST / HTTP/1.1\r\nX-Raft-To: a\r\n\r\n',
      'POST /join HTTP/1.1\nHost: a\n\nGET / HTTP/1.1\r\nX-Raft-To: a\r\nX-Raft-Hop: 1\r\n\r\n',
      'POST / HTTP/1.1\r\nA: b\rX-Raft-To: a\r\nX-Raft-To: a\r\nX-Raft-Hop: 1\r\n\r\n',
      'POST / HTTP/1.1\r\nX-Raft-To: a\r\nX-Raft-Hop: 1\r\nTransfer-Encoding: chunked\r\n\r\n',
      'x'.repeat(65 * 1024),
    ]) {
      t.throws(() => read(none))
    }
  },
)

t.test(
  'a request is complete with the last byte of its response, however that is split',
  async t => {
    const answers = [
      ['HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n', 'abc'],
      ['HTTP/1.1 421 x\r\nA: b\r\ncontent-length: 0\r\n\r\n', ''],
      ['HTTP/1.1 204 x\r\n\r\n', ''],
    ] as const
    for (const [head, body] of answers) {
      const bytes = Buffer.from(head + body)
      for (let cut = 1; cut <= bytes.length; cut++) {
        const framing = new RequestFraming(10)
        t.ok(framing.addRequestBytes(10))
        framing.addResponseBytes(bytes.subarray(0, cut))
        t.equal(framing.isComplete, cut === bytes.length)
        if (cut < bytes.length) framing.addResponseBytes(bytes.subarray(cut))
        t.ok(framing.isComplete)
      }
    }
    const early = new RequestFraming(10)
    early.addRequestBytes(4)
    early.addResponseBytes(Buffer.from('HTTP/1.1 413 x\r\nContent-Length: 0\r\n\r\n'))
    t.notOk(early.isComplete, 'the rest of the request is missing')
    t.notOk(early.addRequestBytes(7), 'more bytes than the request has are refused')
    const chunked = new RequestFraming(0)
    chunked.addResponseBytes(
      Buffer.from('HTTP/1.1 200 x\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n'),
    )
    t.strictSame([chunked.isComplete, chunked.mayBeComplete], [false, true])
  },
)

t.test(
  'nginx’s connections share one connection to the leader, and each gets its own responses',
  async t => {
    const far = await startLeader(t, SECRET, echo)
    const near = await startForwarderHost(t, SECRET, far.port)
    const clients = Array.from({ length: 50 }, () => near.connect())
    for (let round = 0; round < 3; round++) {
      const bodies = clients.map((_, at) =>
        Buffer.alloc(1 + ((at * 7919 * (round + 1)) % 200_000), at),
      )
      for (const [at, client] of clients.entries()) client.sendRequest('/key', bodies[at])
      for (const [at, client] of clients.entries()) {
        const answer = await client.answer()
        t.ok(answer !== 'closed' && bodies[at]?.equals(answer.body), `${round} ${at}`)
      }
    }
    const [one] = clients
    one?.sendRequest('/key', Buffer.alloc(1024 * 1024 + 7, 1))
    const large = await one?.answer()
    t.ok(typeof large === 'object' && large.body.length === 1024 * 1024 + 7)
    t.equal(far.arrived.length, 1)
  },
)

t.test(
  'if a node cannot be reached the answer is 421, which means that nothing was sent',
  async t => {
    const far = await startLeader(t, SECRET, echo)
    const strange = await startForwarderHost(t, secret('another'), far.port)
    const client = strange.connect()
    client.sendRequest('/key', 'x')
    t.equal(status(await client.answer()), 421)
    await until('the connection is closed', () => client.closed)
    t.match(strange.log, [/cannot forward requests to node1: .*secret/])
    t.equal(far.arrived.length, 0)
    const near = await startForwarderHost(t, SECRET, far.port)
    const lost = near.connect()
    lost.sendRequest('/key', Buffer.alloc(300_000), 'node7')
    t.equal(status(await lost.answer()), 421)
    const dead = await startForwarderHost(t, SECRET, 1)
    for (let time = 0; time < 2; time++) {
      const refused = dead.connect()
      refused.sendRequest('/key', 'x')
      t.equal(status(await refused.answer()), 421)
    }
    t.equal(dead.log.length, 1, 'the same error is logged once')
  },
)

t.test(
  'a request of which bytes were sent is never sent again, and never answered with 421',
  async t => {
    const seen: string[] = []
    const far = await startLeader(t, SECRET, incoming => {
      seen.push(incoming.url ?? '')
      incoming.resume()
    })
    const near = await startForwarderHost(t, SECRET, far.port)
    const cut = near.connect()
    const idle = near.connect()
    cut.sendRequest('/cut', 'x')
    idle.sendRequest('/idle', 'x')
    await until('both requests have arrived', () => seen.length === 2)
    for (const socket of far.arrived) socket.destroy()
    t.equal(await cut.answer(), 'closed')
    t.equal(await idle.answer(), 'closed')
    const again = near.connect()
    again.sendRequest('/again', 'x')
    await until('the next request arrives', () => seen.length === 3)
    t.strictSame(seen.sort(), ['/again', '/cut', '/idle'])
  },
)

t.test(
  'an idle connection of nginx stays open when the connection to the leader closes',
  async t => {
    const far = await startLeader(t, SECRET, echo)
    const near = await startForwarderHost(t, SECRET, far.port)
    const client = near.connect()
    for (let time = 1; time <= 3; time++) {
      client.sendRequest('/key', `${time}`)
      t.match(await client.answer(), { status: 200, body: Buffer.from(`${time}`) })
      t.equal(near.dialled.length, time)
      far.arrived.at(-1)?.destroy()
      await until('the forwarder notices it', () => near.dialled.every(socket => socket.closed))
    }
    t.notOk(client.closed)
  },
)

t.test(
  'the leader notices when nginx closes its connection, and too long a request closes it',
  async t => {
    let left = 0
    const far = await startLeader(t, SECRET, (incoming, outgoing) => {
      incoming.resume()
      outgoing.on('close', () => left++)
    })
    const near = await startForwarderHost(t, SECRET, far.port)
    const client = near.connect()
    client.sendRequest('/key', 'x')
    await until('the request has arrived', () => far.arrived.length === 1)
    client.socket.write('more than Content-Length')
    await until('both ends are closed', () => client.closed && left === 1)
    const gone = near.connect()
    gone.sendRequest('/key', 'x')
    gone.socket.end()
    await until('a half-closed connection is closed', () => gone.closed)
  },
)

t.test('a client that does not read stops its response, and does not hold up others', async t => {
  const answer = Buffer.alloc(6_000_000, 7)
  let outgoing: ServerResponse | null = null
  const far = await startLeader(t, SECRET, (incoming, answering) => {
    incoming.resume()
    outgoing = answering
    answering.setHeader('Content-Length', answer.length)
    for (let at = 0; at < answer.length; at += 50_000) {
      answering.write(answer.subarray(at, at + 50_000))
    }
    answering.end()
  })
  const near = await startForwarderHost(t, SECRET, far.port)
  const slow = near.connect()
  const quick = near.connect()
  slow.socket.pause()
  slow.sendRequest('/slow', 'x')
  await until('the request has arrived', () => outgoing !== null)
  const { socket } = outgoing as unknown as ServerResponse
  t.ok((socket?.writableLength ?? 0) > 4_000_000, 'most of the response waits at the leader')
  quick.sendRequest('/quick', 'x')
  const whole = await quick.answer()
  t.ok(whole !== 'closed' && answer.equals(whole.body), 'another response is complete')
  t.ok((socket?.writableLength ?? 0) > 4_000_000, 'the first one still waits')
  slow.socket.resume()
  const late = await slow.answer()
  t.ok(late !== 'closed' && answer.equals(late.body))
})

for (const who of ['the forwarder', 'the leader'] as const) {
  t.test(
    `when ${who} gets new certificates, running requests are answered and new ones use a new connection`,
    async t => {
      const old = await createCa()
      const next = await createCa()
      const pair = async (id: typeof self) => ({
        before: certificates(await issue(old, id), old, next),
        between: certificates(await issue(next, id), old, next),
        after: certificates(await issue(next, id), next),
      })
      const ours = await pair(self)
      const theirs = await pair(leader)
      let held: ServerResponse | null = null
      const far = await startLeader(t, theirs.before, (incoming, outgoing) => {
        incoming.resume()
        if (incoming.url === '/held') held = outgoing
        else outgoing.end('at once')
      })
      const near = await startForwarderHost(t, ours.before, far.port)
      const waiting = near.connect()
      const resting = near.connect()
      waiting.sendRequest('/held')
      resting.sendRequest('/first')
      t.match(await resting.answer(), { status: 200 })
      await until('the first request is running', () => held !== null)
      near.connector.replaceCredentials(ours.between)
      far.connector.replaceCredentials(theirs.between)
      if (who === 'the forwarder') near.connector.replaceCredentials(ours.after)
      else far.connector.replaceCredentials(theirs.after)
      // Requests use the old connection until both ends have agreed to replace it.
      while (far.arrived.length < 2) {
        resting.sendRequest('/next')
        t.match(await resting.answer(), { status: 200 })
      }
      t.notOk(far.arrived[0]?.destroyed, 'the old connection stays open for the running request')
      finish(held, 'at last')
      t.match(await waiting.answer(), { status: 200, body: Buffer.from('at last') })
      await until('then it is closed', () => far.arrived[0]?.destroyed === true)
      waiting.sendRequest('/again')
      t.match(await waiting.answer(), { status: 200 })
      t.equal(far.arrived.length, 2)
    },
  )
}

t.test(
  'while it closes, the forwarder answers running requests and refuses new ones with 421',
  async t => {
    let held: ServerResponse | null = null
    const far = await startLeader(t, SECRET, (incoming, outgoing) => {
      incoming.resume()
      held = outgoing
    })
    const near = await startForwarderHost(t, SECRET, far.port)
    const waiting = near.connect()
    const late = near.connect()
    await once(late.socket, 'connect')
    waiting.sendRequest('/held')
    await until('the first request is running', () => held !== null)
    const closed = near.forwarder.close()
    late.sendRequest('/late')
    t.equal(status(await late.answer()), 421)
    finish(held, 'still')
    t.match(await waiting.answer(), { status: 200 })
    t.equal(status(await waiting.answer()), 421, 'unasked, which makes nginx close the connection')
    await closed
    t.equal(await waiting.answer(), 'closed')
  },
)

t.test(
  'a response before the end of its request is not taken for that of the next request',
  async t => {
    const far = await startLeader(t, SECRET, (incoming, outgoing) => {
      outgoing.setHeader('Content-Length', 2)
      outgoing.end('ok')
      incoming.resume()
    })
    const near = await startForwarderHost(t, SECRET, far.port)
    for (const cut of [10, 300_000]) {
      const client = near.connect()
      const body = Buffer.alloc(cut, 1)
      client.sendHead('/early', 2 * cut)
      client.socket.write(body)
      t.match(await client.answer(), { status: 200 })
      client.socket.write(body)
      client.sendRequest('/next', body)
      t.match(
        await client.answer(),
        { status: 200 },
        'the next request may arrive with the end of the first',
      )
      client.sendRequest('/last')
      t.match(await client.answer(), { status: 200 })
      t.notOk(client.closed)
    }
  },
)

t.test('a connection with old TLS keys is replaced while requests go on', async t => {
  const { port } = await startLeader(t, SECRET, echo)
  const host = await startForwarderHost(t, SECRET, port, { ms: 60_000, bytes: 50_000 })
  const client = host.connect()
  const body = Buffer.alloc(10_000, 'x')
  // Until two connections that carried requests are closed. A slow handshake may add others that carry none.
  const replaced = () =>
    host.dialled.filter(each => each.destroyed && each.bytesWritten > body.length)
  while (replaced().length < 2) {
    client.sendRequest('/', body)
    t.match(await client.answer(), { status: 200, body })
  }
  t.ok(host.dialled.length >= 3)
  t.strictSame(host.log, [])
})
