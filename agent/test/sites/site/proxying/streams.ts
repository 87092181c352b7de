/** Buffering, upgrades and the limit of concurrent requests. */
import { once } from 'node:events'
import type { ServerResponse } from 'node:http'
import http2 from 'node:http2'
import type { Readable, Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import type { Test } from 'tap'
import type { Served } from '../served.ts'
import type { StreamBackend } from './backend.ts'

/** Far more than nginx keeps in memory. */
const PART = Buffer.alloc(2 ** 20)
const EVENT_MS_MAX = 30_000

function soon(): { readonly signal: AbortSignal } {
  return { signal: AbortSignal.timeout(EVENT_MS_MAX) }
}

export async function testUploads(t: Test, gateway: Served, backend: StreamBackend): Promise<void> {
  const size = `${2 * PART.length}`
  /** The second half waits until the backend has got something. */
  const upload = async (request: Writable): Promise<void> => {
    const arrival = once(backend, 'data', soon())
    request.write(PART)
    await arrival
    request.end(PART)
  }
  const options = { servername: 'streams.example', rejectUnauthorized: false }
  const session = http2.connect(`https://${gateway.node.host}:${gateway.ports.https}`, options)
  t.teardown(() => session.destroy())
  for (const path of ['/upload', '/upload/guarded']) {
    for (const length of [{ 'content-length': size }, {}]) {
      const name = `${path} ${JSON.stringify(length)}`
      const headers: Record<string, string> = { ...length, cookie: 'user=ann' }
      const request = gateway.open(`https://streams.example${path}`, { method: 'PUT', headers })
      const [[response]] = await Promise.all([once(request, 'response'), upload(request)])
      t.equal(await text(response), size, `HTTP/1.1 ${name}`)
      const target = { ':method': 'PUT', ':path': path, ':authority': options.servername }
      const stream = session.request({ ...target, ...headers })
      const [body] = await Promise.all([text(stream), upload(stream)])
      t.equal(body, size, `HTTP/2 ${name}`)
    }
  }
  const put = (headers: Record<string, string>): Promise<number> =>
    gateway.status('http://fastcgi.example/a', { method: 'PUT', headers, body: 'a' })
  t.equal(await put({ 'Transfer-Encoding': 'chunked' }), 411, 'PHP would get an empty body')
  t.equal(await put({ 'Content-Length': '1' }), 502, 'with a length, it goes to the pool')
}

export async function testDownloads(
  t: Test,
  gateway: Served,
  backend: StreamBackend,
): Promise<void> {
  const sent = once(backend, 'sent', soon())
  const [response] = await once(gateway.open('https://streams.example/large').end(), 'response')
  await t.resolves(sent, 'the backend has finished before the client reads')
  response.destroy()
  const headers = { Accept: 'text/event-stream' }
  const request = gateway.open('https://streams.example/app/events', { headers }).end()
  const [events] = (await once(request, 'response', soon())) as [Readable]
  t.match(String(await once(events, 'data', soon())), /^data: /, 'an event stream is not held back')
  events.destroy()
}

export async function testUpgrades(t: Test, gateway: Served): Promise<void> {
  /** The protocol of the tunnel, or else the body of the response. */
  const ask = (path: string, protocol: string): Promise<string> =>
    new Promise((resolve, reject) => {
      const headers = { Connection: 'upgrade', Upgrade: protocol }
      gateway
        .open(`https://streams.example${path}`, { method: 'POST', headers })
        .on('upgrade', (response, socket) => {
          socket.write('echo')
          socket.once('data', echo => {
            resolve(`${response.headers.upgrade} ${echo}`)
            socket.destroy()
          })
        })
        .on('response', response => resolve(text(response)))
        .on('error', reject)
        .end()
    })
  for (const protocol of ['tailscale-control-protocol', 'DERP', 'websocket'])
    t.equal(await ask('/', protocol), `${protocol} echo`)
  for (const protocol of ['h2c', 'websocket, h2c', 'h2c, derp', 'derp,h2c', 'tcp', 'derpy'])
    t.equal(await ask('/', protocol), '0', `the backend does not see ${protocol}`)
  t.equal(await ask('/upload', 'derp'), '0', 'a path without them')
  t.equal(await ask('/upload', 'websocket'), 'websocket echo')
}

export async function testConnectionLimit(
  t: Test,
  gateway: Served,
  backend: StreamBackend,
): Promise<void> {
  const url = 'https://streams.example/few'
  const held = once(backend, 'held', soon())
  const first = gateway.status(`${url}/hold`)
  const [response] = (await held) as [ServerResponse]
  t.equal(await gateway.status(url), 429)
  t.equal(await gateway.status(url, { headers: { Accept: 'text/event-stream' } }), 429)
  t.equal(await gateway.status(url, { from: '127.0.0.9' }), 200, 'another address')
  t.equal(await gateway.status(`${url}/free`), 200, 'a path without the limit')
  response.end()
  t.equal(await first, 200)
  t.equal(await gateway.status(url), 200, 'after the first has ended')
}
