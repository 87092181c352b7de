// tier: rest

/** Clients that request long answers and do not read them. */
import { connect, type Socket } from 'node:net'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { type Harness, serve, WAYS } from './harness.ts'
import { parseMetrics } from './metrics-text.ts'
import { request } from './raw-client.ts'

const MIB = 1024 * 1024
/** The kernel takes some MB for a client that does not read. */
const VALUES = 24
const ALL = 'GET /v1/kv/big/?recurse'

async function fill({ tcp }: Harness): Promise<void> {
  const body = 'v'.repeat(500_000)
  for (let at = 0; at < VALUES; at++) await request(tcp, `PUT /v1/kv/big/${at}`, { body })
}

async function heldBytes({ tcp }: Harness): Promise<number> {
  const { body } = await request(tcp, 'GET /metrics')
  return parseMetrics(body).samples.get('raft_nginx_http_reply_bytes') ?? -1
}

/** Requests everything and reads nothing. */
function stalled(t: Test, { tcp }: Harness, more = ''): Socket {
  const socket = connect(tcp).pause()
  t.teardown(() => socket.destroy())
  socket.on('error', () => {})
  socket.write(`${ALL} HTTP/1.1\r\nHost: a\r\n\r\n${more}`)
  return socket
}

for (const { way, ...how } of WAYS) {
  t.test(`${way}: unread answers have a limit, beyond which long reads get 503`, async t => {
    const harness = await serve(t, { ...how, limits: { repliesBytesMax: 40 * MIB } })
    const { tcp } = harness
    await fill(harness)
    const sockets = [stalled(t, harness), stalled(t, harness)]
    await until('both answers are in memory', async () => (await heldBytes(harness)) > 30 * MIB)
    const refused = await request(tcp, ALL, { headers: ['X-Raft-Min-Index: 0'] })
    t.equal(refused.status, 503)
    t.match(refused.body, /response buffers are full because of slow clients/)
    t.equal((await request(tcp, 'GET /key/a')).status, 200, 'short answers need no memory')
    for (const socket of sockets) socket.destroy()
    await until(
      'a disconnected client releases its memory',
      async () => (await heldBytes(harness)) === 0,
    )
    t.equal((await request(tcp, ALL)).status, 200)
  })

  t.test(`${way}: a client that reads nothing is disconnected, one that waits is not`, async t => {
    // The reader shares this process. On a busy machine it may not run for some hundred ms.
    const harness = await serve(t, { ...how, limits: { sendStallMs: 2_000 } })
    await fill(harness)
    stalled(t, harness)
    // The second response has nothing to send for longer than the limit.
    const reader = stalled(
      t,
      harness,
      'GET /v1/kv/none?index=1000&wait=3s HTTP/1.1\r\nHost: a\r\n\r\n',
    )
    let tail = ''
    reader.on('data', (chunk: Buffer) => {
      tail = (tail + chunk.toString('latin1')).slice(-2000)
    })
    reader.resume()
    await until('the blocking query is answered', async () => /HTTP\/1.1 404 /.test(tail))
    reader.destroy()
    await until('the memory is free', async () => (await heldBytes(harness)) === 0)
  })
}
