import { once } from 'node:events'
import { createServer, get } from 'node:http'
import { PassThrough } from 'node:stream'
import { text } from 'node:stream/consumers'
import t from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { sendBody } from '../../src/machines/agent/entries/client-replies.ts'
import { Streams } from '../../src/machines/agent/requests/streams/streams.ts'

/** A client that has the head of its response. */
async function connected(t) {
  const server = createServer().listen(0, '127.0.0.1')
  t.teardown(() => server.close().closeAllConnections())
  await once(server, 'listening')
  const request = get({ host: '127.0.0.1', port: server.address().port, agent: false })
  const [, outgoing] = await once(server, 'request')
  outgoing.flushHeaders()
  const [incoming] = await once(request, 'response')
  const received = text(incoming).catch(() => 'cut')
  return { incoming, outgoing, received }
}

const ENDINGS = [
  ['the body ends', ({ body }) => body.end('b'), 'ab'],
  ['the body is destroyed', ({ body }) => body.destroy(), 'cut'],
  ['the body fails', ({ body }) => body.on('error', () => {}).destroy(new Error('x')), 'cut'],
  ['the client leaves', ({ incoming }) => incoming.destroy(), 'cut'],
]

for (const [what, end, expected] of ENDINGS) {
  for (const when of ['before', 'after']) {
    t.test(`${what} ${when} the sending begins`, async t => {
      const { incoming, outgoing, received } = await connected(t)
      const body = new PassThrough()
      body.write('a')
      if (when === 'after') sendBody(body, outgoing)
      end({ body, incoming })
      await until('that has arrived', () => !body.writable || outgoing.destroyed)
      if (when === 'before') sendBody(body, outgoing)
      t.equal(await received, expected)
      await until('both ends are closed', () => body.destroyed && outgoing.destroyed)
    })
  }
}

t.test('watchers that leave together cost one message', async t => {
  const told = []
  const streams = new Streams(() => 1)
  const origin = {
    holder: { machine: 'm', caller: 'a' },
    process: { tell: (...message) => told.push(message) },
    mayRead: () => true,
  }
  const response = { isWatched: true, headers: {}, body: '1\n' }
  const opened = [1, 2, 3].map(id =>
    streams.open({ ...origin, request: { id, headers: [] } }, response),
  )
  for (const { stream } of opened) stream.destroy()
  await until('the process is told', () => told.length > 0)
  t.strictSame(told, [['clientLeft', 1, 2, 3]])
})
