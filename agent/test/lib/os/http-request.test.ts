import { getEventListeners, once } from 'node:events'
import { Agent, createServer, type RequestListener } from 'node:http'
import { type AddressInfo, connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { sendRequest, targetOf } from '../../../src/lib/os/http-request.ts'

const LIMITS = { timeoutMs: 60_000, bytesMax: 1_000 }

async function serve(t: Test, listener: RequestListener): Promise<{ host: string; port: number }> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => {
    server.close()
    server.closeAllConnections()
  })
  return { host: '127.0.0.1', port: (server.address() as AddressInfo).port }
}

t.test('sends what the URL and the request say, and returns any status', async t => {
  const { port } = await serve(t, async (incoming, outgoing) => {
    const { method, url, headers } = incoming
    const seen = [
      method,
      url,
      headers.authorization,
      headers['content-length'],
      await text(incoming),
    ]
    outgoing.writeHead(418, { 'X-Seen': 'yes' }).end(seen.join(' '))
  })
  const { signal } = new AbortController()
  const target = targetOf(new URL(`http://a:b@127.0.0.1:${port}/x?y`))
  const response = await sendRequest({ ...target, ...LIMITS, method: 'PUT', body: 'ä', signal })
  t.match(response, { status: 418, headers: { 'x-seen': 'yes' } })
  t.equal(response.body.toString(), 'PUT /x?y Basic YTpi 2 ä')
  while (getEventListeners(signal, 'abort').length > 0) await sleep(5)
  t.pass('no listener stays on the signal')
})

t.test('tells a request that was not sent from one that may have taken effect', async t => {
  const socketPath = '/nonexistent/agent.sock'
  const unsent = { code: 'ENOENT', wasConnected: false, isLate: false }
  await t.rejects(sendRequest({ socketPath, ...LIMITS }), unsent)
  const server = await serve(t, ({ url, socket }, outgoing) =>
    url === '/' ? outgoing.end() : socket.destroy(),
  )
  const agent = new Agent({ keepAlive: true })
  const lost = { code: 'ECONNRESET', wasConnected: true }
  await t.rejects(sendRequest({ ...server, ...LIMITS, path: '/drop' }), lost)
  await sendRequest({ ...server, ...LIMITS, agent })
  await t.rejects(sendRequest({ ...server, ...LIMITS, agent, path: '/drop' }), lost)
})

t.test('the time limit and the signal end every phase', async t => {
  const server = await serve(t, ({ url }, outgoing) => url === '/body' && outgoing.write('a'))
  const late = { isLate: true, message: 'no response in 0.2 s' }
  const soon = { ...LIMITS, timeoutMs: 200 }
  await t.rejects(sendRequest({ ...server, ...soon }), late)
  await t.rejects(sendRequest({ ...server, ...soon, path: '/body' }), late)
  const inHandshake: Socket = connect(server)
  await t.rejects(sendRequest({ ...soon, connect: () => inHandshake }), late)
  t.ok(inHandshake.destroyed)
  for (const signal of [AbortSignal.abort(), AbortSignal.timeout(50)]) {
    await t.rejects(sendRequest({ ...server, ...LIMITS, signal }), {
      ...late,
      message: 'no response in time',
    })
  }
})

t.test('refuses a body that is too large or incomplete', async t => {
  const server = await serve(t, ({ url, socket }, outgoing) => {
    if (url === '/cut') outgoing.write('a', () => socket.destroy())
    else outgoing.end('a'.repeat(Number(url?.slice(1))))
  })
  t.equal((await sendRequest({ ...server, ...LIMITS, path: '/1000' })).body.length, 1_000)
  await t.rejects(sendRequest({ ...server, ...LIMITS, path: '/1001' }), /larger than 1000 bytes/)
  await t.rejects(sendRequest({ ...server, ...LIMITS, path: '/cut' }), { code: 'ECONNRESET' })
})
