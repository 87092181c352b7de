// tier: rest

/** Which site is blamed when a backend hangs or connections run out. */
import t from 'tap'
import type { Outcome } from '../../../src/sites/traffic/collect/by-path-tally.ts'
import { SETTLED } from '../compiler/reports.ts'
import { A, B, backendOf, catalogWith, countsOf, FakeGateway, tallyOf } from './fixtures.ts'

const SHOP = 'shop.example'
const API = 'api.example'
const BLOG = 'blog.example'
const C = '127.0.0.1:83'
const CAPACITY = {
  workers: 2,
  connections: 1_024,
  openFiles: 2_048,
  temporaryMb: 20_000,
  requests: 348,
  connectionShare: 95,
}

/** The sites have the backends A, B and C. */
function gatewayWith(hasCache = false): FakeGateway {
  const gateway = new FakeGateway()
  const site = { connectionShare: 95, hasCache }
  const parts = Object.entries({ [SHOP]: A, [API]: B, [BLOG]: C }).map(([name, address]) =>
    catalogWith([name], { site, pool: { backends: [backendOf(address)] } }),
  )
  gateway.catalog = {
    sites: new Map(parts.flatMap(({ sites }) => [...sites])),
    pools: new Map(parts.flatMap(({ pools }) => [...pools])),
  }
  gateway.rules = { ...SETTLED, reloaded: 1, capacity: CAPACITY }
  return gateway
}

function hold(gateway: FakeGateway, held: Record<string, number>, abandoned = 0): void {
  const backends = Object.entries(held).map(([address, most]) => ({ address, most, total: most }))
  const sockets = 2 * backends.reduce((sum, { most }) => sum + most, 0)
  gateway.usage = { sockets, descriptors: sockets, abandoned, backends }
}

function visit(gateway: FakeGateway, outcome: Outcome, requests: number, ms: number): void {
  const tally = tallyOf(gateway.second, countsOf(requests, outcome === 'abandoned' ? 499 : 200, ms))
  const outcomes = new Map([
    [outcome, { names: [[SHOP, requests] as const], paths: [], lines: [] }],
  ])
  const sites = new Map(Array.from(tally.sites, ([name, own]) => [name, { ...own, outcomes }]))
  gateway.monitor.add({ ...tally, sites }, gateway.catalog)
}

t.test('visitors who give up, until the site responds or is changed', async t => {
  const gateway = gatewayWith()
  visit(gateway, 'abandoned', 50, 3)
  t.strictSame(await gateway.after(20), [], 'a scanner does not wait')
  visit(gateway, 'abandoned', 5, 1_000)
  t.match(await gateway.after(75), [/SiteErrors: site shop.example hangs on node0: 5 visitors/])
  t.hasStrict(gateway.monitor.faults.siteFaults, [{ site: SHOP, isDown: true }])
  visit(gateway, 'succeededGet', 1, 5)
  t.strictSame(await gateway.after(1), [])
  visit(gateway, 'abandoned', 50, 30_000)
  t.strictSame(await gateway.after(10), [], 'it has responded lately')
  await gateway.after(10)
  t.equal((await gateway.after(10)).length, 1)
  gateway.catalog = catalogWith([SHOP], { pool: { backends: [backendOf(C)] } })
  t.strictSame(await gateway.after(1), [], 'it has another backend')
})

t.test('abandoned long polls are no outage, and a real one lasts without visitors', async t => {
  const checked = gatewayWith()
  const pool = { checksPath: true, backends: [backendOf(A, { healthy: true })] }
  checked.catalog = catalogWith([SHOP], { pool })
  visit(checked, 'abandoned', 6, 3_000)
  t.strictSame(await checked.after(30), [], 'the check of a path passes')
  const gateway = gatewayWith()
  gateway.startPage = true
  await gateway.after(0)
  visit(gateway, 'abandoned', 6, 3_000)
  t.strictSame(await gateway.after(30), [], 'the start page responds')
  gateway.startPage = false
  for (let round = 0; round < 3; round++) t.match(await gateway.after(100), [/hangs on node0/])
  gateway.startPage = true
  t.strictSame(await gateway.after(1), [])
})

t.test('a cached site logs nothing while nginx waits for visitors who have left', async t => {
  const gateway = gatewayWith(true)
  hold(gateway, { [A]: 100, [B]: 2 })
  t.strictSame(await gateway.after(20), [], 'these may be WebSockets')
  hold(gateway, { [A]: 330, [B]: 2 }, 330)
  gateway.count(countsOf(500, 503), { refusal: 'none' })
  const problems = await gateway.after(1)
  t.equal(problems.length, 1)
  t.match(problems[0], /site shop.example hangs on node0: 330 visitors.* further requests get 503/)
})

t.test('sites that share a backend hang only if none of them responds', async t => {
  const gateway = gatewayWith(true)
  const site = { hasCache: true }
  gateway.catalog = catalogWith([SHOP, API], { site })
  hold(gateway, { [A]: 50 }, 50)
  visit(gateway, 'succeededGet', 1, 5)
  t.strictSame(await gateway.after(14), [])
  await gateway.after(1)
  t.match(await gateway.after(10), [/site shop.example hangs/, /site api.example hangs/])
})

t.test('a site that nears its share, and one that has used it up', async t => {
  const gateway = gatewayWith()
  hold(gateway, { [A]: 260 })
  t.strictSame(await gateway.after(20), [])
  hold(gateway, { [A]: 300 })
  t.strictSame(await gateway.after(5), [], 'a burst')
  t.strictSame(await gateway.after(5), [
    'RaftNginxCapacity: site shop.example has 300 requests open in a worker of node0, and may have 330',
  ])
  t.match(gateway.monitor.problems[0]?.remedy, /--connection-share.*host refresh --raise-limits/)
  t.strictSame(gateway.monitor.faults, {}, 'its visitors are served')
  hold(gateway, { [A]: 330 })
  t.match(await gateway.after(10), [/SiteErrors: site shop.example has 330 .* get 503/])
  t.hasStrict(gateway.monitor.faults.siteFaults, [{ site: SHOP, isDown: false }])
})

t.test('two sites that fill the gateway are named', async t => {
  const gateway = gatewayWith()
  hold(gateway, { [A]: 230, [B]: 220, [C]: 1 })
  await gateway.after(1)
  const [full] = await gateway.after(10)
  t.match(
    full,
    /Capacity: a worker of node0 uses 902 of its 1024 connections, mostly for shop.example, api.example$/,
  )
})

t.test('connections that belong to no site', async t => {
  const gateway = gatewayWith()
  gateway.usage = { sockets: 900, descriptors: 910, abandoned: 0, backends: [] }
  t.strictSame(await gateway.after(10), [
    'RaftNginxCapacity: a worker of node0 uses 900 of its 1024 connections',
  ])
})
