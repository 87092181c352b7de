// tier: rest

/** The traffic of edges, over a tree in memory. */

import t from 'tap'
import { trafficDetail, trafficOverview } from '../../../src/sites/model/traffic/api-types.ts'
import { edgeTrafficTopic } from '../../../src/sites/traffic/edge-part.ts'
import type { FleetTraffic } from '../../../src/sites/traffic/fleet-traffic.ts'
import type { Query } from '../../../src/sites/traffic/view.ts'
import type { NodeStatus } from '../../../src/store/api/node-api.ts'
import { gatherOf } from '../../platform/gather-fixture.ts'
import { MemoryTree } from '../../server/edges/memory-tree.ts'
import { catalogWith, countsOf, FakeGateway } from './fixtures.ts'

const EDGES = Array.from({ length: 56 }, (_, at) => `edge${at + 10}`)

/** edge10 to edge19 are in the group eu. Each edge has had as many requests as its number, node0 has had 1. */
async function fleet() {
  const tree = new MemoryTree()
  const groups = {
    names: ['eu', 'empty'],
    of: (name: string) => (/^edge1/.test(name) ? ['eu'] : []),
  }
  const services = new Map<string, FleetTraffic>()
  for (const id of ['node0', ...EDGES]) {
    const gateway = new FakeGateway(id)
    gateway.catalog = { ...catalogWith(['shop.example', 'blog.example']), groups }
    gateway.count(countsOf(Number(id.slice(4)) || 1))
    if (id > 'edge57' && id !== 'node0') gateway.count(countsOf(6, 500), { site: 'blog.example' })
    if (id === 'edge10') gateway.nginx = { state: 'down', cause: 'its master is gone' }
    gateway.log({ path: `/${id}` }, { path: '/checkout', status: '500' })
    await gateway.after(4)
    const status = () => ({ id, members: [{ id: 'node0' }], links: [] }) as unknown as NodeStatus
    const own = tree.add(id, id === 'node0' ? null : 'node0')
    services.set(id, gateway.service(gatherOf({ node: { status }, tree: own })))
  }
  tree.off.add('edge11').add('edge20')
  const ask = async (query: Partial<Query>, on = 'node0'): Promise<unknown> =>
    JSON.parse((await services.get(on)?.reply({ range: '1m', scopes: null, ...query }, null)) ?? '')
  return { ask, tree, services }
}

t.test('edges count in every figure, with a bounded number of rows', async t => {
  const { ask, tree } = await fleet()
  const shop = 1 + (56 * (10 + 65)) / 2 - 11 - 20
  const sites = trafficOverview.parse(await ask({ by: 'site' }))
  t.match(sites.rows, [
    {
      name: 'shop.example',
      requests: shop,
      health: 'degraded',
      cause: 'nginx is down on 1 of 55 gateways: edge10',
    },
    { requests: 48, health: 'failing', cause: /on edge58 .*; also on edge59, .* and 3 more$/ },
  ])
  t.match(sites.missing, [{ node: 'edge11, edge20' }])

  const { rows, total } = trafficOverview.parse(await ask({ by: 'gateway' }))
  t.strictSame([rows.length, total.requests], [52, shop + 48])
  t.has(
    rows.find(({ name }) => name === 'edge10'),
    { health: 'failing' },
    'one in trouble has a row',
  )
  t.has(
    rows.find(({ name }) => name === '(other)'),
    { health: 'ok', requests: 12 + 13 + 14 + 15 },
  )

  t.match(trafficOverview.parse(await ask({ by: 'group' })).rows, [
    { name: 'eu', requests: 145 - 11, health: 'degraded', cause: 'down on 1 of 9 gateways' },
    { name: 'empty', requests: 0, health: 'unknown' },
  ])
  const group = trafficDetail.parse(await ask({ group: 'eu', range: '7d' }))
  t.match(group, {
    total: { requests: 134 },
    missing: [{ node: /^edge11$/ }],
    paths: [{ requests: 134 }],
  })
  t.has(await ask({ gateway: 'edge33' }), { total: { requests: 33 } })
  t.notMatch(JSON.stringify(await ask({ scopes: ['site:shop.example'] })), 'blog')
  t.match(await ask({}, 'edge33'), { total: { requests: 33 }, missing: [{ node: 'all other' }] })

  const edges = edgeTrafficTopic(async () => null)
  const sound = await tree.add('node1').topic({ ...edges, own: () => null })(
    { range: '1m', scopes: null, gateway: 'edge10', now: 0 },
    1,
  )
  const { parse } = edges
  t.ok(parse(sound.value, ['edge10']))
  t.throws(() => parse(sound.value, ['edge12']), { message: /other edges/ })
  t.throws(() => parse({ ...sound.value, curve: [[-1]] }, ['edge10']), { message: /curve/ })
})

t.test('the recent requests of edges are merged, up to the limit', async t => {
  const { services } = await fleet()
  const question = { site: 'shop.example', limit: 20, scopes: null }
  const ask = (more: object, on = 'node0') =>
    services.get(on)?.requests.reply({ ...question, ...more }, null)
  const all = await ask({ status: '5xx' })
  t.hasStrict(all, { hasMore: true, failingPaths: [{ path: '/checkout', errors: 55 }] })
  t.equal(all?.requests.length, 20)
  t.match(all?.missing, [{ node: 'edge11, edge20', reason: 'cut off from the core' }])
  const gatewaysOf = async (more: object, on?: string) =>
    (await ask(more, on))?.requests.map(({ gateway }) => gateway)
  t.strictSame(await gatewaysOf({ path: '/edge33' }), ['edge33'])
  t.strictSame(await gatewaysOf({ gateway: 'edge40' }), ['edge40', 'edge40'])
  t.strictSame(await gatewaysOf({}, 'edge33'), ['edge33', 'edge33'], 'without the core')
})
