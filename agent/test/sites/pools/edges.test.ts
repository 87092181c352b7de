// tier: rest

/** Checks and drains with edges, without nginx. On real ones: test/cluster/edges/counts.process.ts. */

import { pino } from 'pino'
import t from 'tap'
import { ProbeScheduler } from '../../../src/sites/pools/checks/scheduler.ts'
import { EdgeCheckers, type EdgeCheckersOptions } from '../../../src/sites/pools/edge-checkers.ts'
import { openRequestsEdgeQuery } from '../../../src/sites/pools/open-requests.ts'
import {
  type CutOffEdgeChecksOptions,
  startCutOffEdgeChecks,
} from '../../../src/sites/pools/own-checks.ts'
import { majoritySighting, type Sighting } from '../../../src/sites/pools/pool-monitor.ts'
import { poolSchema } from '../../../src/sites/pools/schema.ts'
import { gatherOf } from '../../platform/gather-fixture.ts'
import { MemoryTree } from '../../server/edges/memory-tree.ts'
import { ManualClock } from '../../store/node/manual-clock.ts'

const logger = pino({ level: 'silent' })
const A = '192.0.2.1:80'
const B = '192.0.2.2:80'
const EVIL = '192.0.2.66:80'
const UP = { passed: true, detail: 'connected' }
const DOWN = { passed: false, detail: 'refused' }
const poolOf = (address: string) =>
  poolSchema.parse({ servers: [{ address }], check: { path: 'tcp' } })

t.test('one edge of three changes nothing', async t => {
  const pool = poolOf('app.test:80')
  const seeing = (results: Sighting['results']): Sighting => ({
    names: { 'app.test:80': Object.keys(results) },
    results,
  })
  const honest = seeing({ [A]: UP, [B]: DOWN })
  const liar = seeing({ [A]: DOWN, [B]: UP, [EVIL]: UP })
  t.strictSame(majoritySighting(pool, [liar, honest, honest], undefined), honest)
  t.strictSame(majoritySighting(pool, [liar, seeing({}), seeing({})], undefined), seeing({}))
  const first = seeing({ [A]: UP })
  const second = seeing({ [B]: UP })
  t.strictSame(majoritySighting(pool, [first, second], second), second, 'name servers that differ')
  const beyond = {
    names: { 'app.test:80': ['127.0.0.1:22'], other: [EVIL] },
    results: { [EVIL]: UP },
  }
  t.strictSame(
    majoritySighting(pool, [beyond], undefined),
    seeing({}),
    'what the pool does not ask for',
  )
})

t.test('three edges of the group check, and stay until they fail', async t => {
  const names = Array.from({ length: 1_000 }, (_, at) => `edge${at}`)
  const off = new Set<string>()
  const asked = [] as string[]
  let scans = 0
  const all = () => {
    scans++
    return new Map(names.map(name => [name, {}]))
  }
  const book = { index: 1, groups: { isIn: (name: string) => name.endsWith('7') } }
  const send = async ({ id }: { id: string }) => {
    asked.push(id)
    return { status: off.has(id) ? 502 : 200, body: JSON.stringify(id) }
  }
  const checkers = new EdgeCheckers({
    ...({
      book,
      roster: { size: 1_000, get: () => ({}), all },
      tree: { send },
    } as unknown as EdgeCheckersOptions),
    clock: { now: () => 0, after: () => () => {} },
    logger,
  })
  const round = async () =>
    (await checkers.ask('eu', { path: '/', timeoutMs: 1_000, parse: String })).sort()
  const first = await round()
  book.index++
  t.strictSame([await round(), asked.length, scans], [first, 6, 1])
  t.ok(asked.every(book.groups.isIn))
  off.add(first[0] ?? '')
  const next = await round()
  t.strictSame([next.length, next.filter(name => first.includes(name))], [3, first.slice(1)])
  off.clear()
  t.strictSame(await round(), next)
})

t.test('without the core, an edge checks a pool whose requests fail', async t => {
  const pools = new Map([['shop', poolOf('127.0.0.1:1')]])
  const clock = new ManualClock()
  const state = { stalenessMs: 0, failing: ['shop'] }
  const made: string[] = []
  const book = {
    here: { all: ({ name }: { name: string }) => (name === 'pool' ? pools : new Map()) },
    failingPools: () => state.failing,
    overrule: (_: unknown, __: string, health: object | null) =>
      made.push(`${Math.floor(clock.now() / 1000)}${health ? '' : ' ends'}`),
  } as unknown as CutOffEdgeChecksOptions['book']
  const probe = async () => ({ passed: false, detail: 'connection refused' })
  const scheduler = new ProbeScheduler(clock)
  const stalenessMs = () => state.stalenessMs
  t.teardown(startCutOffEdgeChecks({ id: 'a', book, stalenessMs, scheduler, probe, clock, logger }))
  const until = async (second: number, change: Partial<typeof state>) => {
    for (
      Object.assign(state, change);
      clock.now() < second * 1000 - 500;
      await new Promise(setImmediate)
    )
      clock.advance(500)
  }
  await until(5, {})
  await until(16, { stalenessMs: 16_000 })
  await until(80, { failing: [] })
  await until(200, { stalenessMs: 0 })
  t.strictSame(made, ['5', '15', '35', '75', '94 ends'])
})

t.test('a drain names a few busy edges, and counts the others', async t => {
  const tree = new MemoryTree()
  const join = (self: string, parent: string | null, isBusy: boolean) => {
    const own = isBusy ? { node: self, open: { [A]: 1 }, obstacle: '' } : null
    const edges = openRequestsEdgeQuery(1_000, async () => own)
    return gatherOf({ self, tree: tree.add(self, parent) }).topic({ own: () => [], edges })
  }
  const query = join('node0', null, false)
  for (let at = 10; at < 40; at++) join(`edge${at}`, 'node0', at % 2 === 1)
  const { responses } = await query({ pool: 'shop', servers: [A], index: 1 })
  const nodes = responses.flatMap(({ value }) => value?.map(({ node }) => node) ?? [])
  t.strictSame([nodes.length, nodes[0], nodes.at(-1)], [11, 'edge11', '5 more edges'])
})
