// tier: rest

import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { gate, type Harness, serve, WAYS } from './harness.ts'
import { parseMetrics } from './metrics-text.ts'
import { parse, request } from './raw-client.ts'

const KIB = 1024

async function heldBytes({ tcp }: Harness): Promise<number | undefined> {
  const { body } = await request(tcp, 'GET /metrics')
  return parseMetrics(body).samples.get('raft_nginx_http_body_bytes')
}

/** A client that has sent only the first `sent` bytes of a value. */
async function sendPart(t: Test, harness: Harness, bytes: number, sent: number): Promise<Socket> {
  const before = (await heldBytes(harness)) ?? 0
  const socket = connect(harness.tcp)
  t.teardown(() => socket.destroy())
  socket.write(`PUT /v1/kv/k HTTP/1.1\r\nHost: a\r\nContent-Length: ${bytes}\r\n\r\n`)
  socket.write('x'.repeat(sent))
  await until('the part has arrived', async () => (await heldBytes(harness)) === before + sent)
  return socket
}

async function statusOf(socket: Socket): Promise<number> {
  const [bytes] = (await once(socket, 'data')) as [Buffer]
  return parse(bytes.toString()).status
}

for (const { way, ...how } of WAYS) {
  t.test(`${way}: all bodies together have a limit, beyond which requests get 503`, async t => {
    const harness = await serve(t, { ...how, limits: { bodiesBytesMax: 100 * KIB } })
    const { tcp, node } = harness
    const first = await sendPart(t, harness, 60 * KIB, 50 * KIB)
    const second = await sendPart(t, harness, 60 * KIB, 40 * KIB)
    const refused = await request(tcp, 'POST /key', { body: `{"a":"${'x'.repeat(20 * KIB)}"}` })
    t.equal(refused.status, 503)
    t.equal(refused.headers.get('retry-after'), '1')
    t.match(JSON.parse(refused.body), { code: 'OVERLOADED', retryable: true })
    t.equal(node.proposals, 0)
    t.equal((await request(tcp, 'POST /key', { body: '{"b":"fits"}' })).status, 200)
    t.equal((await request(tcp, 'GET /key/b')).status, 200, 'reads need no memory for bodies')
    second.destroy()
    await until(
      'a disconnected client releases its memory',
      async () => (await heldBytes(harness)) === 50 * KIB,
    )
    first.write('x'.repeat(10 * KIB))
    t.equal(await statusOf(first), 200)
    await until(
      'an answered request releases its memory',
      async () => (await heldBytes(harness)) === 0,
    )
    t.equal(
      (await request(tcp, 'POST /key', { body: `{"a":"${'x'.repeat(20 * KIB)}"}` })).status,
      200,
    )
  })

  t.test(
    `${way}: a body counts until its write is answered, a chunked one from its first chunk`,
    async t => {
      const harness = await serve(t, { ...how, limits: { bodiesBytesMax: 100 * KIB } })
      const open = gate(harness)
      const writing = request(harness.tcp, 'PUT /v1/kv/w', { body: 'x'.repeat(70 * KIB) })
      await until('the write is waiting', async () => (await heldBytes(harness)) === 70 * KIB)
      const chunk = `${(40 * KIB).toString(16)}\r\n${'x'.repeat(40 * KIB)}\r\n0\r\n\r\n`
      const chunked = connect(harness.tcp)
      t.teardown(() => chunked.destroy())
      chunked.write(
        `PUT /v1/kv/c HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n${chunk}`,
      )
      t.equal(await statusOf(chunked), 500)
      t.equal(await heldBytes(harness), 70 * KIB, 'the refused body is released at once')
      open()
      t.equal((await writing).status, 200)
      await until('all memory is released', async () => (await heldBytes(harness)) === 0)
    },
  )
}
