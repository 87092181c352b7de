// tier: rest

/** When the rounds of pools are due. */
import t from 'tap'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { RuleBook } from '../../../src/sites/changes/rule-book.ts'
import type { RuleChange } from '../../../src/sites/model/rules/api-types.ts'
import type { RuleKind } from '../../../src/sites/model/rules/kind.ts'
import { ProbeScheduler } from '../../../src/sites/pools/checks/scheduler.ts'
import { startHealthChecks } from '../../../src/sites/pools/health-checker.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'
import { ManualClock } from '../../store/node/manual-clock.ts'

const logger = { info() {}, warn() {}, error() {} }
const zones = { ask: async () => {}, smallest: () => ({ gateway: '', capacity: 2 ** 27, free: 0 }) }
const STEP_MS = 50

function pool(id: string, intervalMs: number, address = '192.0.2.1:80'): RuleChange {
  return { kind: 'pool', id, rule: { servers: [{ address }], check: { path: 'tcp', intervalMs } } }
}

t.test(
  'a pool is checked at its interval, at once after a change, and until it is removed',
  async t => {
    const node = new SimulatedNode()
    const clock = new ManualClock()
    const feed = node.machine.changes
    const book = new RuleBook({ kinds: RULE_KINDS, node, feed, zones, clock, logger })
    const checked: string[] = []
    // As for a group that does not answer, so that no verdict is written.
    const run = async (name: string): Promise<null> => {
      checked.push(name)
      return null
    }
    const checkedAfter = async (changes: readonly RuleChange[], ms: number): Promise<string[]> => {
      if (changes.length > 0) t.equal((await book.write(changes)).kind, 'changed')
      for (let left = ms; left > 0; left -= STEP_MS) {
        clock.advance(STEP_MS)
        for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
      }
      return checked.splice(0).sort()
    }
    const scheduler = new ProbeScheduler(clock)
    t.teardown(startHealthChecks({ book, rounds: { run }, scheduler, node, clock, logger }))

    t.strictSame(await checkedAfter([pool('a', 5_000), pool('b', 20_000)], 1_000), ['a', 'b'])
    // By then, each pool has its place in its interval.
    await checkedAfter([], 20_000)
    t.strictSame(await checkedAfter([], 20_000), ['a', 'a', 'a', 'a', 'b'])
    t.strictSame(await checkedAfter([pool('b', 60_000, '192.0.2.2:80')], 200), ['b'])
    t.strictSame(await checkedAfter([pool('c', 60_000)], 200), ['c'])
    t.notOk((await checkedAfter([{ kind: 'pool', id: 'a', rule: null }], 10_000)).includes('a'))
  },
)

t.test(
  'a fleet that restarts on the leader keeps the verdicts while it reads the rules',
  async t => {
    const node = new SimulatedNode()
    const clock = new ManualClock()
    const options = { kinds: RULE_KINDS, node, feed: node.machine.changes, zones, clock, logger }
    const before = new RuleBook(options)
    const names = Array.from({ length: 20 }, (_, at) => `p${at}`)
    const rule = { checker: 'node0', servers: {}, names: { 'app.example:80': ['192.0.2.1:80'] } }
    for (const id of names)
      await before.write([pool(id, 1_000, 'app.example:80'), { kind: 'health', id, rule }])

    // The read of the pools is held up. The `health` rules come before them.
    const book = new RuleBook(options)
    const stored = book.all.bind(book)
    await book.current()
    let isRead = false
    const removed: string[] = []
    Object.defineProperties(book, {
      index: { get: () => (isRead ? before.index : 0) },
      all: {
        value: (kind: RuleKind) => (isRead || kind.name === 'health' ? stored(kind) : new Map()),
      },
      writeBehind: { value: async ({ id }: RuleChange) => removed.push(id) && { kind: 'changed' } },
    })
    const checked = new Set<string>()
    const run = async (name: string): Promise<null> => {
      checked.add(name)
      return null
    }
    const scheduler = new ProbeScheduler(clock)
    t.teardown(startHealthChecks({ book, rounds: { run }, scheduler, node, clock, logger }))
    for (let step = 0; step < 80; step++) {
      isRead = step >= 40
      clock.advance(STEP_MS)
      for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
    }
    t.strictSame(removed, [])
    t.equal(checked.size, names.length)
  },
)

t.test('pools without checks are searched only after a change', async t => {
  const node = new SimulatedNode()
  const clock = new ManualClock()
  const feed = node.machine.changes
  const book = new RuleBook({ kinds: RULE_KINDS, node, feed, zones, clock, logger })
  await book.write([{ kind: 'pool', id: 'a', rule: { servers: [{ address: '192.0.2.1:80' }] } }])
  const checked = new Set<string>()
  const run = async (name: string): Promise<null> => checked.add(name) && null
  const scheduler = new ProbeScheduler(clock)
  t.teardown(startHealthChecks({ book, rounds: { run }, scheduler, node, clock, logger }))
  const reads = t.capture(book, 'all', book.all)
  const readsInOneSecond = async (): Promise<number> => {
    for (let left = 1_000; left > 0; left -= STEP_MS) {
      clock.advance(STEP_MS)
      for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
    }
    return reads().length
  }
  t.ok(await readsInOneSecond())
  t.equal(await readsInOneSecond(), 0)
  await book.write([pool('a', 5_000)])
  await readsInOneSecond()
  t.strictSame([...checked], ['a'])
})
