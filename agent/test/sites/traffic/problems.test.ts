// tier: rest

/** What is a problem for visitors and what is none, and when it ends. */
import { once } from 'node:events'
import { createServer } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import { statusFields } from '../../../src/sites/model/gateways/state.ts'
import {
  NginxWatch,
  type NginxWatchOptions,
} from '../../../src/sites/traffic/health/nginx-watch.ts'
import { condition } from '../../../src/types/gateways/reasons.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { SETTLED } from '../compiler/reports.ts'
import { A, B, backendOf, catalogWith, countsOf, FakeGateway } from './fixtures.ts'

const SHOP = ['shop.example']
const DEAD = { healthy: false, detail: 'connection refused' }

t.test("a stray 500, a scanner's 404s and refusals are no problem", async t => {
  const gateway = new FakeGateway()
  gateway.count(countsOf(2, 500), { backends: [A, B] })
  t.strictSame(await gateway.after(1), [])
  gateway.count(countsOf(5_000, 404))
  gateway.count(countsOf(20, 500))
  gateway.count({ ...countsOf(9_000, 503), errors: 0 }, { refusal: 'maintenance' })
  t.strictSame(await gateway.after(1), [])
})

t.test('errors of a site end only with evidence of recovery', async t => {
  const gateway = new FakeGateway()
  gateway.count(countsOf(5, 500))
  t.match(await gateway.after(30), [/SiteErrors: .* 5 of its last 5 requests on node0/])
  gateway.count(countsOf(1))
  t.strictSame(await gateway.after(1), [])
  gateway.count(countsOf(5, 500))
  t.match(await gateway.after(1), [/SiteErrors/])
  t.match(await gateway.after(3_600), [/SiteErrors/], 'without visitors')
  gateway.count(countsOf(1, 500))
  t.match(await gateway.after(3_600), [/SiteErrors/], 'after one more error')
  gateway.count(countsOf(1))
  t.strictSame(await gateway.after(1), [], 'a good response')
  await gateway.after(100)
  gateway.count(countsOf(5, 500))
  t.match(await gateway.after(100), [/SiteErrors/])
  gateway.catalog = catalogWith(SHOP, { site: { index: 2 } })
  t.strictSame(await gateway.after(1), [], 'a change of the site')
  gateway.count(countsOf(5, 502))
  t.match(await gateway.after(1), [/SiteErrors/])
  gateway.backendsAccept = true
  t.strictSame(await gateway.after(61), [], 'a backend that accepts connections again')
  gateway.count(countsOf(500, 502), { backends: [A, B] }, gateway.second - 600)
  t.strictSame(await gateway.after(1), [], 'what happened while the agent was down is over')
})

t.test('a backend that hangs after a few visitors stays down without them', async t => {
  const gateway = new FakeGateway()
  Object.assign(gateway, { backendsAccept: true, startPage: false })
  gateway.count(countsOf(3, 502), { backends: [A, B] })
  for (let round = 0; round < 3; round++) t.match(await gateway.after(100), [/PoolDown/])
  gateway.startPage = true
  t.strictSame(await gateway.after(1), [])
})

t.test('a pool without checks is down until a server is back, also without visitors', async t => {
  const gateway = new FakeGateway()
  gateway.count(countsOf(3, 502))
  t.strictSame(await gateway.after(1), [], 'one of two')
  gateway.count(countsOf(1, 502), { backends: [B] })
  for (let minute = 0; minute < 3; minute++)
    t.match(await gateway.after(59), [/PoolDown: .* fail on node0: .*:81 \(connection refused\)/])
  gateway.backendsAccept = true
  t.strictSame(await gateway.after(2), [])
})

t.test('backends that answer errors are down until their start page works', async t => {
  const gateway = new FakeGateway()
  gateway.startPage = false
  gateway.count(countsOf(5, 500), { backends: [A, B] })
  for (let round = 0; round < 3; round++) t.match(await gateway.after(100), [/PoolDown/])
  t.hasStrict(gateway.monitor.faults.siteFaults, [{ site: SHOP[0], isDown: true }])
  gateway.startPage = true
  t.strictSame(await gateway.after(1), [])
})

const FILES = { site: { pools: [], mainPool: undefined, settings: { directory: '/var/www/shop' } } }
const PAGES = ['/', '/cart', '/a.html']

function answered(status: number, path = '/', address = '192.0.2.1') {
  const backend = { pool: 'shop.example', server: A, header: '0.003', response: '0.003' }
  return { ...backend, status: `${status}`, upstreamStatus: `${status}`, path, address }
}

async function workingGateway(changes = {}): Promise<FakeGateway> {
  const gateway = new FakeGateway()
  gateway.catalog = catalogWith(SHOP, changes)
  await gateway.visit(1, ...[...PAGES, '/b.html', '/a.css'].map(path => ({ path })))
  await gateway.after(7_200)
  return gateway
}

