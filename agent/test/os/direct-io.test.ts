import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import t, { type Test } from 'tap'
import { useDirectIo, writeAtOnce } from '../../src/os/direct-io.ts'
import { temporaryDirectory } from '../cluster/harness.ts'

async function pair(t: Test) {
  const path = join(temporaryDirectory(t), 's')
  const server = createServer(socket => t.ok(useDirectIo(socket), 'this Node allows it'))
  await once(server.listen(path), 'listening')
  const client = connect(path)
  const [socket] = (await once(server, 'connection')) as [Socket]
  server.close()
  t.teardown(() => [client, socket].map(each => each.destroy()))
  return { client, socket }
}

t.test('sockets that share the buffer each get their own bytes', async t => {
  const pairs = [await pair(t), await pair(t)]
  const reads = pairs.map(async ({ client, socket }) => {
    const sent = randomBytes(3_000_000)
    client.end(sent)
    return sent.equals(await buffer(socket))
  })
  t.strictSame(await Promise.all(reads), [true, true])
})

t.test('a write never overtakes bytes that wait', async t => {
  const { client, socket } = await pair(t)
  const sent = randomBytes(16_000_000)
  const written = writeAtOnce(socket, sent.toString('latin1'))
  t.ok(written > 0 && written < sent.length)
  t.equal(writeAtOnce(socket, sent.subarray(written)), 0, 'the kernel is full')
  socket.write(sent.subarray(written))
  await once(client, 'readable')
  t.equal(writeAtOnce(socket, 'late'), 0)
  socket.end()
  t.ok(sent.equals(await buffer(client)))
})

t.test('nothing is written to the descriptor of a closed socket', async t => {
  const { socket } = await pair(t)
  socket.destroy()
  await pair(t)
  t.equal(writeAtOnce(socket, 'late'), 0)
})
