// tier: rest

import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { listen } from '../../../src/lib/os/sockets.ts'
import type { GuardContext } from '../../../src/sites/changes/guards/guard.ts'
import { servingBackends, withPreviousBackends } from '../../../src/sites/pools/backends.ts'
import { nameGuard } from '../../../src/sites/pools/guards.ts'
import { PoolMonitor } from '../../../src/sites/pools/pool-monitor.ts'
import { hostHeaderFor } from '../../../src/sites/pools/probe.ts'
import { checkSchema, type Health, type Pool, poolSchema } from '../../../src/sites/pools/schema.ts'

function poolOf(addresses: readonly string[], check?: object): Pool {
  return poolSchema.parse({ servers: addresses.map(address => ({ address })), check })
}

function serving(pool: Pool, found: Partial<Health>): string[] {
  const health = { checker: 'node0', servers: {}, names: {}, ...found }
  return servingBackends(pool, health).map(server => server.address)
}

t.test('checks', async t => {
  let status = 200
  const server = createServer(({ url }, response) => {
    if (url !== '/hangs') response.writeHead(status).end()
  })
  await listen(server, { host: '127.0.0.1', port: 0 })
  t.teardown(() => void server.close())
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const check = async (settings: object, monitor = new PoolMonitor(undefined)) =>
    (await monitor.runRound(poolOf([address], { path: '/', timeoutMs: 20_000, ...settings })))
      .servers[address]
  const monitor = new PoolMonitor(undefined)
  let verdicts = ''
  for (const result of '+--+---+-++') {
    status = result === '+' ? 200 : 500
    verdicts += (await check({}, monitor))?.healthy ? '+' : '-'
  }
  t.equal(verdicts, '++++++----+', 'out after three failures in a row, back after two passes')
  t.match(await check({ status: 204 }), { healthy: false, detail: 'status 200' })
  t.match(await check({ path: '/hangs', timeoutMs: 100 }), { detail: 'no response in 100 ms' })
  t.match(await check({ tls: true }), { healthy: false })
  t.match(await check({ path: 'tcp' }), { healthy: true })
})

t.test('pools that are due together share a check of a connection', async t => {
  let connections = 0
  const server = createServer((_, response) => response.end()).on('connection', () => connections++)
  await listen(server, { host: '127.0.0.1', port: 0 })
  t.teardown(() => void server.close())
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const isHealthy = async (path: string): Promise<boolean | undefined> => {
    const pool = poolOf([address], { path, timeoutMs: 20_000 })
    return (await new PoolMonitor(undefined).runRound(pool)).servers[address]?.healthy
  }
  const verdicts = await Promise.all(Array.from({ length: 50 }, () => isHealthy('tcp')))
  t.same(new Set(verdicts), new Set([true]))
  await isHealthy('tcp')
  // The server accepts in order, so it has counted the others when it responds to this one.
  await isHealthy('/')
  t.equal(connections, 3, 'one for the 50 pools, and one for each later round')
})

t.test('a check has the name of its server, as Host and for TLS', async t => {
  const hosts: unknown[] = []
  const server = createServer(({ headers }, response) =>
    response.end(void hosts.push(headers.host)),
  )
  let hello = ''
  server.on('clientError', (error: Error & { rawPacket?: Buffer }, socket) => {
    hello = String(error.rawPacket)
    socket.destroy()
  })
  await listen(server, { host: '127.0.0.1', port: 0 })
  t.teardown(() => void server.close())
  const name = `localhost:${(server.address() as AddressInfo).port}`
  for (const check of [{}, { host: 'shop.example' }, { tls: true }])
    await new PoolMonitor(undefined).runRound(
      poolOf([name], { path: '/', timeoutMs: 20_000, ...check }),
    )
  t.same(hosts, [name, 'shop.example'])
  t.match(hello, 'localhost')
  t.equal(hostHeaderFor('app.internal.:80', checkSchema.parse({ path: '/' })), 'app.internal')
})

t.test('healthy servers serve, else unchecked ones, else all', async t => {
  const a = '127.0.0.1:1'
  const b = '127.0.0.1:2'
  const pool = poolOf([a, b], { path: '/' })
  const good = { healthy: true, since: '', detail: '' }
  const bad = { ...good, healthy: false }
  t.same(serving(pool, { servers: { [a]: good } }), [a])
  t.same(serving(pool, { servers: { [a]: bad } }), [b])
  t.same(serving(pool, { servers: { [a]: bad, [b]: bad } }), [a, b])
})

t.test('old servers serve until a new host name is looked up', async t => {
  const pool = withPreviousBackends(poolOf(['green:2']), poolOf(['blue:1']))
  t.same(serving(pool, { names: { 'blue:1': ['127.0.0.1:1'] } }), ['127.0.0.1:1'])
  t.same(serving(pool, { names: { 'green:2': ['127.0.0.1:2'] } }), ['127.0.0.1:2'])
})

t.test('the servers of a pool are not all replaced by unknown names', async t => {
  const guard = nameGuard(async name => name === 'green:80' || Promise.reject(new Error('unknown')))
  const found = async (before: string[], after: string[]): Promise<string[]> => {
    const change = { kind: 'pool', id: 'shop', before: poolOf(before), after: poolOf(after) }
    const all = guard.concerns(change) ? await guard.check([change], {} as GuardContext) : []
    return all.map(({ message, override }) => `${message} ${override}`)
  }
  t.strictSame(await found(['blue:80'], ['gren:80']), [
    'cannot look up gren:80, so the pool would have no backend --force',
  ])
  t.strictSame(await found([], ['gren:80']), [], 'an empty pool')
  for (const other of ['green:80', 'blue:80', '127.0.0.1:80'])
    t.strictSame(await found(['blue:80'], ['gren:80', other]), [], other)
})
