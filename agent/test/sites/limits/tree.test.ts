// tier: rest

/** Rate limits and hits with edges, on simulated time. On real nginx: `scripts/bench rules --only error`. */

import t from 'tap'
import { ChildCaps } from '../../../src/sites/limits/child-caps.ts'
import { registerEdgeHitsQuery } from '../../../src/sites/limits/hit-counts.ts'
import type { Count } from '../../../src/types/njs-types.ts'
import { gatherOf } from '../../platform/gather-fixture.ts'
import { MemoryTree } from '../../server/edges/memory-tree.ts'
import { type FleetShape, SimulatedFleet, VOTERS } from './simulated-fleet.ts'

async function started(shape: FleetShape): Promise<SimulatedFleet> {
  const fleet = new SimulatedFleet(shape)
  await fleet.time.pass(2_000)
  return fleet
}

const passed = (sent: readonly { readonly hasPassed: boolean }[]): number =>
  sent.filter(({ hasPassed }) => hasPassed).length

t.test('a visitor at exactly the rate is never refused, however late the counts are', async t => {
  const fleet = await started({ edges: 34, rate: '2/s', burst: 0 })
  const gateways = fleet.edges.slice(0, 5)
  t.equal(passed(await fleet.visit('a', gateways, { perSecond: 2, seconds: 4 })), 8)
  fleet.stalledUntil.set('edge1', fleet.time.now + 2_300)
  await fleet.time.pass(500)
  t.equal(
    passed(await fleet.visit('a', gateways, { perSecond: 2, seconds: 5 })),
    10,
    'a feeder stalls',
  )
})

t.test('a visitor who sends to all gateways gets the limit once', async t => {
  const fleet = await started({ edges: 34, rate: '10/s', burst: 5 })
  const sent = await fleet.visit('a', [...VOTERS, ...fleet.edges], { perSecond: 30, seconds: 4 })
  t.ok(passed(sent) >= 45 && passed(sent) <= 45 + 30 * 0.5, `${passed(sent)} for 45`)
})

t.test('who learns a debt', async t => {
  const fleet = await started({ edges: 34, rate: '1/h', burst: 7 })
  const spend = async (visitor: string, gateways: readonly string[]) => {
    for (const gateway of gateways) fleet.request(gateway, visitor)
    await fleet.time.pass(1_000)
  }
  const knows = (host: string, visitor: string): boolean =>
    fleet.countsOf(host).edges.publishedDebts.debtOf(fleet.limit.prefix + visitor, 0) > 0
  const before = fleet.bytes.get('node0') ?? 0
  await fleet.time.pass(2_000)
  const idle = (fleet.bytes.get('node0') ?? 0) - before
  await spend('a', fleet.edges.slice(2, 7))
  t.notOk(knows('edge33', 'a'), 'nobody, while much of the burst is left')
  await spend('a', fleet.edges.slice(7, 10))
  t.equal((fleet.bytes.get('node0') ?? 0) - before, 2 * idle, 'the leader hears nothing of it')
  t.notOk(fleet.request('edge33', 'a') || fleet.request('node1', 'a'), 'edges and followers refuse')
  await spend('a', ['node0'])
  t.notOk(fleet.request('node0', 'a'), 'and the leader after one request')

  fleet.restart('edge32')
  await spend('b', fleet.edges.slice(2, 7))
  t.notOk(fleet.request('edge32', 'a'), 'an edge that has restarted')
  for (const hub of ['node1', 'node2']) {
    fleet.restart(hub)
    await fleet.time.pass(6_000)
  }
  await spend('b', fleet.edges.slice(7, 12))
  t.notOk(fleet.request('edge33', 'b'), 'the sums outlive one follower after the other')

  fleet.parents.set('edge0', null)
  await spend('c', new Array(8).fill('edge2'))
  t.notOk(fleet.request('edge4', 'c'), 'without the core, a branch counts together')
  t.strictSame(
    [fleet.countsOf('edge4').silentMembers, fleet.countsOf('edge5').silentMembers],
    [VOTERS, []],
  )
  fleet.parents.set('edge0', 'node2')
  await fleet.time.pass(1_500)
  t.notOk(fleet.request('edge5', 'c'), 'and its costs count when it is back')
})

t.test('an edge is believed no more than its nginx can have counted', async t => {
  let time = 0
  const caps = new ChildCaps({ now: () => time })
  const edge = { name: 'a', feeds: false }
  const limit = {
    costMs: 1_000,
    capacityMs: 5_000,
    isHere: true,
    isFor: (name: string) => name === 'a',
  }
  const claims = [0, 0, 300].map(now => caps.acceptCostMs(edge, ['key', 1e12], limit, now))
  t.strictSame(claims, [6_000, 0, 300], 'one burst, then the rate')
  t.equal(caps.acceptCostMs({ ...edge, name: 'b' }, ['key', 1], limit, 0), 0, 'of another group')
  t.strictSame(
    [0, 0, 1_000].map(now => {
      time = now
      return caps.takeCostAllowance(edge, 1e6)
    }),
    [8_000, 0, 4_000],
  )
})

t.test('the hits of edges are summed', async t => {
  const tree = new MemoryTree()
  const join = (self: string, parent: string | null, ...counts: Count[]) =>
    registerEdgeHitsQuery(gatherOf({ self, tree: tree.add(self, parent) }), () => counts)
  const hits = join('node0', null, ['deny a', 100])
  join('a', 'node0', ['deny a', 1])
  join('b', 'a', ['deny a', 2], ['limit b', 4])
  join('liar', 'a', ['deny a', -7])
  t.strictSame(Object.fromEntries(await hits()), { 'deny a': 3, 'limit b': 4 })
})