t.test('a site whose pages now get 403 is down, until its start page is back', async t => {
  const gateway = await workingGateway()
  const isDown = () => gateway.monitor.faults.siteFaults?.[0]?.isDown
  gateway.startStatuses = { 'shop.example': 403 }
  const requests = [answered(403), { path: '/a.css' }, { path: '/a.css' }]
  t.strictSame(await gateway.visit(8, ...requests), [], 'a deployment takes a moment')
  t.match(await gateway.visit(5, ...requests), [
    /on node0: its pages used to work, but now get 403$/,
  ])
  t.equal(isDown(), true, 'although nginx serves its assets')
  t.equal((await gateway.after(7_200)).length, 1, 'without visitors')
  t.equal(isDown(), false, 'a load balancer tries it again')
  await gateway.visit(1, answered(403))
  t.equal(isDown(), true)
  gateway.startStatuses = { 'shop.example': 200 }
  t.strictSame(await gateway.after(1), [])
  const others = ['/cart', '/a.html', '/b.html'].map((path, at) =>
    answered(404, path, `192.0.2.${at}`),
  )
  t.match(await gateway.visit(12, ...others), [/now get 404$/], 'other pages, for several clients')
  gateway.catalog = catalogWith(SHOP, { site: { index: 2 } })
  t.strictSame(await gateway.visit(12, ...others), [], 'a change of the site')
})

t.test('a site whose directory was emptied is down, and the remedy names it', async t => {
  const gateway = await workingGateway(FILES)
  const requests = [{ status: '403' }, { path: '/a.html', status: '404' }]
  t.match(await gateway.visit(12, ...requests), [/now get 403 or 404$/])
  t.hasStrict(gateway.monitor.faults.siteFaults, [{ site: SHOP[0], isDown: true }])
  t.match(gateway.monitor.problems[0]?.remedy, /^Check the files in \/var\/www\/shop on node0/)
  t.strictSame(await gateway.visit(1, { path: '/a.html' }), [])
})

t.test('403 and 404 that are no outage', async t => {
  const settings = { ...FILES.site.settings, access: { allow: ['10.0.0.0/8'] } }
  const others = ['/cart', '/a.html', '/b.html']
  for (const [name, changes, requests] of [
    [
      'a scanner',
      {},
      ['/.env', '/x', '/y'].map((path, at) => answered(404, path, `192.0.2.${at}`)),
    ],
    ["a scanner's POST", {}, [{ ...answered(403), request: 'shop POST' }]],
    ['an unknown name', {}, [{ ...answered(404), request: 'other GET' }]],
    ['a password', FILES, [{ status: '401' }, answered(401)]],
    ['a ban', FILES, [{ status: '403', rule: 'deny', id: '192.0.2.1' }]],
    ['an address list', { site: { ...FILES.site, settings } }, [{ status: '403' }]],
    ['one revoked key', {}, others.map(path => answered(403, path))],
    ['one deleted page', FILES, [{ path: '/a.html', status: '404' }]],
    ['others are served', {}, [answered(403), answered(200, '/cart')]],
  ] as const)
    t.strictSame(await (await workingGateway(changes)).visit(30, ...requests), [], name)
  const scanned = await workingGateway()
  scanned.startStatuses = { 'shop.example': 200 }
  t.strictSame(await scanned.visit(30, answered(404)), [], "a scanner's queries of the start page")
  const api = new FakeGateway()
  await api.visit(1, answered(200, '/v1/me'))
  t.strictSame(await api.visit(30, answered(404)), [], 'a start page that has never worked')
})

t.test('a gateway that cannot reach healthy backends points to the network', async t => {
  const gateway = new FakeGateway()
  const backends = [A, B].map(address => backendOf(address, { healthy: true }))
  gateway.catalog = catalogWith(SHOP, { pool: { backends } })
  gateway.refusal = 'no response in 2000 ms'
  gateway.count(countsOf(5, 502), { backends: [A, B] })
  t.match(await gateway.after(1), [/PoolDown/, /SiteErrors/])
  for (const { remedy } of gateway.monitor.problems)
    t.match(remedy, /^Check the firewalls and routes between node0 and the backends/)
  gateway.refusal = 'connection refused'
  await gateway.after(1)
  t.match(gateway.monitor.problems[0]?.remedy, /if they have stopped.*firewalls/)
})

t.test('a quiet site is asked when another one fails on its backend', async t => {
  const gateway = new FakeGateway()
  const names = ['shop.example', 'blog.example', 'fine.example']
  gateway.catalog = catalogWith(names, { pool: { backends: [backendOf(A)] } })
  Object.assign(gateway, { backendsAccept: true, startPage: false })
  gateway.startStatuses = { 'fine.example': 200 }
  const down = () => gateway.monitor.faults.siteFaults?.map(({ site, isDown }) => isDown && site)
  await gateway.visit(6, { ...answered(499), time: '5.000', header: '-', upstreamStatus: '-' })
  await gateway.after(20)
  t.strictSame(down()?.sort(), ['blog.example', 'shop.example'])
  t.match((await gateway.after(100)).join(), /pool blog.example .*the request for \/ fails/)
  gateway.startPage = true
  t.strictSame([await gateway.after(1), down()], [[], undefined])
})

