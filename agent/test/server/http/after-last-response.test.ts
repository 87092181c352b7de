import { once } from 'node:events'
import { connect } from 'node:net'
import t from 'tap'
import { gate, serve, WAYS } from './harness.ts'

const GET = 'GET /key/a HTTP/1.1\r\nHost: a\r\n\r\n'
const POST = 'POST /key HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{"a":"b"}'

for (const { way, ...settings } of WAYS) {
  t.test(`${way}: requests behind a response with Connection: close are not served`, async t => {
    const harness = await serve(t, {
      ...settings,
      limits: { closeDrainMs: 50, closeGraceMs: 500 },
    })
    const { node, http, tcp } = harness
    const open = gate({ node })
    const socket = connect(tcp)
    const received: Buffer[] = []
    socket.on('data', chunk => received.push(chunk))
    socket.write(POST)
    while (node.proposals === 0) await new Promise(resolve => setImmediate(resolve))
    // In a packet of its own, so that it is queued behind the first request.
    socket.write(GET + POST)
    await fetch(`http://127.0.0.1:${http.port}/livez`)
    const closed = http.close()
    open()
    await once(socket, 'close')
    await closed
    const text = Buffer.concat(received).toString()
    t.equal(text.match(/HTTP\/1\.1 200/g)?.length, 1)
    t.match(text, /Connection: close/i)
    t.equal(node.proposals, 1, 'the client can repeat the other requests without writing twice')
  })
}

t.test(
  'when the server closes, all running writes are answered, and only the last response closes the connection',
  async t => {
    const harness = await serve(t, { limits: { closeDrainMs: 50, closeGraceMs: 2_000 } })
    const { node, http, tcp } = harness
    const open = gate({ node })
    const socket = connect(tcp)
    const received: Buffer[] = []
    socket.on('data', chunk => received.push(chunk))
    socket.write(POST.repeat(3))
    while (node.proposals < 3) await new Promise(resolve => setImmediate(resolve))
    const closed = http.close()
    socket.write(POST)
    // This only gives the server the time to read that request. On a busy host it has already stopped listening.
    await fetch(`http://127.0.0.1:${http.port}/livez`).catch(() => {})
    open()
    await once(socket, 'close')
    await closed
    const text = Buffer.concat(received).toString()
    t.equal(text.match(/HTTP\/1\.1 200/g)?.length, 3)
    t.equal(text.match(/Connection: close/g)?.length, 1)
    t.match(text, /Connection: close\r\n\r\n$/)
    t.equal(node.proposals, 3)
  },
)
