// tier: rest

/** `/v1/traffic` and `top` over three members, of which one is the real HTTP server. */
import t, { type Test } from 'tap'
import type { SendToAgent } from '../../../src/platform/agent-client.ts'
import { trafficDetail, trafficOverview } from '../../../src/sites/model/traffic/api-types.ts'
import { overviewPage } from '../../../src/sites/traffic/cli/top-text.ts'
import { toHistoryEntries } from '../../../src/sites/traffic/intake.ts'
import { Totals } from '../../../src/sites/traffic/metrics.ts'
import { bootstrap, create, send } from '../../access/tokens/acl-requests.ts'
import { run } from '../../cli/harness.ts'
import { serve } from '../../server/http/harness.ts'
import { A, catalogWith, countsOf, FakeGateway, tallyOf } from './fixtures.ts'

const EVIL = '/\x1b]0;title\x07\x9b2J\u202e'

/** node1 answers as this test's own second server does, and node2 lacks the route. */
async function fleet(t: Test) {
  const own = new FakeGateway()
  const other = new FakeGateway('node1')
  const base = catalogWith(['shop.example', 'blog.example', 'next'])
  const canary = { to: 'next', percent: 5 }
  const pools = [...base.pools].map(
    ([name, pool]) => [name, name === 'shop.example' ? { ...pool, canary } : pool] as const,
  )
  for (const gateway of [own, other]) gateway.catalog = { ...base, pools: new Map(pools) }
  own.count(countsOf(980, 200, 5))
  own.count(countsOf(3, 429), { refusal: 'limit login', path: EVIL })
  other.count(countsOf(17, 200, 2_000), { pool: 'next' })
  other.count(countsOf(7, 500), { site: 'blog.example', path: '/secret' })
  own.count(countsOf(6, 500), { site: 'blog.example', path: '/secret' })
  await Promise.all([own.after(3), other.after(3)])
  const second = await serve(t, { traffic: other, gather: { self: 'node1' } })
  const sendToAgent: SendToAgent = async ({ id }, { path }) => {
    if (id !== 'node1') return { status: 404, headers: {}, body: '' }
    return { ...(await send(second.tcp, null, { line: `GET ${path}` })), headers: {} }
  }
  const { tcp, http } = await serve(t, { traffic: own, sendToAgent })
  const get = (path: string, token: string | null = null) =>
    send(tcp, token, { line: `GET ${path}` })
  const json = async (path: string, token?: string) => JSON.parse((await get(path, token)).body)
  return { tcp, port: http.port, get, json }
}

t.test('the fleet', async t => {
  const { tcp, port, get, json } = await fleet(t)
  const top = (...args: string[]) => run(['-e', `127.0.0.1:${port}`, 'top', ...args])

  await t.test('histograms are merged, and a member without counts is named', async t => {
    const detail = trafficDetail.parse(await json('/v1/traffic/detail?site=shop.example'))
    t.has(detail.total, { requests: 1000, refused: 3, p50: 0.005, p95: 0.005 })
    t.ok(Number(detail.total.p99) > 1.8, 'the slow gateway has more than 1 % of the requests')
    t.match(detail.missing, [{ node: 'node2', reason: 'an older release' }])
    t.strictSame(
      detail.gateways.map(({ name }) => name),
      ['node0', 'node1'],
    )
    t.has(detail.canaries, [{ percent: 5, stable: { requests: 980 }, canary: { requests: 17 } }])
    t.strictSame(detail.refusals, [{ rule: 'limit/login', requests: 3 }])
    t.strictSame([detail.curves.requests[0], detail.curves.requests.at(-1)], [null, 1000])
    const { rows } = trafficOverview.parse(await json('/v1/traffic?range=7d'))
    t.match(rows, [
      { name: 'shop.example', health: 'ok', requests: 1000 },
      { name: 'blog.example', health: 'failing', cause: /on node0 .*; also on node1$/ },
      { name: 'next', requests: 0 },
    ])
    t.has(await json(`/v1/traffic/detail?server=${A}&gateway=node1`), { total: { requests: 24 } })
    t.match(await get('/v1/traffic?by=path'), { status: 400, body: 'by: must be one of site' })
  })

  await t.test("top shows it, and a visitor's path cannot control the terminal", async t => {
    const list = await top()
    const detail = await top('SHOP.example')
    const asJson = await top('shop.example', '--json')
    t.match(list.stdout, /missing: node2.*\nblog.example +failing.*\nshop.example +ok +1000 +1000/s)
    t.match(detail.stdout, /^stable shop.example .*\ncanary next 5 % /m)
    t.match(detail.stdout, '3  /\\u001b]0;title\\u0007\\u009b2J\\u202e\n')
    t.notMatch(detail.stdout + asJson.stdout, /[^\P{C}\n]/u)
    t.equal(JSON.parse(asJson.stdout).paths[1].name, EVIL)
    t.match(await top('shop.example', '--by', 'pool'), { code: 2 })
    t.match(await top('--gateway', 'nobody'), { code: 1, stderr: 'must name a member' })
    const overview = trafficOverview.parse(await json('/v1/traffic?by=server'))
    for (const width of [30, 40, 80, 120]) {
      const widest = Math.max(...overviewPage(overview, width).body.map(({ text }) => text.length))
      t.ok(widest <= width && widest > width / 2, `${widest} of ${width} columns`)
    }
  })

  await t.test('a limited token sees only its own', async t => {
    const admin = (await bootstrap(tcp)).secret
    const tokenFor = async (scope: string) => (await create(tcp, admin, { allow: [scope] })).secret
    const site = await tokenFor('site:shop.example')
    const pool = await tokenFor('pool:next')
    const views = [
      '?by=site',
      '?by=pool',
      '?by=server',
      '?by=gateway',
      '/detail',
      `/detail?server=${A}`,
    ]
    for (const view of [...views, '/self', '/self?scopes=site:*']) {
      const ofSite = await get(`/v1/traffic${view}`, site)
      const ofPool = await get(`/v1/traffic${view}`, pool)
      t.strictSame([ofSite.status, ofPool.status], [200, 200], view)
      t.notMatch(ofSite.body, /blog|secret|"next"/, view)
      t.notMatch(ofPool.body, /blog|secret|shop|203\.0/, view)
    }
    t.has(await json('/v1/traffic?by=gateway', site), { total: { requests: 1000 } })
    t.has(await json('/v1/traffic?by=gateway', pool), { total: { requests: 17 } })
    t.match(await get('/v1/traffic/detail?site=blog.example', site), { status: 403 })
    t.match(await get('/v1/traffic', await tokenFor('deny:*')), { status: 403 })
    t.strictSame((await json('/status', site)).serving.problems, [])
    t.match((await json('/status', admin)).serving.problems, [{ site: 'blog.example' }])
  })
})

t.test('names that are invented, or too many, share one series', async t => {
  const totals = new Totals()
  const catalog = catalogWith([])
  for (let at = 0; at < 1_100; at++) {
    const tally = tallyOf(1, countsOf(1), { site: `${at}.example` })
    totals.add(tally, toHistoryEntries(tally, catalog))
  }
  t.strictSame([totals.site.size, totals.pool.size, totals.server.size], [1_001, 1, 1])
})