t.test("a gateway's own verdict on a local backend replaces the stored one", async t => {
  const gateway = new FakeGateway()
  gateway.setVerdict(DEAD)
  t.match(await gateway.after(600), [/PoolDown: .*\(connection refused\) on node0$/])
  gateway.catalog = catalogWith(SHOP, { pool: { backends: [backendOf(A, DEAD)] } })
  gateway.setVerdict({ healthy: true, detail: 'connected' })
  t.strictSame([await gateway.after(1), gateway.monitor.faults], [[], {}])
})

t.test('the stored state of a pool', async t => {
  const dead = { backends: [backendOf(A, DEAD), backendOf(B, { state: 'drain' })] }
  const drained = { backends: [backendOf(A, { state: 'drain' })] }
  for (const [name, changes, expected] of [
    ['all checks fail', { pool: dead }, /:81 \(connection refused\)$/],
    ['also without a site', { pool: { ...dead, sites: [] } }, /PoolDown/],
    ['one awaits its check', { pool: { backends: [backendOf(A, DEAD), backendOf(B)] } }, /^$/],
    ['in maintenance', { pool: dead, site: { isClosed: true } }, /^$/],
    ['switched off', { pool: { ...dead, isOff: true } }, /^$/],
    ['drained, and in use', { pool: drained }, /all are drained or down$/],
    ['drained, and not in use', { pool: { ...drained, sites: [] } }, /^$/],
    ['empty', { pool: { backends: [] } }, /the pool is empty$/],
  ] as const) {
    const gateway = new FakeGateway()
    gateway.catalog = catalogWith(SHOP, changes)
    t.match((await gateway.after(5)).join(), expected, name)
  }
})

t.test('sites that a gateway does not serve, and its nginx', async t => {
  const gateway = new FakeGateway()
  const names = Array.from({ length: 500 }, (_, at) => `${at}.example`)
  gateway.catalog = catalogWith(names, { site: { index: 9 } })
  gateway.rules = { ...SETTLED, ...statusFields([condition('config-edited', 'an edit waits')]) }
  t.strictSame(await gateway.after(3), [], 'a change takes its time')
  const many = await gateway.after(5)
  t.match([many.length, many[0], many[10]], [11, /0.example: an edit waits/, /490 more sites/])
  const siteProblems = [
    { sites: ['7.example'], isServed: false, problem: 'no such folder', reason: 'site-refused' },
  ]
  gateway.rules = { ...SETTLED, reloaded: 9, siteProblems }
  t.match(await gateway.after(1), [/node0 does not serve site 7.example: no such folder/])
  gateway.nginx = { state: 'down', cause: 'it is not running' }
  t.strictSame(await gateway.after(1), [], 'a restart')
  t.match(await gateway.after(2), [/NginxDown: nginx on node0 is down: it is not running/])
})

t.test('the signs of nginx', async t => {
  const socket = join(temporaryDirectory(t), 's')
  const stateOf = async (signs: Partial<NginxWatchOptions>) => {
    const none = {
      socket: null,
      gateway: null,
      memoryReadsState: () => null,
      hasMaster: () => null,
    }
    return (await new NginxWatch({ ...none, ...signs }).checkState()).state
  }
  t.equal(await stateOf({}), 'unknown', 'a host that is meant to have none')
  t.equal(await stateOf({ socket }), 'down')
  t.equal(await stateOf({ socket, hasMaster: () => true }), 'up', 'without shared memory')
  t.equal(await stateOf({ memoryReadsState: () => 'stuck', hasMaster: () => true }), 'stuck')
  t.equal(await stateOf({ memoryReadsState: () => 'following', hasMaster: () => false }), 'down')
  const server = createServer(connection => connection.resume())
  await once(server.listen(socket), 'listening')
  t.teardown(() => server.close())
  t.equal(await stateOf({ socket }), 'up')
})

t.test('an evaluation reads no backends of the pools that are in order', async t => {
  const gateway = new FakeGateway()
  const names = ['shop.example', ...Array.from({ length: 50 }, (_, at) => `s${at}.example`)]
  gateway.catalog = catalogWith(names)
  let reads = 0
  const count = (owner: object | undefined, field: string): void => {
    const value: unknown = Reflect.get(owner ?? {}, field)
    Object.defineProperty(owner, field, { get: () => ++reads && value })
  }
  for (const name of names.slice(1)) {
    count(gateway.catalog.pools.get(name), 'backends')
    count(gateway.catalog.sites.get(name), 'pools')
  }
  const steps = [
    [{ healthy: true, detail: 'connected' }, []],
    [DEAD, [/^RaftNginxPoolDown: pool shop.example/]],
    [{ healthy: true, detail: 'connected' }, []],
  ] as const
  for (const [verdict, expected] of steps) {
    gateway.setVerdict(verdict)
    await gateway.monitor.evaluate()
    reads = 0
    const problems = await gateway.after(1)
    t.match([problems.length, problems, reads], [expected.length, expected, 0])
  }
})
