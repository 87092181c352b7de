// tier: long

/** A site with `interceptErrors` replaces only the statuses that have a page, and retries like any other site. */
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname } from 'node:path'
import t from 'tap'
import { listen } from '../../../src/lib/os/sockets.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { Served } from './served.ts'

t.setTimeout(180_000)

const UNREACHABLE = { address: '127.0.0.1:1' }
/** nginx's own retries would send these twice. */
const LIKE_PUT = ['PUT', 'DELETE', 'REPORT']
const METHODS = ['GET', 'POST', 'PATCH', ...LIKE_PUT]
const SITE: Site = {
  defaults: '1.4',
  tls: 'off',
  errorPages: { 404: '/404.html' },
  interceptErrors: true,
  paths: [{ path: '/404.html', exact: true, respond: { status: 200, body: 'page' } }],
}

let closed = 0
let logins = 0

/** It responds with the status in the path, and closes the connection of `/close`. */
async function startBackend(): Promise<{ address: string }> {
  const server = createServer((request, response) => {
    if (request.url === '/login') logins++
    if (request.url === '/close') {
      closed++
      request.socket.destroy()
    } else response.writeHead(Number(request.url?.slice(1)) || 200).end('backend')
  })
  await listen(server, { host: '127.0.0.1', port: 0 })
  t.teardown(() => void server.close())
  return { address: `127.0.0.1:${(server.address() as AddressInfo).port}` }
}

const [gateway, a, b] = await Promise.all([Served.start(t), startBackend(), startBackend()])
const pools = {
  one: [a],
  two: [a, b],
  // nginx avoids a backend after its first failure, so each method has a pool.
  ...Object.fromEntries(METHODS.map(method => [method.toLowerCase(), [UNREACHABLE, a]])),
}
const rules = Object.entries(pools).flatMap(([pool, servers]) => [
  [`pool/${pool}`, { servers }],
  [`site/${pool}.example`, { ...SITE, pool }],
])
await gateway.write(Object.fromEntries(rules))

async function ask(method: string, pool: string, path: string | number): Promise<string> {
  const { status, body } = await gateway.visit(`http://${pool}.example/${path}`, { method })
  return `${status} ${/<center>nginx/.test(body) ? 'nginx' : body}`
}

t.test("a backend's own error", async t => {
  for (const pool of ['one', 'two']) {
    for (const method of METHODS) {
      const body = pool === 'two' && LIKE_PUT.includes(method) ? 'nginx' : 'backend'
      t.strictSame(
        await Promise.all([404, 418, 502, 504].map(status => ask(method, pool, status))),
        ['404 page', '418 backend', `502 ${body}`, `504 ${body}`],
        `${method} to ${pool}`,
      )
    }
  }
})

t.test('a write that a backend has received is not repeated', async t => {
  for (const pool of ['one', 'two']) {
    for (const method of METHODS.slice(1)) {
      // After a failure on a keepalive connection, nginx would try even a sole backend again.
      await ask('GET', pool, 200)
      closed = 0
      const response = await ask(method, pool, 'close')
      t.strictSame([response, closed], ['502 nginx', 1], `${method} to ${pool}`)
    }
  }
})

t.test('the login service is asked once', async t => {
  const directory = dirname(gateway.save('www/app/index.html', ''))
  const access = { service: { url: `http://${b.address}/login` } }
  const paths = [
    { path: '/files', directory, pool: 'one' },
    { path: '/buffered', directory, pool: 'one', bufferResponses: true },
  ]
  await gateway.write({ 'site/login.example': { ...SITE, pool: 'one', access, paths } })
  for (const path of ['a', 'files/a', 'buffered/a']) {
    for (const method of ['POST', 'PUT']) {
      logins = 0
      const response = await ask(method, 'login', path)
      t.strictSame([response, logins], ['200 backend', 1], `${method} /${path}`)
    }
  }
})

t.test('an unreachable backend is skipped', async t => {
  for (const method of METHODS)
    for (let turn = 0; turn < 2; turn++)
      t.equal(await ask(method, method.toLowerCase(), 200), '200 backend', method)
})
