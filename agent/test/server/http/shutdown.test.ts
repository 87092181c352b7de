import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { connect } from 'node:net'
import { Duplex, PassThrough, type Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { serve, WAYS } from './harness.ts'
import { request } from './raw-client.ts'

const HEAD = 'HTTP/1.1\r\nHost: a\r\nX-Raft-Hop: 1\r\n'
const POST = `POST /key ${HEAD}Content-Length: 9\r\n\r\n{"a":"b"}`
const limits = { closeDrainMs: 0, closeGraceMs: 60_000 }

async function received(socket: Readable): Promise<string> {
  return String((await once(socket, 'data'))[0])
}

for (const { way, fast } of WAYS) {
  for (const listener of ['unix', 'tcp'] as const) {
    t.test(`${way}, ${listener}: a write on an idle connection of nginx gets 421`, async t => {
      const harness = await serve(t, { fast, limits })
      const nginx = connect(harness[listener])
      nginx.write(POST)
      t.match(await received(nginx), /^HTTP\/1.1 200/)
      const closed = harness.http.close()
      t.match(await received(nginx), /^HTTP\/1.1 421.*Connection: close/s, 'before it is sent')
      t.notOk(existsSync(harness.socket), 'nginx cannot connect again')
      nginx.write(POST)
      t.match(await received(nginx), /^HTTP\/1.1 421/, 'and after')
      await closed
      t.equal(harness.node.proposals, 1, 'it was not executed')
    })
  }

  t.test(`${way}: connections that were not accepted yet are answered`, async t => {
    const { http, unix } = await serve(t, { fast, limits })
    const answers = Array.from({ length: 50 }, () => request(unix, 'DELETE /key/a'))
    await http.close()
    t.strictSame(new Set((await Promise.all(answers)).map(({ status }) => status)), new Set([200]))
  })

  t.test(`${way}: an idle stream stays open until its host closes it`, async t => {
    const { http } = await serve(t, { fast, limits })
    const requests = new PassThrough()
    const responses = new PassThrough()
    const stream = Duplex.from({ readable: requests, writable: responses })
    http.acceptForwarded(Object.assign(stream, { destroySoon: () => stream.end() }))
    requests.write(POST)
    t.match(await received(responses), /^HTTP\/1.1 200/)
    const closed = http.close()
    await sleep(100)
    requests.write(POST)
    t.match(await received(responses), /^HTTP\/1.1 200.*Connection: close/is)
    requests.end()
    await closed
  })

  t.test(`${way}: what a stopping agent cannot serve is left to another one`, async t => {
    const { node, http, unix } = await serve(t, { fast, limits })
    node.propose = async () => ({ kind: 'no-leader' })
    node.readBarrier = async () => ({ kind: 'no-leader' })
    const lines = ['DELETE /v1/kv/a', 'GET /key/a?consistent', 'GET /v1/watch']
    const answers = Promise.all(lines.map(line => request(unix, line)))
    await http.close()
    t.match(await answers, [{ status: 421 }, { status: 0 }, { status: 0 }])
  })
}
