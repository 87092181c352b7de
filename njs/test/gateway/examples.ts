/** Runs the examples in nginx/examples on three gateways. One write must change the behaviour of all three. */

import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import path from 'node:path'
import { buffer } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import type { Test } from 'tap'
import { CACHE_FORMAT } from '../../../agent/src/keys/memory-reads/batch.ts'
import { CacheClient } from '../../../agent/src/platform/nginx-memory.ts'
import { until } from '../../../scripts/lib/until.ts'
import { type AgentCluster, type AgentNode, postKeys, startAgentCluster } from './agent-cluster.ts'
import { freePort, Nginx } from './mock-cluster.ts'
import { type RawAnswer, send } from './raw-client.ts'

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const NAMES = ['maintenance', 'upstreams', 'access', 'hosts'] as const
type Name = (typeof NAMES)[number]

/** One example, served by three gateways on a port each. */
interface Site extends Pick<AgentCluster, 'post' | 'remove'> {
  readonly name: Name
  readonly ports: readonly number[]
}

interface Get {
  readonly path?: string
  readonly host?: string
  readonly headers?: readonly string[]
}

export function examples(t: Test): void {
  t.test('one write changes what the examples do on three gateways, without a reload', async t => {
    const ports: Record<Name, number[]> = { maintenance: [], upstreams: [], access: [], hosts: [] }
    for (const name of NAMES) for (let at = 0; at < 3; at++) ports[name].push(await freePort())
    const blue = await startBackend(t, 'blue')
    const green = await startBackend(t, 'green')
    const textOf = (name: Name, at: number) =>
      replaced(readFileSync(`${ROOT}/nginx/examples/${name}.conf`, 'utf8'), [
        [/listen \d+;/g, `listen 127.0.0.1:${ports[name][at]};`],
        [/\/usr\/share\/raft-nginx\/njs/g, `${ROOT}/build/njs`],
        [/\/usr\/share\/raft-nginx\/examples/g, `${ROOT}/nginx/examples`],
        [/127\.0\.0\.1:9001/g, `127.0.0.1:${blue}`],
        [/127\.0\.0\.1:9002/g, `127.0.0.1:${green}`],
      ])
    const sites = (at: number) =>
      new Map(NAMES.map(name => [`${name}.conf`, textOf(name, at)] as const))
    const { nodes, post, remove } = await startAgentCluster(t, { sites })
    const allWorkers = () => Promise.all(nodes.map(({ nginx }) => nginx.untilWorkers(2)))
    const workers = await allWorkers()

    const site = (name: Name): Site => ({ name, ports: ports[name], post, remove })
    await t.test('maintenance mode, feature flags', t => maintenance(t, site('maintenance')))
    await t.test('blue/green, canary', t => upstreams(t, site('upstreams')))
    await t.test('deny list, API keys', t => access(t, site('access')))
    await t.test('redirects, headers by host', t => hosts(t, site('hosts')))
    t.strictSame(await allWorkers(), workers, 'no nginx was reloaded')
    for (const { nginx } of nodes) {
      // nginx was started before its agent, and logs that it could not connect.
      const errors = nginx.loggedErrors().filter(line => !line.includes('.sock failed'))
      t.strictSame(errors, [])
    }
    await t.test('after a restart of nginx', t => restarted(t, nodes[1], site))
    await t.test('while nginx has no copy of the store', t => withoutCopy(t, nodes[0], ports))
  })
}

async function maintenance(t: Test, site: Site): Promise<void> {
  await untilAllAnswer(t, site, 'open', {}, isText('the shop\n'))
  await site.post({ 'site/maintenance': 'on' })
  await untilAllAnswer(t, site, 'closed', {}, answer => answer.status === 503)
  const closed = await get(site.ports[1], {})
  t.equal(closed.body, 'back soon\n')
  t.equal(closed.headers.get('retry-after'), '60')
  t.equal((await get(site.ports[1], { path: '/health' })).status, 200)
  await site.remove('site/maintenance')
  await untilAllAnswer(t, site, 'open again', {}, isText('the shop\n'))
  await untilAllAnswer(
    t,
    site,
    'the flag is off',
    { path: '/checkout' },
    isText('the old checkout\n'),
  )
  await site.post({ 'flag/new-checkout': 'on' }, 2)
  await untilAllAnswer(
    t,
    site,
    'the flag is on',
    { path: '/checkout' },
    isText('the new checkout\n'),
  )
}

