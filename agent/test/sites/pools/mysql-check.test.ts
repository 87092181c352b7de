// tier: rest

/** What the backend of a TCP site receives from a `tcp` check. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import t from 'tap'
import { CONNECT_CHECK, probe } from '../../../src/sites/pools/probe.ts'

const GREETING = Buffer.from('\x08\0\0\0\n8.4.0\0\x01', 'latin1')
const DENIED = Buffer.from('\x03\0\0\x02\xff\x15\x04', 'latin1')
const OTHER_METHOD = Buffer.from('\x03\0\0\x02\xfex\0', 'latin1')
const ACCEPTED = Buffer.from('\x03\0\0\x02\0\0\0', 'latin1')
const LOGIN = `\x48\0\0\x01\x01\x82\x08\0\xff\xff\xff\0\x21${'\0'.repeat(23)}raft-nginx-check\0\0mysql_native_password\0`

/** @param script what the server sends at first, and after each packet of the check */
async function receivedBy(script: readonly Buffer[], mayBeMysql = true): Promise<string[]> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const result = probe(address, { ...CONNECT_CHECK, mayBeMysql }, address)
  const [socket] = (await once(server, 'connection')) as [Socket]
  const received: string[] = []
  const sendNext = (): void => {
    const next = script[received.length]
    if (next === undefined) socket.end()
    else socket.write(next)
  }
  socket.on('error', () => {})
  socket.on('data', data => {
    received.push(data.toString('latin1'))
    sendNext()
  })
  sendNext()
  await new Promise(resolve => socket.on('close', resolve))
  server.close()
  t.strictSame(await result, { passed: true, detail: 'connected' })
  return received
}

t.test("MySQL's handshake is completed, and other servers get nothing", async t => {
  t.strictSame(await receivedBy([GREETING, DENIED]), [LOGIN])
  t.strictSame(await receivedBy([GREETING, OTHER_METHOD]), [LOGIN, '\0\0\0\x03'])
  t.strictSame(await receivedBy([GREETING, ACCEPTED]), [LOGIN, '\x01\0\0\0\x01'], 'COM_QUIT')
  for (const text of ['SSH-2.0-OpenSSH_9.2\r\n', '220 mail ESMTP\r\n', '+OK\r\n', '\n'])
    t.strictSame(await receivedBy([Buffer.from(text)]), [], text)
  t.strictSame(await receivedBy([GREETING], false), [], 'the backend of an HTTP site')
})
