import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import t from 'tap'
import { pollUntil } from '../../src/lib/os/wait.ts'
import { CacheClient } from '../../src/platform/nginx-memory.ts'

t.test('requests share a connection, and get a new one after each kind of end', async t => {
  const directory = await mkdtemp(join(tmpdir(), 'client-'))
  const socketPath = join(directory, 's')
  let closes = 0
  const client = new CacheClient(socketPath, 2_000, () => closes++)
  t.match(await client.post(''), { kind: 'unreachable', why: /ENOENT/ })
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
  const echo = async (path: string, body: string) => Object(await client.post(body, path)).body
  const large = 'ö'.repeat(200_000)
  const bodies = await Promise.all([echo('/', large), echo('/last', 'b'), echo('/', 'c')])
  t.ok(bodies.join() === `${large},b,c`)
  t.equal(connections, 2)
  t.match(await client.post('', '/cut'), { kind: 'unreachable' })
  t.strictSame(await client.post('', '/hang'), { kind: 'timeout' })
  t.equal(await echo('/', 'd'), 'd')
  t.equal(closes, 4)
  server.closeAllConnections()
  t.ok(await pollUntil(() => closes === 5, { pollMs: 10, timeoutMs: 5_000 }), 'also while idle')
})