async function upstreams(t: Test, site: Site): Promise<void> {
  const host = 'shop.example'
  const write = (pool: object) => site.post({ [`pool/${host}`]: JSON.stringify(pool) })
  await untilAllAnswer(t, site, 'blue by default', { host }, isText('blue'))
  await write({ stable: 'green' })
  await untilAllAnswer(t, site, 'green', { host }, isText('green'))
  t.equal((await get(site.ports[0], { host: 'other.example' })).body, 'blue', 'of this host only')
  await write({ stable: 'blue', canary: 'green', percent: 100 })
  await untilAllAnswer(t, site, 'all visitors to the canary', { host }, isText('green'))
  await write({ stable: 'blue', canary: 'green', percent: 30 })
  const visitor = (at: number) => ({ host, headers: [`Cookie: visitor=visitor${at}`] })
  const some = Array.from({ length: 200 }, (_, at) => visitor(at))
  const drawn = async (port: number | undefined) => {
    const answers = await Promise.all(some.map(each => get(port, each)))
    return answers.map(({ body }) => body)
  }
  for (const port of site.ports) {
    await until('not all visitors get the canary', async () => (await drawn(port)).includes('blue'))
  }
  const first = await drawn(site.ports[0])
  const canaries = first.filter(body => body === 'green').length
  t.ok(canaries > 30 && canaries < 90, `${canaries} of 200 visitors get the canary at 30 %`)
  await until('each visitor gets the same pool at every gateway', async () => {
    const others = [await drawn(site.ports[1]), await drawn(site.ports[2])]
    return others.every(bodies => bodies.join() === first.join())
  })
  await write({ stable: 'http://evil.example', canary: '127.0.0.1:1', percent: 100 })
  await untilAllAnswer(t, site, 'an unknown pool', visitor(1), isText('blue'))
  await site.post({ [`pool/${host}`]: 'not JSON' })
  await untilAllAnswer(t, site, 'a value that is not JSON', visitor(1), isText('blue'))
}

async function access(t: Test, site: Site): Promise<void> {
  const secret = 'k-2Zs9'
  const name = `api-key/${createHash('sha256').update(secret).digest('hex')}`
  const headers = [`X-Api-Key: ${secret}`]
  const status = (wanted: number) => (answer: RawAnswer) => answer.status === wanted
  await untilAllAnswer(t, site, 'without an API key', {}, status(401))
  await untilAllAnswer(t, site, 'with an unknown API key', { headers }, status(401))
  await site.post({ [name]: '{"client":"acme"}' })
  await untilAllAnswer(t, site, 'with a valid API key', { headers }, isText('hello acme\n'))
  t.equal((await get(site.ports[0], { headers: ['X-Api-Key: k-2Zs8'] })).status, 401)
  await site.post({ 'deny/127.0.0.1': 'scans us' }, 1)
  await untilAllAnswer(t, site, 'denied', { headers }, status(403))
  await site.remove('deny/127.0.0.1', 2)
  await untilAllAnswer(t, site, 'not denied any more', { headers }, isText('hello acme\n'))
  await site.remove(name)
  await untilAllAnswer(t, site, 'with a removed API key', { headers }, status(401))
}

async function hosts(t: Test, site: Site): Promise<void> {
  const host = 'shop.example'
  const old = { host, path: '/old%20page' }
  await untilAllAnswer(t, site, 'without a redirect', old, isText('shop.example\n'))
  await site.post({ [`redirect/${host}/old page`]: 'https://shop.example/new' })
  await untilAllAnswer(t, site, 'redirected', old, ({ status, headers }) => {
    return status === 302 && headers.get('location') === 'https://shop.example/new'
  })
  t.equal((await get(site.ports[0], { ...old, host: 'other.example' })).status, 200)
  await site.post({ [`redirect/${host}/old page`]: 'https://x/\r\nSet-Cookie: a=b' })
  await untilAllAnswer(t, site, 'an invalid redirect target', old, isText('shop.example\n'))
  await site.post({ [`headers/${host}`]: '{"X-Frame-Options":"DENY","Content-Length":"0"}' })
  await untilAllAnswer(t, site, 'with a header', { host }, ({ status, headers, body }) => {
    return status === 200 && headers.get('x-frame-options') === 'DENY' && body === `${host}\n`
  })
  const other = await get(site.ports[0], { host: 'other.example' })
  t.notOk(other.headers.has('x-frame-options'), 'of this host only')
}

