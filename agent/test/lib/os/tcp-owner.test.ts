import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { MACHINE_MARK } from '../../../src/lib/os/process-sockets.ts'
import { TcpOwners } from '../../../src/lib/os/tcp-owner.ts'
import { findUser, parseUser } from '../../../src/lib/os/users.ts'

const OWN = process.geteuid?.()
const LINUX = { skip: !existsSync('/proc/net/tcp') && 'needs /proc/net/tcp' }
const HAS_IPV6 = await new Promise(resolve => {
  const server = createServer().on('error', () => resolve(false))
  server.listen(0, '::1', () => server.close(() => resolve(true)))
})

/** Its sockets are not read, so they notice no reset. */
async function listening(t: Test, host: string) {
  const server = createServer({ pauseOnConnect: true, allowHalfOpen: true }).listen(0, host)
  t.teardown(() => server.close())
  await once(server, 'listening')
  const accept = async (): Promise<Socket> => {
    const [socket] = (await once(server, 'connection')) as [Socket]
    t.teardown(() => socket.destroy())
    return socket.on('error', () => {})
  }
  return { port: (server.address() as AddressInfo).port, accept }
}

async function pair(t: Test, listen = '127.0.0.1', host = listen) {
  const { port, accept } = await listening(t, listen)
  const client = connect({ host, port })
  t.teardown(() => client.destroy())
  const [socket] = await Promise.all([accept(), once(client, 'connect')])
  return { client, socket, port, accept }
}

t.test('the owner is found at both ends, in both families', LINUX, async t => {
  const mixed = [['::1'], ['::', '127.0.0.1'], ['127.0.0.1', '::ffff:127.0.0.1']]
  const owners = new TcpOwners()
  for (const [listen, host] of [['127.0.0.1'], ...(HAS_IPV6 ? mixed : [])]) {
    const { client, socket } = await pair(t, listen, host)
    const found = await Promise.all([socket, client].map(each => owners.ofOtherEnd(each)))
    t.strictSame(found, [OWN, OWN], `${host} to ${listen}`)
  }
})

t.test('a closed socket has no owner, one that has only finished sending has', LINUX, async t => {
  const { client, socket } = await pair(t)
  await once(client.end(), 'finish')
  t.equal(await new TcpOwners().ofOtherEnd(socket), OWN)
  await once(client.destroy(), 'close')
  t.equal(await new TcpOwners().ofOtherEnd(socket), null)
})

t.test('a new connection from the same port does not speak for an old one', LINUX, async t => {
  const { client, socket, port, accept } = await pair(t)
  const { remotePort: localPort = 0 } = socket
  await once(client.resetAndDestroy(), 'close')
  const next = connect({ host: '127.0.0.1', port, localPort })
  t.teardown(() => next.destroy())
  const nextSocket = await accept()
  t.equal(await new TcpOwners().ofOtherEnd(socket), null)
  t.equal(await new TcpOwners().ofOtherEnd(nextSocket), OWN)
})

t.test('another user', { skip: LINUX.skip || (OWN !== 0 && 'needs root') }, async t => {
  const { port, accept } = await listening(t, '127.0.0.1')
  const script = `exec 3<>/dev/tcp/127.0.0.1/${port}; read`
  const child = spawn('bash', ['-c', script], { uid: 65534, gid: 65534, cwd: '/' })
  t.teardown(() => child.kill())
  t.equal(await new TcpOwners().ofOtherEnd(await accept()), 65534)
})

t.test('the processes of a module are told apart from their user', LINUX, async t => {
  const env = { ...process.env, [MACHINE_MARK]: '1' }
  const hosts = ['127.0.0.1', ...(HAS_IPV6 ? ['::1', '::ffff:127.0.0.1'] : [])]
  // The process itself, a child with another environment, and one that outlives its parent.
  const scripts = ['eval "$0"', 'env -i bash -c "$0"; true', 'bash -c "$0" &']
  const owners = new TcpOwners()
  for (const host of hosts) {
    for (const script of scripts) {
      const { socket, port, accept } = await pair(t, HAS_IPV6 ? '::' : host, host)
      spawn('bash', ['-c', script, `read </dev/tcp/${host}/${port}`], { env, stdio: 'ignore' })
      const found = await Promise.all([await accept(), socket].map(each => owners.ofOtherEnd(each)))
      t.strictSame(found, ['machine', OWN], `${host}: ${script}`)
    }
  }
})

t.test('a system without tables says so; one that cannot be read names nobody', async t => {
  const directory = t.testdir({ empty: '  sl  local_address rem_address   st\n' })
  const { socket } = await pair(t)
  const ownerBy = (name: string) => new TcpOwners([join(directory, name)]).ofOtherEnd(socket)
  t.equal(await ownerBy('missing'), 'untold')
  t.equal(await ownerBy('empty'), 'untold')
  t.equal(await ownerBy('.'), null)
})

t.test('users are found by name or by id', async t => {
  const passwd = 'ann:x:1000:1000:Ann,,,:/home/ann:/bin/bash\nbob@corp:*:1234567890:1::/home/bob:'
  t.strictSame(parseUser(passwd, 'ann'), { uid: 1000, name: 'ann' })
  t.strictSame(parseUser(passwd, '1234567890'), { uid: 1234567890, name: 'bob@corp' })
  t.strictSame(await findUser('root'), { uid: 0, name: 'root' })
  t.equal(await findUser('no-such-user'), null)
})
