import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import t from 'tap'
import { ResponseParser } from '../../../src/lib/os/response-parser.ts'
import { SocketClient } from '../../../src/lib/os/socket-client.ts'

function parse(response: string, step: number) {
  const parser = new ResponseParser(10)
  const bytes = Buffer.from(response)
  for (let at = 0; at < bytes.length; at += step) {
    const found = parser.add(bytes.subarray(at, at + step))
    if (found !== null) return found
  }
  return parser.end()
}

t.test('a response is read however it is divided', async t => {
  const ok = 'HTTP/1.1 200 OK\r\n'
  const chunked = `${ok}Transfer-Encoding: chunked\r\n\r\n`
  const response = { status: 200, body: 'größe', isLast: false }
  for (const step of [1, 7, 1_000]) {
    t.strictSame(parse(`${ok}Content-Length: 7\r\nA: b\r\n\r\ngröße`, step), response)
    t.strictSame(parse(`${chunked}2\r\ngr\r\n5\r\nöße\r\n0\r\nA: b\r\n\r\n`, step), response)
    t.strictSame(parse(`${ok}\r\ngröße`, step), { ...response, isLast: true })
    t.equal(parse(`${ok}Content-Length: 8\r\n\r\ngröße`, step), null)
    t.throws(() => parse(`${ok}\r\n${'x'.repeat(11)}`, step), /larger than 10 bytes/)
    t.throws(() => parse(`${chunked}x\r\n`, step), /malformed chunk/)
    t.throws(() => parse('220 mail\r\n\r\n', step), /not HTTP/)
  }
})

t.test('requests share a connection, and get a new one after each kind of end', async t => {
  const directory = await mkdtemp(join(tmpdir(), 'client-'))
  const socketPath = join(directory, 's')
  const client = new SocketClient({ socketPath, timeoutMs: 2_000, bytesMax: 1e6, onClose() {} })
  await t.rejects(client.post('/', ''), { code: 'ENOENT', isLate: false })
  let connections = 0
  const server = createServer(async (request, response) => {
    const body = await text(request)
    if (request.url === '/last') response.setHeader('Connection', 'close')
    if (request.url === '/cut') request.socket.destroy()
    else if (request.url !== '/hang') response.end(body)
  }).on('connection', () => connections++)
  t.teardown(async () => {
    client.close()
    server.close()
    await rm(directory, { recursive: true })
  })
  await once(server.listen(socketPath), 'listening')
  const echo = async (path: string, body: string) => (await client.post(path, body)).body
  const large = 'ö'.repeat(200_000)
  const bodies = await Promise.all([echo('/', large), echo('/last', 'b'), echo('/', 'c')])
  t.ok(bodies.join() === `${large},b,c`)
  t.equal(connections, 2)
  await t.rejects(echo('/cut', ''), /closed without a response|ECONNRESET/)
  await t.rejects(echo('/hang', ''), { name: 'RequestFailed', isLate: true })
  t.equal(await echo('/', 'd'), 'd')
})