/** Requests that arrive before the copy wait for it, and are answered as the store says. */
async function restarted(
  t: Test,
  node: AgentNode | undefined,
  site: (name: Name) => Site,
): Promise<void> {
  if (node === undefined) throw new Error('the cluster has too few nodes')
  const host = 'shop.example'
  await site('maintenance').post({
    'site/maintenance': 'on',
    [`pool/${host}`]: '{"stable":"green"}',
  })
  await untilAllAnswer(t, site('upstreams'), 'green', { host }, isText('green'))
  node.agent.kill('SIGSTOP')
  await node.nginx.stop()
  const nginx = await Nginx.start(node.prefix, node.port)
  t.teardown(() => nginx.stop())
  const ask = (name: Name, path: string) => get(site(name).ports[1], { host, path })
  const waiting = Promise.all(NAMES.map(name => ask(name, '/a%20b?c=%2F')))
  const upload = postKeys(site('upstreams').ports[1] ?? 0, { a: 'x'.repeat(100_000) })
  t.equal(
    (await ask('upstreams', '/a%2Fb')).status,
    503,
    'a path that nginx would change does not wait',
  )
  node.agent.kill('SIGCONT')
  const [closed, pool, unknown, page] = await waiting
  t.match(closed, { status: 503, body: 'back soon\n' })
  t.strictSame([pool?.body, pool?.headers.get('x-received')], ['green', 'GET /a%20b?c=%2F 0'])
  t.equal(unknown?.status, 401)
  t.equal(page?.headers.get('x-frame-options'), 'DENY')
  t.equal((await upload).headers.get('x-received'), 'POST /key 100008')
}

/** If no copy arrives, every example refuses its clients. */
async function withoutCopy(
  t: Test,
  node: AgentNode | undefined,
  ports: Readonly<Record<Name, readonly number[]>>,
): Promise<void> {
  if (node === undefined) throw new Error('the cluster has no nodes')
  await node.agent.end()
  const client = new CacheClient(path.join(node.prefix, 'run/edge.sock'), 20_000)
  const defaults = { copy: '', part: 0, more: false, knownAt: 0, only: [], open: null, ops: [] }
  const reset = { format: CACHE_FORMAT, kind: 'reset', epoch: 'x', node: 'x', from: 0, to: 0 }
  const answer = await client.post(JSON.stringify({ ...defaults, ...reset }))
  client.close()
  t.match(answer, { kind: 'answer', status: 200 })
  const health = get(ports.maintenance[0], { path: '/health' })
  for (const refused of await Promise.all([
    health,
    ...NAMES.map(name => get(ports[name][0], {})),
  ])) {
    t.match(refused, { status: 503, body: 'no copy of the store yet' })
    t.equal(refused.headers.get('retry-after'), '1')
  }
}

function isText(text: string): (answer: RawAnswer) => boolean {
  return ({ status, body }) => status === 200 && body === text
}

/** Waits until all three gateways give the expected answer, and reports how long the slowest took. */
async function untilAllAnswer(
  t: Test,
  { name, ports }: Site,
  what: string,
  ...[asked, fits]: [Get, (answer: RawAnswer) => boolean]
): Promise<void> {
  const begun = performance.now()
  const took = await Promise.all(
    ports.map(async (port, at) => {
      let last = ''
      const right = async () => {
        const answer = await get(port, asked)
        last = answer.text
        return fits(answer)
      }
      await until(`${name}, ${what}, at gateway ${at}`, right).catch(cause => {
        throw new Error(`the last answer: ${last}`, { cause })
      })
      return performance.now() - begun
    }),
  )
  t.pass(`${name}: ${what}: on all three gateways after ${Math.max(...took).toFixed(0)} ms`)
}

function get(port: number | undefined, asked: Get): Promise<RawAnswer> {
  const { path: target = '/', host = 'localhost', headers = [] } = asked
  const lines = [`GET ${target} HTTP/1.1`, `Host: ${host}`, 'Connection: close', ...headers]
  return send(port ?? 0, `${lines.join('\r\n')}\r\n\r\n`)
}

/** Starts an HTTP server that answers with its name. Returns its port. */
async function startBackend(t: Test, name: string): Promise<number> {
  const server = http.createServer(async (request, response) => {
    const received = `${request.method} ${request.url} ${(await buffer(request)).length}`
    response.writeHead(200, { 'Content-Length': name.length, 'X-Received': received }).end(name)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close())
  return (server.address() as AddressInfo).port
}

function replaced(text: string, pairs: readonly (readonly [RegExp, string])[]): string {
  return pairs.reduce((before, [pattern, other]) => before.replace(pattern, other), text)
}
